//! The filters that operators give for the log at run time: a level, or a list of `target=level`.

use std::collections::BTreeMap;
use std::fmt;

/// Our crates that write to the log of a broker.
pub(crate) const CRATES: [&str; 11] = [
    "highwater_broker",
    "highwater_cli",
    "highwater_client",
    "highwater_console",
    "highwater_coordinator",
    "highwater_quorum",
    "highwater_replica",
    "highwater_security",
    "highwater_storage",
    "highwater_tier",
    "highwater_transport",
];

/// `highwater` selects all of our crates.
const OTHER_TARGETS: [&str; 3] = ["highwater", "object_store", "openraft"];

const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

const BYTES_MAX: usize = 1024;

/// The level of each target. The empty target stands for all that have no level of their own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LogFilter(BTreeMap<String, String>);

impl LogFilter {
    /// Reads a filter that was checked before. Of two levels for a target, the later one counts.
    pub(crate) fn read(text: &str) -> Self {
        let parts = text
            .split(',')
            .map(str::trim)
            .filter(|part| !part.is_empty());
        let levels = parts.map(|part| {
            let (target, level) = part.split_once('=').unwrap_or(("", part));
            (target.to_owned(), level.to_ascii_lowercase())
        });
        Self(levels.collect())
    }

    /// Reads a client's filter. The error is a message for that client.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        check_length(text.len())?;
        let mut filter = Self::default();
        for part in text.split(',').map(str::trim) {
            let named = part
                .split_once('=')
                .filter(|(target, _)| !target.is_empty());
            let (target, level) = named.unwrap_or(("", part));
            filter.set(target, level)?;
        }
        Ok(filter)
    }

    /// Refuses an unknown crate, because a typing error would silently log nothing.
    pub(crate) fn set(&mut self, target: &str, level: &str) -> Result<(), String> {
        check_length(target.len() + level.len())?;
        if !LEVELS.iter().any(|known| known.eq_ignore_ascii_case(level)) {
            let levels = LEVELS.join(", ");
            return Err(format!(
                "{level:?} is not a log level: write one of {levels}, or TARGET=LEVEL"
            ));
        }
        if !target.is_empty() && !is_target(target) {
            let (ours, others) = (CRATES.join(", "), OTHER_TARGETS.join(", "));
            return Err(format!(
                "{target:?} is not a target of the log: write one of {ours}, {others}, or a module in it"
            ));
        }
        self.0.insert(target.to_owned(), level.to_ascii_lowercase());
        check_length(self.to_string().len())
    }

    pub(crate) fn remove(&mut self, target: &str) {
        self.0.remove(target);
    }

    /// The level of one of [`CRATES`], or of the empty target. The quorum follows the broker, and the coordinators follow the
    /// replicas, unless they have their own level.
    pub(crate) fn level_of(&self, name: &str) -> &str {
        if name == "highwater_quorum" && !self.0.contains_key(name) {
            return self.level_of("highwater_broker");
        }
        if name == "highwater_coordinator"
            && !self.0.contains_key(name)
            && let Some(level) = self.0.get("highwater_replica")
        {
            return level;
        }
        // Among the prefixes of a name, the longest sorts last.
        let found = self
            .0
            .iter()
            .rfind(|(target, _)| name.starts_with(target.as_str()));
        found.map_or("off", |(_, level)| level.as_str())
    }
}

impl fmt::Display for LogFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.0.iter().map(|(target, level)| match target.as_str() {
            "" => level.clone(),
            target => format!("{target}={level}"),
        });
        f.write_str(&parts.collect::<Vec<_>>().join(","))
    }
}

fn check_length(bytes: usize) -> Result<(), String> {
    if bytes > BYTES_MAX {
        return Err(format!("the log filter has more than {BYTES_MAX} bytes"));
    }
    Ok(())
}

fn is_target(target: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let mut names = target.split("::");
    let first = names.next().unwrap_or_default();
    (CRATES.contains(&first) || OTHER_TARGETS.contains(&first))
        && names.all(|module| !module.is_empty() && module.chars().all(is_allowed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_matching_target_gives_a_crate_its_level() {
        let filter = LogFilter::parse("highwater_broker=DEBUG, info,highwater=warn,error").unwrap();
        assert_eq!(
            filter.to_string(),
            "error,highwater=warn,highwater_broker=debug"
        );
        assert_eq!(LogFilter::read(&filter.to_string()), filter);
        let names = ["", "highwater_tier", "highwater_broker", "highwater_quorum"];
        assert_eq!(
            names.map(|name| filter.level_of(name)),
            ["error", "warn", "debug", "debug"]
        );
    }

    #[test]
    fn the_coordinators_have_the_level_of_the_replicas_unless_they_have_their_own() {
        for (text, level) in [
            ("info", "info"),
            ("info,highwater_replica=debug", "debug"),
            ("highwater_replica=debug,highwater_coordinator=warn", "warn"),
        ] {
            let filter = LogFilter::parse(text).unwrap();
            assert_eq!(filter.level_of("highwater_coordinator"), level, "{text}");
        }
    }

    #[test]
    fn an_invalid_log_filter_is_refused_with_its_cause() {
        let long = "info,".repeat(300);
        for (text, cause) in [
            ("", "not a log level"),
            ("loud", "not a log level"),
            ("info,", "not a log level"),
            ("=debug", "not a log level"),
            ("highwater_tier", "not a log level"),
            ("highwater_teir=debug", "not a target"),
            ("highwater_tier::=debug", "not a target"),
            ("highwater_tier::a[span]=debug", "not a target"),
            (long.as_str(), "more than 1024 bytes"),
        ] {
            let error = LogFilter::parse(text).unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
