//! Kafka's listeners, which four of its settings describe together.

use highwater_protocol::properties::Property;

use super::Assignments;

pub(super) const LISTENERS: &str = "listeners";
pub(super) const ADVERTISED: &str = "advertised.listeners";
pub(super) const INTER_BROKER: &str = "inter.broker.listener.name";
pub(super) const PROTOCOLS: &str = "listener.security.protocol.map";
const CONTROLLERS: &str = "controller.listener.names";
const PLAINTEXT: &str = "PLAINTEXT";

pub(super) const SECURE_CONTROLLER: &str = "Kafka protects the traffic of its controllers, but the brokers would talk in \
    plain text; close the cluster with `highwater security init`, and remove the setting";

/// Rewrites `listeners` and `advertised.listeners` as we write them, without the listeners of controllers.
///
/// A listener whose protocol is not PLAINTEXT gets the protocol into its name, as in `OUTSIDE_SASL_SSL`. With such a
/// name only a closed broker starts. Returns the setting that protects the controllers, if
/// no listener demands a closed broker.
pub(super) fn translate(all: &mut Assignments) -> Option<Property> {
    let names = Names::of(all);
    let (mut listeners, mut advertised) = (list(all, LISTENERS), list(all, ADVERTISED));
    // Kafka's default listener, to which the advertised address belongs.
    if let Some(line) = all.get(ADVERTISED).map(|one| one.line)
        && !all.contains_key(LISTENERS)
        && !all.contains_key("kafka.listeners")
    {
        listeners.push(format!("{PLAINTEXT}://:9092"));
        let (key, value) = (LISTENERS.to_owned(), String::new());
        all.insert(key.clone(), Property { line, key, value });
    }
    // An empty host stands for that of the machine, which the broker finds out by itself.
    advertised.retain(|one| !(one.contains("://:") && listeners.contains(one)));
    for (key, items) in [(LISTENERS, &listeners), (ADVERTISED, &advertised)] {
        if let Some(one) = all.get_mut(key) {
            let items = items.iter().filter_map(|item| names.rewrite(item));
            one.value = items.collect::<Vec<_>>().join(",");
        }
    }
    let (protocols, controllers) = (all.remove(PROTOCOLS), all.remove(CONTROLLERS));
    let cause = protocols.or(controllers)?;
    let mut own = listeners.iter().filter_map(|one| one.split_once("://"));
    let is_closed = own.any(|(name, _)| !names.is_controller(name) && names.is_secure(name));
    let needs_closing = names.controllers.iter().any(|name| names.is_secure(name));
    (needs_closing && !is_closed).then_some(cause)
}

/// The items of a setting that is a list.
pub(super) fn list(all: &Assignments, key: &str) -> Vec<String> {
    let items = all.get(key).map_or("", |one| one.value.as_str()).split(',');
    let items = items.map(str::trim).filter(|item| !item.is_empty());
    items.map(str::to_owned).collect()
}

/// The name and the address of each listener in `listeners` or `advertised.listeners`.
pub(super) fn named(all: &Assignments, key: &str) -> Vec<(String, String)> {
    let items = list(all, key);
    let pairs = items.iter().filter_map(|item| item.split_once("://"));
    pairs
        .map(|(name, address)| (name.to_owned(), address.to_owned()))
        .collect()
}

/// The setting that gives a listener in use another protocol than PLAINTEXT, if there is one. A misspelled protocol counts too,
/// because it was probably meant to protect.
pub(super) fn protection(all: &Assignments) -> Option<&Property> {
    let names = Names::of(all);
    if names.protocols.iter().any(|pair| !pair.contains(':')) {
        return all.get(PROTOCOLS);
    }
    for key in [LISTENERS, ADVERTISED, CONTROLLERS, INTER_BROKER] {
        for item in list(all, key) {
            let name = item.split("://").next().unwrap_or_default();
            match names.mapped(name) {
                Some(protocol) if protocol.eq_ignore_ascii_case(PLAINTEXT) => {}
                Some(protocol) if !protocol.eq_ignore_ascii_case(name) => {
                    return all.get(PROTOCOLS);
                }
                None if !names.is_secure(name) => {}
                _ => return all.get(key),
            }
        }
    }
    None
}

/// What the file says about the names of listeners. Kafka ignores their case.
pub(super) struct Names {
    /// Each `NAME:PROTOCOL`.
    protocols: Vec<String>,
    controllers: Vec<String>,
}

impl Names {
    pub(super) fn of(all: &Assignments) -> Self {
        Self {
            protocols: list(all, PROTOCOLS),
            controllers: list(all, CONTROLLERS),
        }
    }

    pub(super) fn is_controller(&self, name: &str) -> bool {
        self.controllers
            .iter()
            .any(|one| one.eq_ignore_ascii_case(name))
    }

    /// The protocol that the map gives a listener.
    fn mapped(&self, name: &str) -> Option<&str> {
        let mut pairs = self.protocols.iter().filter_map(|one| one.split_once(':'));
        let mapped = pairs.rfind(|(of, _)| of.trim().eq_ignore_ascii_case(name));
        mapped.map(|(_, protocol)| protocol.trim())
    }

    /// The protocol of a listener, unless it is PLAINTEXT.
    fn secure_protocol(&self, name: &str) -> Option<String> {
        let protocol = self.mapped(name).unwrap_or(name).to_ascii_uppercase();
        (protocol.contains("SSL") || protocol.contains("SASL") || protocol.contains("TLS"))
            .then_some(protocol)
    }

    fn is_secure(&self, name: &str) -> bool {
        self.secure_protocol(name).is_some()
    }

    /// `None` for the listener of a controller. What is not `NAME://ADDRESS` stays as it is.
    fn rewrite(&self, listener: &str) -> Option<String> {
        let Some((name, address)) = listener.split_once("://") else {
            return Some(listener.to_owned());
        };
        if self.is_controller(name) {
            return None;
        }
        let mut name = name.to_ascii_uppercase();
        if let Some(protocol) = self
            .secure_protocol(&name)
            .filter(|protocol| *protocol != name)
        {
            name = format!("{name}_{protocol}");
        }
        let host = if address.starts_with(':') {
            "0.0.0.0"
        } else {
            ""
        };
        Some(format!("{name}://{host}{address}"))
    }
}
