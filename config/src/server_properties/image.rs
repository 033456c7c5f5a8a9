//! The configuration of a container that was written for Apache's, Confluent's or Bitnami's image of Kafka.
//!
//! Those images turn each variable `KAFKA_…` or `KAFKA_CFG_…` into a line at the end of a `server.properties`. We do the same, and
//! then apply the rules for such a file. The broker runs open as a result, so whatever asks for protection is refused.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use highwater_protocol::properties::Property;
use highwater_protocol::text;
use highwater_protocol::variable::meant;

use super::listeners::{self, ADVERTISED, LISTENERS, PROTOCOLS};
use super::rules::{self, Rule};
use super::{Assignments, Translation, limits, quorum};
use crate::error::Fault;
use crate::file::{Contents, FILE_BYTES_MAX};
use crate::input;

const PREFIX: &str = "KAFKA_";
const BITNAMI_PREFIX: &str = "KAFKA_CFG_";

/// Bitnami's consent to listeners in plain text. Its image then needs no list of listeners.
const ALLOW_PLAINTEXT: &str = "ALLOW_PLAINTEXT_LISTENER";

/// Bitnami's names for logins, in which no word tells of security. Each may go on, as in `client.users.file`.
const BITNAMI_LOGINS: [&str; 7] = [
    "broker.user",
    "client.passwords",
    "client.users",
    "controller.user",
    "inter.broker.user",
    "zookeeper.protocol",
    "zookeeper.user",
];

/// Only a broker's container has one of these. Applications have other variables that begin with [`PREFIX`].
const OF_A_BROKER: [&str; 7] = [
    "KAFKA_LISTENERS",
    "KAFKA_ADVERTISED_LISTENERS",
    "KAFKA_PROCESS_ROLES",
    "KAFKA_CFG_LISTENERS",
    "KAFKA_CFG_ADVERTISED_LISTENERS",
    "KAFKA_CFG_PROCESS_ROLES",
    "KAFKA_CFG_ZOOKEEPER_CONNECT",
];

/// Kafka's image formats its disk with this id. Our clusters choose their own.
const CLUSTER_ID: &str = "CLUSTER_ID";

/// The option of the JVM that names the file of SASL's users.
const JAAS_OPTION: &str = "java.security.auth.login.config";

/// The JVM and Kafka's start script also take options from these variables.
const JVM_VARIABLES: [&str; 4] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "_JAVA_OPTIONS",
    "EXTRA_ARGS",
];

/// Settings with the value that turns them off in Kafka, so that they ask for nothing.
const TURNED_OFF: [(&str, &str); 5] = [
    ("allow.everyone.if.no.acl.found", "true"),
    ("broker.id", "-1"),
    ("connections.max.reauth.ms", "0"),
    ("max.connection.creation.rate", "2147483647"),
    ("ssl.client.auth", "none"),
];

const PROTECTS: &str = "this asks for TLS, SASL or an authorizer, but Kafka's variables can only start a broker without \
    them; close the cluster with Highwater's own settings instead (docs/operating/SECURITY.md)";
const NO_LISTENERS: &str =
    "the broker runs open only if a listener declares plain text; set KAFKA_LISTENERS";

/// The settings of a container that was written for Apache's, Confluent's or Bitnami's image of Kafka.
///
/// [`ConfigFile::with_kafka_image`](crate::ConfigFile::with_kafka_image) adds them to a configuration.
#[derive(Debug, Clone)]
pub struct KafkaImage {
    pub(crate) path: PathBuf,
    pub(crate) contents: Contents,
    /// The line that declares the listeners, and with them that the broker is open.
    pub(crate) listeners_line: Option<usize>,
}

impl KafkaImage {
    /// Where Kafka's image looks for a mounted configuration file.
    pub const MOUNTED_FILE: &str = "/mnt/shared/config/server.properties";

    /// Reads the variables, and the file if it exists. Returns `None` if neither describes a Kafka broker.
    #[must_use]
    pub fn read(environment: &[(OsString, OsString)], file: &Path) -> Option<Self> {
        let variables = variables(environment);
        let is_set = |name: &&str| variables.get(name).is_some_and(|value| !value.is_empty());
        let consent = variables
            .get(ALLOW_PLAINTEXT)
            .and_then(|value| value.to_str());
        let is_broker = OF_A_BROKER.iter().any(is_set) || consent.is_some_and(is_yes);
        // A file in a folder that we may not enter must not pass for a missing one.
        let has_file = file.try_exists().unwrap_or(true);
        if !has_file && !is_broker {
            return None;
        }
        let mut translation = Translation::new(file);
        let mut all = if has_file {
            translation.read_file()
        } else {
            Assignments::new()
        };
        translation.append_variables(&variables, &mut all);
        if environment.iter().any(|(name, _)| name == CLUSTER_ID) {
            translation.ignored.push(CLUSTER_ID.to_owned());
        }
        translation.apply_consent(&mut all);
        translation.refuse_protection(&mut all);
        all.retain(|_, one| !translation.skips(one));
        let listeners_line = translation.complete_listeners(&mut all);
        limits::adapt(&mut translation, &mut all);
        quorum::translate(&mut translation, &mut all);
        let contents = translation.finish(all, "the container's configuration");
        Some(Self {
            path: file.to_owned(),
            contents,
            listeners_line,
        })
    }

    /// The names of the variables that Kafka's image would read.
    #[must_use]
    pub fn variable_names(environment: &[(OsString, OsString)]) -> Vec<&str> {
        let names = variables(environment).into_keys();
        names.filter(|name| name.starts_with(PREFIX)).collect()
    }
}

fn variables(environment: &[(OsString, OsString)]) -> BTreeMap<&str, &OsStr> {
    let all = environment
        .iter()
        .filter_map(|(name, value)| Some((name.to_str()?, value.as_os_str())));
    all.filter(|(name, _)| {
        name.starts_with(PREFIX) || JVM_VARIABLES.contains(name) || *name == ALLOW_PLAINTEXT
    })
    .collect()
}

/// One underscore stands for a dot, two for an underscore, and three for a hyphen.
fn setting_of(variable: &str) -> String {
    let dotted = variable
        .strip_prefix(BITNAMI_PREFIX)
        .or(variable.strip_prefix(PREFIX))
        .unwrap_or(variable)
        .to_ascii_lowercase()
        .replace('_', ".");
    dotted.replace("...", "-").replace("..", "_")
}

fn is_yes(value: &str) -> bool {
    ["yes", "true", "1"].contains(&meant(value).to_ascii_lowercase().as_str())
}

fn is_turned_off(one: &Property) -> bool {
    TURNED_OFF.contains(&(&one.key, &one.value.to_ascii_lowercase()))
}

fn asks_for_protection(one: &Property) -> bool {
    let is_off =
        one.value.is_empty() || one.value.eq_ignore_ascii_case("PLAINTEXT") || is_turned_off(one);
    // The map may name protocols that no listener uses.
    let is_map = one.key.ends_with(PROTOCOLS);
    let is_login = BITNAMI_LOGINS.iter().any(|name| one.key.starts_with(name));
    let is_about_security = is_login || rules::is_about_security(&one.key);
    one.value.contains(JAAS_OPTION) || (is_about_security && !is_off && !is_map)
}

impl Translation<'_> {
    fn read_file(&mut self) -> Assignments {
        match input::read(self.path, FILE_BYTES_MAX).and_then(|bytes| text::decode(&bytes)) {
            Ok(text) => self.assignments(&text),
            Err(error) => {
                let (path, problem) = (self.path.to_owned(), error.to_string());
                self.contents
                    .faults
                    .push(Fault::Unreadable { path, problem });
                Assignments::new()
            }
        }
    }

    fn append_variables(&mut self, variables: &BTreeMap<&str, &OsStr>, all: &mut Assignments) {
        let last_line = all.values().map(|one| one.line).max().unwrap_or(0);
        for ((name, value), line) in variables.iter().zip(last_line + 1..) {
            let variable = (*name).to_owned();
            let Some(value) = value.to_str() else {
                self.contents.faults.push(Fault::NotText { variable });
                continue;
            };
            self.contents.variables.insert(line, variable);
            let (key, value) = (setting_of(name), meant(value).to_owned());
            let one = Property { line, key, value };
            // As in Bitnami's image, the shorter name wins.
            let short = name
                .strip_prefix(BITNAMI_PREFIX)
                .map(|rest| format!("{PREFIX}{rest}"));
            if !short.is_some_and(|short| variables.contains_key(short.as_str())) {
                all.insert(one.key.clone(), one);
            } else if asks_for_protection(&one) {
                self.refuse(&one.key, line, PROTECTS);
            } else {
                self.ignore(&one);
            }
        }
    }

    /// Gives the broker Kafka's default listener if [`ALLOW_PLAINTEXT`] is all that declares one.
    fn apply_consent(&mut self, all: &mut Assignments) {
        let consent = all.remove(&setting_of(ALLOW_PLAINTEXT));
        let Some(Property { line, key, value }) = consent.filter(|one| !one.value.is_empty())
        else {
            return;
        };
        let is_unset = |key: &str| listeners::list(all, key).is_empty();
        if !is_yes(&value) {
            self.refuse(&key, line, PROTECTS);
        } else if is_unset(LISTENERS) && is_unset(ADVERTISED) {
            let (key, value) = (LISTENERS.to_owned(), "PLAINTEXT://:9092".to_owned());
            all.insert(key.clone(), Property { line, key, value });
        }
    }

    fn refuse_protection(&mut self, all: &mut Assignments) {
        if let Some(one) = listeners::protection(all) {
            self.refuse(&one.key, one.line, PROTECTS);
            // The rules for a file would report it again.
            all.remove(PROTOCOLS);
        }
        all.retain(|_, one| {
            let is_refused = asks_for_protection(one);
            if is_refused {
                self.refuse(&one.key, one.line, PROTECTS);
            }
            !is_refused
        });
    }

    /// Kafka ignores the names that it does not know, so a container that works with it may have any. The options of its JVM
    /// are among them.
    fn skips(&mut self, one: &Property) -> bool {
        match rules::rule(&one.key, &one.value) {
            // Kafka has no `data.dir`, so that variable is not meant for the broker.
            _ if is_turned_off(one) || one.key == "data.dir" => self.ignore(one),
            Rule::Unknown(Some(nearest)) => {
                let origin = self.origin(one.line);
                let warning = format!(
                    "{origin}: `{}` is unknown and ignored; did you mean `{nearest}`?",
                    one.key
                );
                self.contents.warnings.push(warning);
            }
            Rule::Unknown(None) | Rule::Refuse(rules::OLD_ADDRESS | rules::CLIENT) => {
                self.ignore(one);
            }
            Rule::Refuse(_) if one.value.eq_ignore_ascii_case("PLAINTEXT") => self.ignore(one),
            _ => return false,
        }
        true
    }

    /// Makes sure that both lists of listeners are there, and returns the line that declares them.
    fn complete_listeners(&mut self, all: &mut Assignments) -> Option<usize> {
        all.retain(|key, one| {
            !([LISTENERS, ADVERTISED].contains(&key.as_str()) && one.value.is_empty())
        });
        let Some(line) = all
            .get(LISTENERS)
            .or(all.get(ADVERTISED))
            .map(|one| one.line)
        else {
            let line = all.get("process.roles").map_or(1, |one| one.line);
            self.refuse(LISTENERS, line, NO_LISTENERS);
            return None;
        };
        let on_all_hosts = |(name, address): &(String, String)| {
            format!(
                "{name}://:{}",
                address.rsplit(':').next().unwrap_or_default()
            )
        };
        let derived: Vec<String> = listeners::named(all, ADVERTISED)
            .iter()
            .map(on_all_hosts)
            .collect();
        // Even an empty list of advertised listeners has to replace that of our own image.
        for (key, value) in [(LISTENERS, derived.join(",")), (ADVERTISED, String::new())] {
            let key = key.to_owned();
            all.entry(key.clone())
                .or_insert(Property { line, key, value });
        }
        Some(line)
    }
}
