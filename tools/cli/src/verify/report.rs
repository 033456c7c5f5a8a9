//! Output of the verdict as text and JSON.

use std::fmt::Write as _;

use highwater_verify::{Outcome, Verdict};

use crate::exit::{Exit, Failure};
use crate::output::{self, Column, Rows, Table, or_dash};

/// Faults that the text lists.
const FAULTS_SHOWN: usize = 20;

/// Prints the verdict, and returns its exit status.
pub(super) fn print(verdict: &Verdict, json: bool) -> Result<Exit, Failure> {
    output::print_result(json, verdict, &text(verdict))?;
    Ok(exit(verdict))
}

/// The exit status of the verdict.
fn exit(verdict: &Verdict) -> Exit {
    match verdict.outcome {
        Outcome::Valid => Exit::Ok,
        Outcome::Invalid => Exit::Findings,
        Outcome::Insufficient => Exit::Insufficient,
    }
}

fn text(verdict: &Verdict) -> String {
    let mut text = String::new();
    // Writing to a string does not fail.
    let _ = write(&mut text, verdict);
    text
}

fn write(text: &mut String, verdict: &Verdict) -> std::fmt::Result {
    let mut summary = Rows::new(&[Column::Text("RECORDS"), Column::Number("")]);
    for (name, count) in [
        ("sent", verdict.sent),
        ("acknowledged", verdict.acked),
        ("in doubt", verdict.in_doubt),
        ("refused", verdict.refused),
        ("read", verdict.read),
        ("ends reported", verdict.probes),
        ("reads without a response", verdict.reads_in_doubt),
        ("removed by compaction", verdict.compacted),
        ("transfers between accounts", verdict.transfers),
        ("copied in transactions", verdict.copied),
        ("accepted in queues", verdict.accepted),
        ("dead letters", verdict.dead_letters),
        ("partitions assigned", verdict.assigned),
        ("commits of the group", verdict.commits),
        ("faults", verdict.faults),
    ] {
        summary.push([name.to_owned(), count.to_string()]);
    }
    writeln!(text, "{summary}")?;
    let pauses = &verdict.pauses;
    writeln!(
        text,
        "Longest time without an acknowledgement, by partition: p50 {:.0} ms, max {:.0} ms",
        pauses.p50_ms, pauses.max_ms
    )?;
    if let Some(ms) = verdict.stale_fetch_ms_max {
        writeln!(
            text,
            "Most outdated high watermark in a fetch response (not judged): {ms:.0} ms"
        )?;
    }
    if !verdict.fault_windows.is_empty() {
        let shown = verdict.fault_windows.len().min(FAULTS_SHOWN);
        let faults = Table::of(&verdict.fault_windows[..shown])
            .text("FAULT", |window| window.fault.clone())
            .text("OF", |window| window.target.clone())
            .text("AT", |window| window.from.to_string())
            .text("LIFTED", |window| or_dash(window.to))
            .figure("P50 MS", 0, |window| window.p50_ms)
            .figure("MAX MS", 0, |window| window.max_ms);
        writeln!(text, "\n{faults}")?;
        let more = verdict.fault_windows.len().saturating_sub(FAULTS_SHOWN);
        if more > 0 {
            writeln!(text, "and {more} more")?;
        }
    } else {
        writeln!(text)?;
    }
    let mut checks = Rows::new(&["CHECK", "RESULT", "RULE"].map(Column::Text));
    for check in &verdict.checks {
        let result = match (check.excused, check.found) {
            (Some(why), _) => format!("skipped: {why}"),
            (None, 0) => "ok".to_owned(),
            (None, found) => format!("{found} found"),
        };
        checks.push([check.id.to_owned(), result, check.name.to_owned()]);
    }
    writeln!(text, "{checks}")?;
    for (check, finding) in verdict.findings() {
        writeln!(text, "{} {finding}", check.id)?;
        for evidence in &finding.evidence {
            writeln!(text, "     {evidence}")?;
        }
    }
    for reason in &verdict.insufficient {
        writeln!(text, "Insufficient: {reason}")?;
    }
    let conclusion = match verdict.outcome {
        Outcome::Valid => "VALID: all responses are consistent with the guarantees",
        Outcome::Invalid => "INVALID: some responses violate the guarantees",
        Outcome::Insufficient => {
            "INSUFFICIENT: no violation, but too little happened to prove anything"
        }
    };
    writeln!(text, "{conclusion}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_verify::History;
    use highwater_verify::event::{Header, Rules, Topic, TopicKind};

    #[test]
    fn the_report_for_an_empty_history_shows_insufficient_coverage() {
        let header = Header {
            history: Header::VERSION,
            topics: vec![Topic {
                name: "t".to_owned(),
                partitions: 1,
                kind: TopicKind::Stream,
                source: None,
                groups: Vec::new(),
                queues: Vec::new(),
            }],
            rules: Rules::default(),
            faults_wanted: vec!["kill".to_owned()],
        };
        let verdict = Verdict::of(&History::new(header).unwrap());
        let text = text(&verdict);
        assert!(text.contains("INSUFFICIENT"), "{text}");
        assert!(text.contains("\"kill\""), "{text}");
        assert_eq!(exit(&verdict), Exit::Insufficient);
    }
}
