//! The file of alert rules.

use std::fmt::Write as _;
use std::time::Duration;

use serde_json::Value;

use crate::check::{Check, Severity};
use crate::checks::checks;

/// Adds the subject to a summary, as far as the alert has labels for it.
const SUBJECT: &str = "{{ with $labels.group }}, group {{ . }}{{ end }}\
    {{ with $labels.queue }}, queue {{ . }}{{ end }}\
    {{ with $labels.topic }}, topic {{ . }}{{ end }}\
    {{ with $labels.setting }}, setting {{ . }}{{ end }}\
    {{ with $labels.from }}, from broker {{ . }}{{ end }}\
    {{ with $labels.to }} to broker {{ . }}{{ end }}\
    {{ with $labels.broker }}, broker {{ . }}{{ end }}\
    {{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})";

/// The name of a check's alert: `HighwaterBrokerDown` for `broker-down`.
#[must_use]
pub fn alert_name(check: &Check) -> String {
    let words = check.code.split('-');
    let words = words.map(|word| word[..1].to_uppercase() + &word[1..]);
    format!("Highwater{}", words.collect::<String>())
}

/// A file of rules in YAML, without the checks whose codes are `skipped`. No rule waits for longer than `pending_max`
/// before it fires.
#[must_use]
pub fn alert_rules(skipped: &[String], pending_max: Option<Duration>) -> String {
    let mut text = "\
# Made by `highwater monitoring alerts`. The brokers of one cluster must have one job of their own.
groups:
  - name: highwater
    rules:
"
    .to_owned();
    for check in checks().filter(|check| !skipped.iter().any(|code| code == check.code)) {
        let Some(alert) = check.alert else { continue };
        let pending = pending_max.map_or(alert.pending, |max| max.min(alert.pending));
        let seconds = pending.as_secs();
        let pending = match seconds % 60 {
            0 => format!("{}m", seconds / 60),
            _ => format!("{seconds}s"),
        };
        let severity = match check.severity {
            Severity::Note => "info",
            severity => severity.name(),
        };
        // A string of JSON is a string of YAML.
        let _ = write!(
            text,
            "      - alert: {}
        expr: {}
        for: {pending}
        labels:
          severity: {severity}
          code: {}
        annotations:
",
            alert_name(check),
            Value::from(alert.expression),
            check.code,
        );
        let annotations = [
            ("summary", Some(format!("{}{SUBJECT}", check.title))),
            ("description", Some(check.meaning.to_owned())),
            ("remedy", Some(check.remedy.to_owned())),
            ("command", check.command.map(str::to_owned)),
            ("documentation", check.see.map(|see| format!("docs/{see}"))),
        ];
        for (name, value) in annotations {
            if let Some(value) = value {
                let _ = writeln!(text, "          {name}: {}", Value::from(value));
            }
        }
    }
    text
}
