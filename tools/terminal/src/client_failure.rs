//! Converts errors of the client to an exit status, a message and a hint.

use std::borrow::Cow;
use std::io::ErrorKind;

use highwater_client::address::instead_of_kafka;
use highwater_client::{
    AdminError, ConnectError, ConsumeError, QueueError, ReadError, RequestError, SendError,
    TransactionError,
};
use highwater_protocol::error_code::ErrorCode;
use highwater_security::pki::PkiError;

use crate::exit::{Exit, Failure};

const START_ONE: &str = "is a broker running there? start one with `highwater broker`, or name another with -b HOST:PORT";

const IN_DOUBT: &str =
    "if the command changes something, the change may have been made: look before you repeat it";

const CHECK_LOGIN: &str = "check the user and its password or token. If the brokers log that the cluster has no administrator, \
    restart them with security.first.user.password.file, which creates `admin` in a cluster that has never had a user, \
    or use admin.token (docs/operating/ADMIN.md)";

/// `None` instead of an error for lack of a permission, for what a command can do without.
pub fn if_allowed<T>(result: Result<T, AdminError>) -> Result<Option<T>, AdminError> {
    match result {
        Err(error) if error.broker_code() == Some(ErrorCode::NotAuthorized) => Ok(None),
        result => result.map(Some),
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        let failure = Self::new(Exit::Error, error.code(), error.to_string());
        match &error {
            ConnectError::Io { source, .. } if source.kind() == ErrorKind::NotFound => {
                failure.hint("check the name; -b takes a host name or an IP address, and a port unless it is 7171")
            }
            ConnectError::Io { address, .. } | ConnectError::NotHighwater { address, .. }
                if instead_of_kafka(address).is_some() =>
            {
                let own = instead_of_kafka(address).unwrap_or_default();
                failure.hint(format!("this is usually a port for Kafka's clients; this command uses that of `listen`: try -b {own}"))
            }
            ConnectError::Io { source, .. } if source.kind() == ErrorKind::UnexpectedEof => failure.hint(
                "the broker is stopping, or this is its port for Kafka's clients; this command uses that of `listen` (7171)",
            ),
            ConnectError::Io { .. } => failure.hint(START_ONE),
            ConnectError::TimedOut { .. } => failure.exit(Exit::Timeout).hint(START_ONE),
            ConnectError::NotHighwater { .. } => {
                failure.hint("clients use the port of `listen` (7171), not that of the console (7170) or the admin port (7180)")
            }
            ConnectError::InvalidAddress { .. } | ConnectError::NoSeeds => failure
                .exit(Exit::Usage)
                .hint("an address is HOST:PORT, such as -b 127.0.0.1:7171"),
            ConnectError::AuthenticationNeeded { .. } => failure
                .exit(Exit::Denied)
                .hint("name a user with --user and --password-file"),
            ConnectError::Login { .. } | ConnectError::Tls { .. } => failure.exit(Exit::Denied),
            ConnectError::Refused { code: ErrorCode::AuthenticationRequired, .. } => failure.exit(Exit::Denied)
                .hint("name a client.toml with --client-config or HIGHWATER_CLIENT_CONFIG, or use --tls-trust"),
            // The same advice for every cause: a broker must not tell strangers whether it has users.
            ConnectError::Refused { code: ErrorCode::AuthenticationFailed, .. } => failure
                .hint(CHECK_LOGIN)
                .of_broker(ErrorCode::AuthenticationFailed),
            ConnectError::Refused { code: ErrorCode::Busy, .. } => failure
                .hint("try again in a moment; if the broker is starting, its log names what it waits for, such as a seed")
                .of_broker(ErrorCode::Busy),
            ConnectError::Refused { code, .. } => failure.of_broker(*code),
            _ => failure,
        }
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        let code = error.code();
        let failure = match error {
            RequestError::Connect(error) => return error.into(),
            _ if error.is_timed_out() => Self::error(error.to_string())
                .exit(Exit::Timeout)
                .hint("the broker may be busy: try again, or with a larger --timeout"),
            RequestError::Refused { code, .. } => Self::error(error.to_string()).of_broker(code),
            _ => Self::error(error.to_string()),
        };
        failure.code(code)
    }
}

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Self {
        let code = error.code();
        let is_in_doubt = error.may_have_committed() && error.is_retriable();
        let mut failure = match error {
            AdminError::Request(error) => Self::from(error),
            AdminError::Refused {
                ref subject,
                code,
                ref message,
            } => {
                // The broker's message usually names the topic.
                let text = if message.contains(subject.as_str()) {
                    message.clone()
                } else {
                    format!("{subject}: {message}")
                };
                Self::error(text).of_broker(code)
            }
            _ => Self::error(error.to_string()),
        };
        if is_in_doubt {
            let own = failure.hint.take().map(|hint| format!("{hint}; "));
            failure = failure.hint(own.unwrap_or_default() + IN_DOUBT);
        }
        failure.code(code)
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        let (code, broker_code) = (error.code(), error.broker_code());
        let text = error.to_string();
        let failure = match error {
            ReadError::Request { source, .. } => Self::from(source).message(text),
            ReadError::Stalled { last, .. } => {
                let last = Self::from(*last);
                let exit = if last.exit == Exit::Error {
                    Exit::Timeout
                } else {
                    last.exit
                };
                last.message(text).exit(exit)
            }
            ReadError::UnknownTopic { .. } | ReadError::UnknownPartition { .. } => {
                Self::error(text).exit(Exit::NotFound).hint(LIST_TOPICS)
            }
            ReadError::InvalidTopic(_) => Self::error(text).exit(Exit::Usage),
            ReadError::CorruptBatch { .. } | ReadError::UnreadableBatch { .. } => Self::error(text)
                .hint("`highwater log verify DIR` on the broker's machine shows the extent of the damage"),
            _ => broker_code.map_or_else(
                || Self::error(text.clone()),
                |code| Self::error(text.clone()).of_broker(code),
            ),
        };
        failure.code(code)
    }
}

impl From<ConsumeError> for Failure {
    fn from(error: ConsumeError) -> Self {
        let code = error.code();
        let text = error.to_string();
        let failure = match error {
            ConsumeError::Read(error) => return error.into(),
            ConsumeError::Coordinator { source, .. } => Self::from(source).message(text),
            ConsumeError::InvalidTopic(_) => Self::error(text).exit(Exit::Usage),
            ConsumeError::ClosedUncommitted { .. } => Self::error(text)
                .exit(Exit::Timeout)
                .hint("the group prints these records again"),
            _ => Self::error(text),
        };
        failure.code(code)
    }
}

impl From<QueueError> for Failure {
    fn from(error: QueueError) -> Self {
        let (code, text) = (error.code(), error.to_string());
        let failure = match error {
            QueueError::Request { source, .. } => Self::from(source).message(text),
            _ => Self::error(text),
        };
        failure.code(code)
    }
}

impl From<SendError> for Failure {
    fn from(error: SendError) -> Self {
        let (code, broker_code) = (error.code(), error.broker_code());
        let text = error.to_string();
        let failure = match error {
            SendError::Request { source, .. }
            | SendError::Metadata { source, .. }
            | SendError::NoProducerId { source, .. } => Self::from(source).message(text),
            SendError::UnknownTopic { topic } => Self::error(text)
                .exit(Exit::NotFound)
                .hint(format!("create it with `highwater topic create {topic}`")),
            SendError::UnknownPartition { .. } => Self::error(text).exit(Exit::NotFound),
            SendError::InvalidTopic(_) => Self::error(text).exit(Exit::Usage),
            SendError::DeliveryTimedOut { .. } if broker_code == Some(ErrorCode::QuotaExceeded) => {
                Self::error(text)
                    .exit(Exit::Timeout)
                    .hint("`highwater quota list` shows the quotas")
            }
            SendError::DeliveryTimedOut { .. } if broker_code == Some(ErrorCode::DiskFull) => {
                Self::error(text)
                    .exit(Exit::Timeout)
                    .hint("`highwater doctor` shows which disk is full, and what to do")
            }
            SendError::DeliveryTimedOut { .. } => Self::error(text)
                .exit(Exit::Timeout)
                .hint("the broker may be busy: try again, or with a larger --timeout"),
            SendError::RecordTooLarge { .. } => {
                Self::error(text).hint("the topic's limit is `max.message.bytes`")
            }
            _ => broker_code.map_or_else(
                || Self::error(text.clone()),
                |code| Self::error(text.clone()).of_broker(code),
            ),
        };
        failure.code(code)
    }
}

impl From<TransactionError> for Failure {
    fn from(error: TransactionError) -> Self {
        let (code, text) = (error.code(), error.to_string());
        let failure = match error {
            TransactionError::Coordinator { source, .. }
            | TransactionError::Expired { source, .. } => source.into(),
            TransactionError::InDoubt { source, .. } => {
                Self::from(source).hint("`highwater txn describe ID` shows the result")
            }
            TransactionError::Undelivered { source, .. } => (*source).into(),
            _ => Self::error(text.clone()),
        };
        failure.code(code).message(text)
    }
}

impl From<PkiError> for Failure {
    fn from(error: PkiError) -> Self {
        Self::new(Exit::Error, "certificates", error.to_string())
    }
}

impl Failure {
    /// Converts an error of bench or demo. If a client error caused it, its status and hint are
    /// used.
    pub(crate) fn from_chain(error: &anyhow::Error) -> Self {
        let text = format!("{error:#}");
        let cause = error.chain().find_map(of_client);
        match cause {
            Some(cause) => cause.message(text),
            None => Self::error(text),
        }
    }
}

fn of_client(cause: &(dyn std::error::Error + 'static)) -> Option<Failure> {
    fn known<E: std::error::Error + Clone + Into<Failure> + 'static>(
        cause: &(dyn std::error::Error + 'static),
    ) -> Option<Failure> {
        cause.downcast_ref::<E>().cloned().map(Into::into)
    }
    known::<ConnectError>(cause)
        .or_else(|| known::<AdminError>(cause))
        .or_else(|| known::<SendError>(cause))
        .or_else(|| known::<ReadError>(cause))
        .or_else(|| known::<ConsumeError>(cause))
        .or_else(|| known::<QueueError>(cause))
        .or_else(|| known::<RequestError>(cause))
}

const LIST_TOPICS: &str = "`highwater topic list` lists all topics";

impl Failure {
    /// Sets another exit status.
    fn exit(self, exit: Exit) -> Self {
        Self { exit, ..self }
    }

    /// Sets another code.
    fn code(mut self, code: &'static str) -> Self {
        self.code = code.into();
        self
    }

    /// Sets another message.
    fn message(self, message: String) -> Self {
        Self { message, ..self }
    }

    /// Exit status, code and hint for an error from the broker.
    fn of_broker(self, code: ErrorCode) -> Self {
        let (exit, hint) = meaning(code);
        Self {
            exit,
            hint: self.hint.or_else(|| hint.map(str::to_owned)),
            code: Cow::Borrowed(code.name()),
            ..self
        }
    }
}

fn meaning(code: ErrorCode) -> (Exit, Option<&'static str>) {
    match code {
        ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId => {
            (Exit::NotFound, Some(LIST_TOPICS))
        }
        ErrorCode::GroupNotFound => (
            Exit::NotFound,
            Some("`highwater group list` lists all groups"),
        ),
        ErrorCode::TransactionNotFound => (
            Exit::NotFound,
            Some("`highwater txn list` lists all transactional ids"),
        ),
        ErrorCode::IdentityNotFound => (
            Exit::NotFound,
            Some("`highwater user list` and `highwater token list` show the names"),
        ),
        ErrorCode::AuthenticationFailed | ErrorCode::AuthenticationRequired => (Exit::Denied, None),
        ErrorCode::GroupNotEmpty => (
            Exit::Error,
            Some("`highwater group describe NAME --members` shows which clients to stop"),
        ),
        ErrorCode::GroupSubscribed => (
            Exit::Error,
            Some("stop the members that read the topic, or subscribe them to others"),
        ),
        ErrorCode::UnknownNode => (
            Exit::NotFound,
            Some("`highwater node list` lists all nodes"),
        ),
        ErrorCode::NotAuthorized => (Exit::Denied, None),
        ErrorCode::RequestTimedOut => (Exit::Timeout, None),
        ErrorCode::NotController => (
            Exit::Error,
            Some(
                "the cluster has no controller; `highwater cluster quorum` shows the missing voters",
            ),
        ),
        ErrorCode::NotEnoughReplicas => (
            Exit::Error,
            Some("`highwater partition list --only at-min-isr` shows where replicas are missing"),
        ),
        ErrorCode::InvalidReplicationFactor => (
            Exit::Error,
            Some(
                "a partition needs at least min.insync.replicas replicas, each on a separate broker",
            ),
        ),
        ErrorCode::InvalidConfig => (
            Exit::Error,
            Some("`highwater config explain` lists the settings"),
        ),
        ErrorCode::TopicAlreadyExists => (
            Exit::Error,
            Some("with `--if-not-exists` this is not an error"),
        ),
        ErrorCode::TierUnavailable => (
            Exit::Error,
            Some("`highwater tier status` shows the state of the store"),
        ),
        ErrorCode::DiskFull => (
            Exit::Error,
            Some("free space on the broker's disk; appends resume automatically"),
        ),
        ErrorCode::PartitionOffline => (
            Exit::Error,
            Some(
                "see the broker's log for the reason; `highwater log verify` shows the extent of the damage",
            ),
        ),
        ErrorCode::Busy | ErrorCode::ShuttingDown => (Exit::Error, Some("try again in a moment")),
        ErrorCode::BatchTooLarge => (
            Exit::Error,
            Some("the topic's limit is `max.message.bytes`"),
        ),
        _ => (Exit::Error, None),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_refused_connection_gives_a_hint_to_start_a_broker() {
        let refused = std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
        let failure = Failure::from(ConnectError::Io {
            address: Arc::from("127.0.0.1:7171"),
            source: Arc::new(refused),
        });
        assert_eq!(
            (failure.exit, failure.code.as_ref()),
            (Exit::Error, "ConnectFailed")
        );
        assert!(failure.hint.unwrap().contains("highwater broker"));
    }

    #[test]
    fn the_hint_for_a_broker_that_waits_for_its_cluster_points_to_its_log() {
        let failure = Failure::from(ConnectError::Refused {
            address: "h:1".into(),
            code: ErrorCode::Busy,
            message: "the broker does not belong to a cluster yet".into(),
        });
        assert_eq!((failure.exit, failure.code.as_ref()), (Exit::Error, "Busy"));
        assert!(failure.hint.unwrap().contains("its log names"));
    }

    #[test]
    fn a_connect_error_for_a_wrong_host_or_port_includes_a_hint() {
        for (address, kind, words) in [
            ("h:9092", ErrorKind::NotFound, "check the name"),
            ("h:9092", ErrorKind::ConnectionRefused, "try -b h:7171"),
            ("h:19093", ErrorKind::UnexpectedEof, "try -b h:7171"),
            ("h:1", ErrorKind::UnexpectedEof, "Kafka's clients"),
        ] {
            let failure = Failure::from(ConnectError::Io {
                address: address.into(),
                source: Arc::new(kind.into()),
            });
            assert!(failure.hint.unwrap().contains(words), "{address}: {kind}");
        }
    }

    #[test]
    fn a_client_error_wrapped_in_anyhow_context_keeps_its_exit_code_and_hint() {
        let error = ConnectError::TimedOut {
            address: Arc::from("h:1"),
            after: Duration::from_secs(1),
        };
        let failure = Failure::from_chain(&anyhow::Error::from(error).context("cannot measure"));
        assert_eq!(
            (failure.exit, failure.code.as_ref()),
            (Exit::Timeout, "ConnectTimedOut")
        );
        assert!(
            failure.message.starts_with("cannot measure: no connection"),
            "{failure}"
        );
        assert!(failure.hint.is_some());
        let other = Failure::from_chain(&anyhow::anyhow!("other"));
        assert_eq!((other.exit, other.message.as_str()), (Exit::Error, "other"));
    }

    #[test]
    fn broker_error_codes_map_to_matching_exit_codes() {
        let refused = |code: ErrorCode| {
            Failure::from(AdminError::Refused {
                subject: "orders".to_owned(),
                code,
                message: "no".to_owned(),
            })
        };
        let unknown = refused(ErrorCode::UnknownTopicOrPartition);
        assert_eq!(
            (unknown.exit, unknown.code.as_ref()),
            (Exit::NotFound, "UnknownTopicOrPartition")
        );
        assert_eq!(unknown.message, "orders: no");
        assert_eq!(refused(ErrorCode::RequestTimedOut).exit, Exit::Timeout);
        assert_eq!(refused(ErrorCode::InvalidConfig).exit, Exit::Error);
    }

    #[test]
    fn a_read_stalled_by_connection_failures_exits_as_a_timeout_with_a_troubleshooting_hint() {
        let connect = ConnectError::TimedOut {
            address: Arc::from("h:1"),
            after: Duration::from_secs(1),
        };
        let failure = Failure::from(ReadError::Stalled {
            topic: "t".parse().unwrap(),
            after: Duration::from_secs(5),
            last: Box::new(ReadError::Request {
                topic: "t".parse().unwrap(),
                source: connect.into(),
            }),
        });
        assert_eq!(
            (failure.exit, failure.code.as_ref()),
            (Exit::Timeout, "ReadStalled")
        );
        assert!(failure.hint.is_some());
    }

    #[test]
    fn the_invalid_replication_factor_hint_mentions_min_insync_replicas() {
        let hint = meaning(ErrorCode::InvalidReplicationFactor).1.unwrap();
        assert!(hint.contains("min.insync.replicas"), "{hint}");
        assert!(!hint.contains("node list"), "{hint}");
    }
}
