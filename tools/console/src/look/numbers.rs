//! Numbers and times for people.

use std::time::Duration;

use highwater_client::Timestamp;
use highwater_client::moment::format_timestamp;
pub(crate) use highwater_diagnosis::text::bytes;
use maud::{Html, html};

/// `1,204`
pub(crate) fn number(value: u64) -> String {
    let digits = value.to_string();
    let mut text = String::with_capacity(digits.len() * 4 / 3);
    for (at, digit) in digits.char_indices() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// `1 record`, `1,204 records`
pub(crate) fn count(value: impl TryInto<u64>, singular: &str) -> String {
    let value = value.try_into().unwrap_or(u64::MAX);
    let plural = if value == 1 { "" } else { "s" };
    format!("{} {singular}{plural}", number(value))
}

/// `1.5 MiB/s`
pub(crate) fn rate(bytes_per_second: f64) -> String {
    format!("{}/s", bytes(bytes_per_second.ceil() as u64))
}

/// A latency: `0.4 ms`, `31 ms`, `2.5 s`
pub(crate) fn micros(micros: f64) -> String {
    match micros / 1000.0 {
        // There was no operation.
        millis if millis <= 0.0 => super::NONE.to_owned(),
        millis if millis < 9.95 => format!("{millis:.1} ms"),
        millis if millis < 999.5 => format!("{millis:.0} ms"),
        millis => format!("{:.1} s", millis / 1000.0),
    }
}

/// Without digits that nobody reads: `41 s`, `9 min 19 s`, `25 min`, `3 h 12 min`, `2 days`.
pub(crate) fn span(duration: Duration) -> String {
    let both = |large, unit: &str, small, of_small: &str| match small {
        0 => format!("{large} {unit}"),
        _ => format!("{large} {unit} {small} {of_small}"),
    };
    match duration.as_secs() {
        0 if !duration.is_zero() => "< 1 s".to_owned(),
        seconds @ 0..60 => format!("{seconds} s"),
        seconds @ 60..600 => both(seconds / 60, "min", seconds % 60, "s"),
        seconds @ 600..3600 => format!("{} min", seconds / 60),
        seconds @ 3600..172_800 => both(seconds / 3600, "h", seconds % 3600 / 60, "min"),
        seconds => count(seconds / 86_400, "day"),
    }
}

/// A point in time, in UTC. `live.js` puts it into the viewer's zone.
pub(crate) fn time(millis: i64) -> Html {
    let exact = format_timestamp(Timestamp::from_millis(millis));
    html! {
        @match exact.split_once('.') {
            Some((seconds, _)) => time datetime=(exact) data-ms=(millis) { (seconds.replace('T', " ")) },
            // It is outside of the years 0 to 9999.
            None => (exact),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_durations_and_latencies_are_formatted_for_display() {
        let numbers = [0, 999, 1_000, 123_456].map(number);
        assert_eq!(numbers, ["0", "999", "1,000", "123,456"]);
        assert_eq!(number(u64::MAX), "18,446,744,073,709,551,615");
        let spans = [0, 59, 60, 559, 600, 3600, 11_520, 172_800].map(Duration::from_secs);
        let texts = [
            "0 s",
            "59 s",
            "1 min",
            "9 min 19 s",
            "10 min",
            "1 h",
            "3 h 12 min",
            "2 days",
        ];
        assert_eq!(spans.map(span), texts);
        let latencies = [400.0, 9_990.0, 999_900.0].map(micros);
        assert_eq!(latencies, ["0.4 ms", "10 ms", "1.0 s"]);
        assert_eq!(time(i64::MAX).into_string(), i64::MAX.to_string());
    }
}
