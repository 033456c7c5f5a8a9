//! `highwater doctor`: applies every check to a cluster.

use std::fmt::Write as _;
use std::time::Duration;

use clap::{Arg, Args, Command};
use highwater_diagnosis::text::with_options;
use highwater_diagnosis::{
    ClusterSnapshot, Finding, Gap, Report, Scope, SnapshotTaker, State, checks,
};
use highwater_terminal::hidden;
use serde_json::json;

use crate::connect::{Session, part_of};
use crate::exit::{Exit, Failure, Outcome};
use crate::options::{ConnectArgs, OutputArgs};
use crate::output::{self, Column, Rows, count, printable, short_duration};

/// Time limit for each request with the default --timeout. A broker that needs longer is a finding.
const DEADLINE: Duration = Duration::from_secs(5);

/// Time limit of the client that asks why no broker has answered.
const REASON_TIMEOUT: Duration = Duration::from_secs(1);

/// Width of wrapped lines.
const WIDTH: usize = 100;

/// Arguments of `highwater doctor`.
#[derive(Debug, Args)]
#[command(after_help = "\
Run it on a machine of your clients: clocks and addresses are judged from there. It changes nothing.

The exit status is 0 if there are at most notes, 2 if there is a warning or a critical finding, and 6 if
nothing was found but some checks could not be made.

Examples:
  highwater doctor
  highwater doctor -b broker1:7171 --skip cluster-open,single-replica
  highwater doctor -o json | jq -r '.findings[].code'
  highwater doctor --list")]
pub(crate) struct DoctorArgs {
    /// Leave out the checks with these codes; can be repeated, or separated by commas
    #[arg(long, value_name = "CODE", value_delimiter = ',', value_parser = parse_code)]
    skip: Vec<String>,
    /// List the checks; needs no cluster
    #[arg(long, conflicts_with = "skip")]
    list: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// Parses the code of a check.
pub(crate) fn parse_code(code: &str) -> Result<String, String> {
    match checks().any(|check| check.code == code) {
        true => Ok(code.to_owned()),
        false => Err("no check has this code; `highwater doctor --list` shows them".to_owned()),
    }
}

/// Runs the command.
pub(crate) async fn run(args: &DoctorArgs) -> Outcome {
    if args.list {
        list(args.output.json())?;
        return Ok(Exit::Ok);
    }
    let session = Session::open(&args.connect, &args.output).await?;
    let mut snapshot = snapshot(&session, Scope::EVERYTHING, args.connect.timeout).await;
    if matches!(snapshot.topics, Err(Gap::TimedOut(_))) && snapshot.loads.is_empty() {
        snapshot = refused_snapshot(args).await.unwrap_or(snapshot);
    }
    let mut report = Report::without(&snapshot, &args.skip);
    if snapshot.topics.is_ok()
        && let Some(gap) = hidden_topics(&session, args.connect.timeout).await
    {
        // The findings about the visible topics stand, but no check of topics has passed.
        snapshot.topics = Err(gap);
        let blind = Report::without(&snapshot, &args.skip);
        (report.passed, report.unchecked) = (blind.passed, blind.unchecked);
        if report.verdict.state < State::Unknown {
            report.verdict = blind.verdict;
        }
    }
    add_address(&mut report.findings, &args.connect);
    session.reply(&report, &to_text(&report))?;
    Ok(if report.needs_attention() {
        Exit::Findings
    } else if report.unchecked.is_empty() {
        Exit::Ok
    } else {
        Exit::Insufficient
    })
}

/// The gap of a snapshot if access rules may hide topics from it, and with them their faults.
pub(crate) async fn hidden_topics(session: &Session, timeout: Duration) -> Option<Gap> {
    let admin = session.admin();
    let requested = hidden::may_miss_topics(&admin);
    let response = tokio::time::timeout(part_of(timeout, DEADLINE), requested).await;
    matches!(response, Ok(Ok(true))).then(|| Gap::Refused(hidden::TOPICS_HIDDEN.to_owned()))
}

/// A snapshot whose gaps say why the brokers refuse, if they do. A broker that is starting names what it waits for, but the
/// client repeats its request, and reports the error only at its own time limit. That is usually later than [`DEADLINE`].
async fn refused_snapshot(args: &DoctorArgs) -> Option<ClusterSnapshot> {
    let mut connect = args.connect.clone();
    connect.timeout = part_of(connect.timeout, REASON_TIMEOUT);
    let session = Session::open(&connect, &args.output).await.ok()?;
    let snapshot = snapshot(&session, Scope::EVERYTHING, args.connect.timeout).await;
    matches!(snapshot.topics, Err(Gap::Failed(_))).then_some(snapshot)
}

/// Makes the commands of findings go to the same cluster, as the same user.
pub(crate) fn add_address(findings: &mut [Finding], connect: &ConnectArgs) {
    let mut options = Vec::new();
    if let Some(brokers) = connect.named_brokers() {
        options.extend(["-b".to_owned(), brokers]);
    }
    let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    options.extend(credentials(words));
    for finding in findings {
        let fixes = finding.fixes.iter_mut().map(|fix| &mut fix.command);
        for command in finding.command.iter_mut().chain(fixes) {
            *command = with_options(command, &options);
        }
    }
}

/// The options of a command line that choose a configuration or a user; secrets are only named by their files. The parsed
/// arguments would also have the values of the environment, which the next command gets anyway.
fn credentials(mut words: impl Iterator<Item = String>) -> Vec<String> {
    let all = ConnectArgs::augment_args(Command::new("connect"));
    let names = all.get_arguments().filter_map(Arg::get_long);
    let names = names.filter(|name| !["bootstrap", "timeout"].contains(name));
    let flags: Vec<String> = names.map(|name| format!("--{name}")).collect();
    let mut options = Vec::new();
    while let Some(word) = words.next() {
        if flags.contains(&word) {
            options.push(word);
            options.extend(words.next());
        } else if let Some((flag, _)) = word.split_once('=')
            && flags.iter().any(|known| known == flag)
        {
            options.push(word);
        }
    }
    options
}

/// Takes one snapshot, with a longer timeout than a page that refreshes itself.
pub(crate) async fn snapshot(
    session: &Session,
    mut scope: Scope,
    timeout: Duration,
) -> ClusterSnapshot {
    scope.deadline = part_of(timeout, DEADLINE);
    SnapshotTaker::new(session.admin()).snapshot(&scope).await
}

fn list(json: bool) -> Result<(), Failure> {
    if json {
        let all = checks().map(|check| {
            json!({
                "code": check.code,
                "severity": check.severity,
                "title": check.title,
                "meaning": check.meaning,
                "remedy": check.remedy,
                "command": check.command,
                "doctor": check.is_run_by_doctor(),
                "alert": check.alert.map(|alert| alert.expression),
            })
        });
        return output::print_json(&all.collect::<Vec<_>>());
    }
    let mut rows = Rows::new(&["CODE", "SEVERITY", "FOUND BY", "CONDITION"].map(Column::Text));
    for check in checks() {
        let by = match (check.is_run_by_doctor(), check.alert.is_some()) {
            (true, true) => "doctor, alert",
            (true, false) => "doctor",
            (false, _) => "alert",
        };
        rows.push([check.code, check.severity.name(), by, check.title].map(str::to_owned));
    }
    output::print(rows)
}

fn to_text(report: &Report) -> String {
    let verdict = &report.verdict;
    let headline = format!("{}: {}", verdict.state.name(), verdict.sentence);
    let mut text = wrap("", &headline);
    for finding in &report.findings {
        let _ = write!(text, "\n{}", describe(finding));
    }
    let mut unchecked: Vec<_> = report.unchecked.iter().collect();
    unchecked.sort_by_key(|one| &one.reason);
    for same in unchecked.chunk_by(|a, b| a.reason == b.reason) {
        let codes: Vec<&str> = same.iter().map(|one| one.code).collect();
        text.push('\n');
        text += &wrap("", &format!("not checked: {}", same[0].reason));
        text += &wrap("  ", &codes.join(" "));
    }
    let passed = count(report.passed.len() as u64, "check");
    let _ = writeln!(text, "\n{passed} found nothing");
    text + &wrap("  ", &report.passed.join(" "))
}

/// A finding in a few lines.
pub(crate) fn describe(finding: &Finding) -> String {
    let (severity, check) = (finding.severity.name(), finding.check);
    let mut text = format!("{severity} {}: {}", check.code, check.title);
    if let Some(since) = finding.since {
        let _ = write!(text, ", for {}", short_duration(since));
    }
    text.push('\n');
    text += &wrap("  ", &finding.evidence);
    text += &wrap("  ", &finding.remedy);
    if let Some(command) = finding.first_command() {
        let _ = writeln!(text, "  $ {}", printable(command));
    }
    for same in finding.fixes.chunk_by(|a, b| a.purpose == b.purpose) {
        text += &wrap("  ", &format!("{}:", same[0].purpose));
        for fix in same {
            let _ = writeln!(text, "  $ {}", printable(&fix.command));
        }
    }
    if let Some(left_out) = finding.fixes_left_out() {
        text += &wrap("  ", &left_out);
    }
    if let Some(see) = check.see {
        let _ = writeln!(text, "  see docs/{see}");
    }
    text
}

fn wrap(indent: &str, text: &str) -> String {
    output::wrap(indent, text, WIDTH)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn every_command_that_doctor_recommends_parses() {
        for command in checks().filter_map(|check| check.command) {
            let command = with_options(command, &["-b", "h:1", "--user", "ann"]);
            let parsed = crate::args::Cli::try_parse_from(command.split(' '));
            assert!(parsed.is_ok(), "{command}");
        }
    }

    #[test]
    fn only_credential_options_are_copied_into_recommended_commands() {
        let line = "highwater doctor -b h:1 --user ann --timeout 2s --tls-trust=ca.pem --skip a --client-config c.toml";
        let options = credentials(line.split(' ').map(str::to_owned));
        let expected = "--user ann --tls-trust=ca.pem --client-config c.toml";
        assert_eq!(options.join(" "), expected);
    }

    #[test]
    fn wrap_breaks_long_lines_and_replaces_control_characters() {
        let text = wrap("  ", &format!("\x1b[2J {}", "word ".repeat(30)));
        assert!(text.starts_with("  \u{fffd}[2J word"), "{text}");
        assert_eq!(text.lines().count(), 2);
        assert!(text.lines().all(|line| line.len() <= WIDTH));
    }
}
