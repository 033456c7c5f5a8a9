//! Sizes, counts, durations and names in sentences.

use std::fmt::Display;
use std::time::Duration;

use highwater_client::range::Reset;

/// Number of names that a sentence lists.
pub(crate) const NAMED_MAX: usize = 3;

/// `1536` as `1.5 KiB`.
#[must_use]
pub fn bytes(count: u64) -> String {
    const UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
    let mut value = count as f64;
    let mut unit = 0;
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    match unit {
        0 => format!("{count} B"),
        _ => format!("{value:.1} {}", UNITS[unit]),
    }
}

/// `1 record`, `2 records`.
#[must_use]
pub fn count(number: u64, singular: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{number} {singular}{plural}")
}

/// Without digits that nobody reads: `0s`, `250ms`, `12s`, `3h12m`.
#[must_use]
pub fn short_duration(duration: Duration) -> String {
    match duration.as_secs() {
        0 if duration.is_zero() => "0s".to_owned(),
        0 => format!("{}ms", duration.as_millis()),
        seconds @ 1..60 => format!("{seconds}s"),
        seconds @ 60..3600 => format!("{}m{}s", seconds / 60, seconds % 60),
        seconds @ 3600..86_400 => format!("{}h{}m", seconds / 3600, seconds % 3600 / 60),
        seconds => format!("{}d{}h", seconds / 86_400, seconds % 86_400 / 3600),
    }
}

/// What a reset skips in partitions without a committed offset, if anything.
#[must_use]
pub fn maybe_skipped<'a>(resets: impl Iterator<Item = &'a Reset>) -> Option<String> {
    let skipped = resets.map(|reset| reset.maybe_skipped);
    let skipped: Vec<u64> = skipped.filter(|n| *n > 0).collect();
    let records = skipped.iter().copied().fold(0, u64::saturating_add);
    let records = count(records, "record");
    let partitions = count(skipped.len() as u64, "partition");
    (!skipped.is_empty())
        .then(|| format!("This skips up to {records} in {partitions} without a committed offset."))
}

/// A command of a finding, for the cluster at this address. The option goes before anything that may end the options.
#[must_use]
pub fn with_broker(command: &str, address: &str) -> String {
    with_options(command, &["-b", address])
}

/// A command of a finding with further options, which are quoted here.
#[must_use]
pub fn with_options(command: &str, options: &[impl AsRef<str>]) -> String {
    let marks = [" -", " '"].into_iter();
    let ends = marks.filter_map(|mark| command.find(mark));
    let (verb, rest) = command.split_at(ends.min().unwrap_or(command.len()));
    let mut words = vec![verb.to_owned()];
    words.extend(options.iter().map(|word| quote(word.as_ref())));
    words.join(" ") + rest
}

/// `a`, `a and b`, `a, b, c and 9 more`.
pub(crate) fn listed(names: impl ExactSizeIterator<Item = impl Display>) -> String {
    let more = names.len().saturating_sub(NAMED_MAX);
    let mut names: Vec<_> = names.take(NAMED_MAX).map(|name| name.to_string()).collect();
    if more > 0 {
        names.push(format!("{more} more"));
    }
    let last = names.pop().unwrap_or_default();
    match names.is_empty() {
        true => last,
        false => format!("{} and {last}", names.join(", ")),
    }
}

/// One word for a shell. Strangers choose the names of groups and transactions, and an operator pastes the command.
#[must_use]
pub fn quote(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.,:/=@+".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    let word = word.replace(char::is_control, "\u{fffd}");
    // Within quotes, fish reads a backslash as an escape and sh does not. Outside of them they agree.
    let pieces = word.split('\'').map(|piece| piece.replace('\\', r"'\\'"));
    format!("'{}'", pieces.collect::<Vec<_>>().join(r"'\''"))
}

/// A name as the last argument of a command.
pub(crate) fn argument(name: &str) -> String {
    arguments(&[name])
}

/// Names as the last arguments of a command.
pub(crate) fn arguments(names: &[impl AsRef<str>]) -> String {
    let names = names.iter().map(AsRef::as_ref);
    let has_dash = names.clone().any(|name: &str| name.starts_with('-'));
    let end_of_options = has_dash.then(|| "--".to_owned());
    let words: Vec<_> = end_of_options.into_iter().chain(names.map(quote)).collect();
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_is_shortened_to_three_items_and_a_count_of_the_rest() {
        assert_eq!(listed(1..2), "1");
        assert_eq!(listed(1..4), "1, 2 and 3");
        assert_eq!(listed(1..13), "1, 2, 3 and 9 more");
    }

    #[test]
    fn quote_escapes_shell_metacharacters() {
        assert_eq!(quote("orders/0=1,2"), "orders/0=1,2");
        assert_eq!(quote(""), "''");
        assert_eq!(quote(r"a\'; touch x; #"), r"'a'\\''\''; touch x; #'");
        assert_eq!(quote("a'; rm $HOME\n"), "'a'\\''; rm $HOME\u{fffd}'");
    }

    #[test]
    fn suggested_commands_put_a_double_dash_before_a_name_that_starts_with_a_dash() {
        assert_eq!(argument("billing-7"), "billing-7");
        assert_eq!(argument("-y"), "-- -y");
    }

    #[test]
    fn sizes_get_binary_units_and_counts_get_plurals() {
        assert_eq!(bytes(0), "0 B");
        assert_eq!(bytes(1023), "1023 B");
        assert_eq!(bytes(1536), "1.5 KiB");
        assert_eq!(bytes(u64::MAX), "16384.0 PiB");
        assert_eq!(count(1, "record"), "1 record");
        assert_eq!(count(0, "record"), "0 records");
    }

    #[test]
    fn durations_are_formatted_with_at_most_two_units() {
        for (millis, expected) in [
            (0, "0s"),
            (7, "7ms"),
            (1999, "1s"),
            (61_000, "1m1s"),
            (3_720_000, "1h2m"),
            (90_000_000, "1d1h"),
        ] {
            assert_eq!(short_duration(Duration::from_millis(millis)), expected);
        }
    }

    #[test]
    fn a_suggested_command_gets_the_bootstrap_option_before_any_double_dash() {
        let command = with_broker("highwater node describe 3", "h:1");
        assert_eq!(command, "highwater node describe 3 -b h:1");
        for name in ["-y", "a -- b"].map(argument) {
            let command = with_broker(&format!("highwater group describe {name}"), "h:1");
            let end = format!("describe -b h:1 {name}");
            assert!(command.ends_with(&end), "{command}");
        }
    }
}
