//! Rules of the configuration that tests can break on purpose ([`highwater_protocol::mutants`]).

highwater_protocol::mutants! {
    /// A container counts as one for Kafka's image although no variable describes a broker.
    AnyContainerIsKafkas,
    /// A listener with TLS or SASL in Kafka's variables is accepted.
    SecureListenerRunsOpen,
    /// Kafka's variables for TLS, SASL and authorizers are dropped in silence.
    ProtectionIsIgnored,
    /// Kafka's variables open a broker whose own settings close it.
    KafkaOverridesMode,
}
