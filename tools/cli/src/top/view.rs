//! A frame as lines of text that fit a screen. No I/O.

use std::iter::{once, repeat};
use std::time::Duration;

use highwater_client::moment::format_timestamp;
use highwater_diagnosis::{Severity, State};

use super::frame::{BrokerRow, Frame, Order, Rates, TopicRow};
use crate::balance;
use crate::output::Column::{Number, Text};
use crate::output::{Rows, Table, bytes, or_dash, printable, short_duration, wrap};

/// Narrower screens have fewer columns for brokers.
const WIDE: usize = 105;

/// Longer names are shortened, so that the figures stay on the screen.
const NAME_CHARS_MAX: usize = 30;

/// The appearance of a line. Its words say the same, for terminals without colours.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    Plain,
    Heading,
    Good,
    Warning,
    Bad,
    Keys,
}

/// One line of the screen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) style: Style,
    /// Without control characters: clients choose the names of groups.
    pub(super) text: String,
}

impl Line {
    fn new(style: Style, text: impl AsRef<str>) -> Self {
        let text = printable(text.as_ref());
        Self { style, text }
    }

    fn blank() -> Self {
        Self::new(Style::Plain, "")
    }
}

/// What fills the screen below the state of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Page {
    Overview,
    Topics,
    Groups,
    Findings,
}

/// The choices of the user.
#[derive(Debug, Clone, Copy)]
pub(super) struct View {
    pub(super) page: Page,
    pub(super) order: Order,
}

/// A heading and rows, of which only the first may fit.
struct Section {
    rows: usize,
    /// Makes the heading and so many rows. Thousands of topics are not formatted only to be cut off.
    lines: fn(&Frame, usize, usize) -> Vec<Line>,
}

impl View {
    pub(super) fn overview(order: Order) -> Self {
        let page = Page::Overview;
        Self { page, order }
    }

    pub(super) fn press(&mut self, key: u8) {
        match (key, self.page, self.order) {
            (b'o', ..) | (b'\t', Page::Findings, _) => self.page = Page::Overview,
            (b't', ..) | (b'\t', Page::Overview, _) => self.page = Page::Topics,
            (b'g', ..) | (b'\t', Page::Topics, _) => self.page = Page::Groups,
            (b'f', ..) | (b'\t', Page::Groups, _) => self.page = Page::Findings,
            (b's', _, Order::Rate) => self.order = Order::Size,
            (b's', _, Order::Size) => self.order = Order::Name,
            (b's', _, Order::Name) => self.order = Order::Rate,
            _ => {}
        }
    }

    /// Exactly `height` lines of at most `width` characters.
    pub(super) fn screen(self, frame: &Frame, (width, height): (usize, usize)) -> Vec<Line> {
        let mut lines = head(frame);
        if self.page == Page::Overview {
            lines.extend(graphs(frame, width));
        }
        if self.page == Page::Findings {
            lines.extend(remedies(frame, width));
        }
        let sections = sections(frame, self.page);
        // Each section has a blank line and a heading; the last line has the keys.
        let capacity = height.saturating_sub(lines.len() + 2 * sections.len() + 1);
        let wanted: Vec<_> = sections.iter().map(|section| section.rows).collect();
        for (section, rows) in sections.iter().zip(shares(&wanted, capacity)) {
            lines.extend(section.show(frame, width, rows));
        }
        lines.resize(height.saturating_sub(1), Line::blank());
        let order = match self.order {
            Order::Rate => "rate",
            Order::Size => "size",
            Order::Name => "name",
        };
        let keys =
            format!(" q quit   o overview   t topics   g groups   f findings   s sort: {order}");
        lines.push(Line::new(Style::Keys, format!("{keys:width$}")));
        for line in &mut lines {
            line.text = shortened(&line.text, width);
        }
        lines
    }
}

/// The overview for a pipe or a file, with at most so many rows in each table. Lines are not cut.
pub(super) fn printed(frame: &Frame, width: usize, rows: usize) -> String {
    let mut lines = head(frame);
    lines.extend(graphs(frame, width));
    for section in sections(frame, Page::Overview) {
        lines.extend(section.show(frame, width, rows));
    }
    let lines = lines.iter().map(|line| line.text.trim_end());
    lines.flat_map(|line| [line, "\n"]).collect()
}

fn sections(frame: &Frame, page: Page) -> Vec<Section> {
    let section = |rows, lines| Section { rows, lines };
    let moving = frame.moves.as_ref().map_or(0, |status| status.moves.len());
    let topics = section(frame.topics.len(), topics as fn(&Frame, _, _) -> _);
    let groups = section(frame.groups.len(), groups);
    match page {
        Page::Overview => {
            let findings = section(frame.findings.len() + frame.missing.len(), findings);
            let brokers = section(frame.brokers.len(), brokers);
            let all = [findings, brokers, section(moving, moves), topics, groups];
            all.into_iter().filter(|one| one.rows > 0).collect()
        }
        Page::Topics => vec![topics],
        Page::Groups => vec![groups],
        Page::Findings => Vec::new(),
    }
}

impl Section {
    fn show(&self, frame: &Frame, width: usize, rows: usize) -> Vec<Line> {
        let mut lines = vec![Line::blank()];
        lines.extend((self.lines)(frame, width, rows));
        if rows < self.rows {
            lines[1]
                .text
                .push_str(&format!("  ({rows} of {})", self.rows));
        }
        lines
    }
}

/// Divides rows among sections in turn, so that a long section does not displace a short one.
fn shares(wanted: &[usize], mut capacity: usize) -> Vec<usize> {
    let mut shares = vec![0; wanted.len()];
    while capacity > 0 && shares != wanted {
        for (share, wanted) in shares.iter_mut().zip(wanted) {
            if capacity > 0 && *share < *wanted {
                (*share, capacity) = (*share + 1, capacity - 1);
            }
        }
    }
    shares
}

fn head(frame: &Frame) -> Vec<Line> {
    let cluster = frame.cluster_id.map(|id| format!("  cluster {id}"));
    let time = format_timestamp(frame.at);
    let time = time.get(11..19).unwrap_or(&time);
    let style = match frame.state {
        State::Healthy => Style::Good,
        State::Degraded => Style::Warning,
        State::Impaired | State::Unknown => Style::Bad,
    };
    let title = format!("Highwater  {time} UTC{}", cluster.unwrap_or_default());
    let state = format!("{}: {}", frame.state.name(), frame.summary);
    vec![Line::new(Style::Heading, title), Line::new(style, state)]
}

fn graphs(frame: &Frame, width: usize) -> Vec<Line> {
    type Graph = (&'static str, fn(&Rates) -> u64, fn(u64) -> String);
    let per_second: fn(u64) -> String = |rate| format!("{rate}/s");
    let graphs: [Graph; 4] = [
        ("written", |at| at.produced_bytes_per_second, byte_rate),
        ("records", |at| at.produced_records_per_second, per_second),
        ("read", |at| at.fetched_bytes_per_second, byte_rate),
        ("produce p99", |at| at.produce_p99_us, micros),
    ];
    // Beside the name, the value and the peak. The last bar is the current value.
    let steps = width.saturating_sub(47);
    let history = &frame.history[frame.history.len().saturating_sub(steps)..];
    let lines = graphs.into_iter().map(|(name, read, show)| {
        let values: Vec<u64> = history.iter().chain([&frame.rates]).map(read).collect();
        let peak = values.iter().copied().max().filter(|peak| *peak > 0);
        let peak = peak.map(|peak| format!("  peak {}", show(peak)));
        let (now, bars) = (show(read(&frame.rates)), sparkline(&values));
        let text = format!("{name:11} {now:>12}  {bars}{}", peak.unwrap_or_default());
        Line::new(Style::Plain, text)
    });
    [Line::blank()].into_iter().chain(lines).collect()
}

/// The lowest bar is for zero only, so that little differs from nothing.
fn sparkline(values: &[u64]) -> String {
    const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let peak = values.iter().copied().max().unwrap_or(0).max(1);
    let bar = |value: &u64| BARS[(u128::from(*value) * 7).div_ceil(peak.into()) as usize];
    values.iter().map(bar).collect()
}

fn styled(table: &dyn std::fmt::Display) -> Vec<Line> {
    let styles = once(Style::Heading).chain(repeat(Style::Plain));
    let text = table.to_string();
    let lines = styles.zip(text.lines());
    lines.map(|(style, line)| Line::new(style, line)).collect()
}

fn brokers(frame: &Frame, width: usize, rows: usize) -> Vec<Line> {
    let columns = [
        Text("BROKER"),
        Text("STATE"),
        Number("LEADS"),
        Number("WRITTEN"),
        Number("READ"),
        Number("P99"),
        Number("CPU"),
        Number("DISK FREE"),
        Number("SYNC P99"),
        Number("CONNS"),
        Number("REPLICAS"),
        Text("RACK"),
    ];
    let columns = &columns[..if width < WIDE { 8 } else { columns.len() }];
    // Brokers in trouble come first when not all fit.
    let mut shown: Vec<_> = frame.brokers.iter().collect();
    shown.sort_by_key(|broker| broker.state == "online");
    shown.truncate(rows);
    shown.sort_by_key(|broker| broker.node_id);
    let mut table = Rows::new(columns);
    for broker in &shown {
        table.push(broker_cells(broker).into_iter().take(columns.len()));
    }
    let mut lines = styled(&table);
    for (line, broker) in lines.iter_mut().skip(1).zip(shown) {
        line.style = match broker.state {
            "online" => Style::Plain,
            "draining" | "stopping" => Style::Warning,
            _ => Style::Bad,
        };
    }
    lines
}

fn broker_cells(broker: &BrokerRow) -> Vec<String> {
    let role = if broker.is_controller { " ctrl" } else { "" };
    let mut cells = vec![
        format!("{}{role}", broker.node_id),
        broker.state.to_owned(),
        broker.leaders.to_string(),
    ];
    match &broker.current {
        Some(now) => cells.extend([
            byte_rate(now.per_second(now.produced_bytes).ceil() as u64),
            byte_rate(now.per_second(now.fetched_bytes).ceil() as u64),
            micros(now.produce.p99_us),
            format!("{:.0}%", now.per_second(now.cpu_ms) / 10.0),
            bytes(now.disk_free_bytes),
            micros(now.sync.p99_us),
            now.connections.to_string(),
        ]),
        None => cells.extend(["-"; 7].map(str::to_owned)),
    }
    cells.push(broker.replicas.to_string());
    cells.push(broker.rack.as_deref().unwrap_or("-").to_owned());
    cells
}

fn topics(frame: &Frame, width: usize, rows: usize) -> Vec<Line> {
    let sum = |topic: &TopicRow, text: String| match topic.partitions_led {
        0 => "-".to_owned(),
        led => at_least(led < topic.partitions, text),
    };
    let table = Table::of(&frame.topics[..rows.min(frame.topics.len())])
        .text("TOPIC", |topic| name(&topic.name, width))
        .number("WRITTEN", |one| byte_rate(one.produced_bytes_per_second))
        .number("RECORDS/s", |one| {
            one.produced_records_per_second.to_string()
        })
        .number("SIZE", |topic| sum(topic, bytes(topic.size_bytes)))
        .number("OFFSETS", |topic| sum(topic, topic.records.to_string()));
    styled(&table)
}

fn groups(frame: &Frame, width: usize, rows: usize) -> Vec<Line> {
    let table = Table::of(&frame.groups[..rows.min(frame.groups.len())])
        .text("GROUP", |group| name(&group.name, width))
        .text("STATE", |group| group.state.clone())
        .number("MEMBERS", |group| group.members.to_string())
        .number("LAG", |group| {
            let lag = |records: u64| at_least(!group.is_lag_complete, records.to_string());
            or_dash(group.lag_records.map(lag))
        })
        .number("BEHIND", |group| {
            or_dash(group.lag_ms.map(Duration::from_millis).map(short_duration))
        })
        .text("TOPICS", |group| name(&group.topics.join(","), width));
    styled(&table)
}

fn moves(frame: &Frame, _: usize, rows: usize) -> Vec<Line> {
    let moves = frame.moves.as_ref().map_or(&[][..], |status| &status.moves);
    styled(&balance::table(&moves[..rows.min(moves.len())]))
}

fn style_of(severity: Severity) -> Style {
    match severity {
        Severity::Critical => Style::Bad,
        Severity::Warning => Style::Warning,
        Severity::Note => Style::Plain,
    }
}

fn findings(frame: &Frame, _: usize, rows: usize) -> Vec<Line> {
    let found = frame.findings.iter().map(|finding| {
        let text = format!("{:8}  {}", finding.severity.name(), finding.evidence);
        Line::new(style_of(finding.severity), text)
    });
    let missing = frame.missing.iter();
    let missing = missing.map(|gap| Line::new(Style::Warning, format!("no data   {gap}")));
    let heading = Line::new(Style::Heading, "FINDINGS");
    let shown = found.chain(missing).take(rows);
    once(heading).chain(shown).collect()
}

/// The findings in full, with their remedies.
fn remedies(frame: &Frame, width: usize) -> Vec<Line> {
    let mut lines = Vec::new();
    for finding in &frame.findings {
        let heading = format!("{}  {}", finding.severity.name(), finding.check.code);
        let style = style_of(finding.severity);
        lines.extend([Line::blank(), Line::new(style, heading)]);
        let texts = [&finding.evidence, &finding.remedy].into_iter();
        for text in texts.chain(&finding.command) {
            lines.extend(wrapped(text, width));
        }
    }
    for gap in &frame.missing {
        lines.extend([Line::blank(), Line::new(Style::Warning, "no data")]);
        lines.extend(wrapped(gap, width));
    }
    if lines.is_empty() {
        lines.extend([Line::blank(), Line::new(Style::Plain, "No findings.")]);
    }
    lines
}

fn wrapped(text: &str, width: usize) -> Vec<Line> {
    let text = wrap("  ", text, width);
    text.lines()
        .map(|line| Line::new(Style::Plain, line))
        .collect()
}

fn name(name: &str, width: usize) -> String {
    shortened(name, NAME_CHARS_MAX + width.saturating_sub(80))
}

fn shortened(text: &str, chars_max: usize) -> String {
    if text.chars().count() <= chars_max {
        return text.to_owned();
    }
    let kept = text.chars().take(chars_max.saturating_sub(1));
    kept.chain(['…']).collect()
}

fn at_least(is_partial: bool, sum: String) -> String {
    if is_partial { format!("≥{sum}") } else { sum }
}

fn byte_rate(bytes_per_second: u64) -> String {
    format!("{}/s", bytes(bytes_per_second))
}

/// A latency; 0 means that there was no operation.
fn micros(micros: u64) -> String {
    match micros {
        0 => "-".to_owned(),
        1..100_000 => format!("{:.1}ms", (micros as f64 / 1e3).max(0.1)),
        100_000..1_000_000 => format!("{}ms", micros / 1000),
        _ => format!("{:.1}s", micros as f64 / 1e6),
    }
}

#[cfg(test)]
mod tests {
    use highwater_client::{ClusterRates, NodeId, Timestamp};

    use super::super::frame::GroupRow;
    use super::*;

    fn crowded() -> Frame {
        let brokers = (1..=30).map(|node| BrokerRow {
            node_id: NodeId::new(node),
            state: if node == 29 { "fenced" } else { "online" },
            is_controller: node == 1,
            rack: None,
            leaders: 0,
            replicas: 0,
            current: None,
        });
        let topics = (0..5000).map(|number| TopicRow {
            name: format!("topic-{number}"),
            partitions: 2,
            partitions_led: 1,
            records: 0,
            size_bytes: 5000 - number,
            produced_bytes_per_second: number,
            produced_records_per_second: 0,
        });
        let group = GroupRow {
            name: "\x1b[2J\u{9b}\n".repeat(40),
            state: "empty".to_owned(),
            members: 0,
            topics: Vec::new(),
            lag_records: Some(u64::MAX),
            lag_ms: Some(61_000),
            is_lag_complete: false,
        };
        Frame {
            at: Timestamp::from_millis(0),
            cluster_id: None,
            state: State::Degraded,
            summary: "A broker is down.".to_owned(),
            rates: ClusterRates::default().into(),
            history: vec![ClusterRates::default().into(); 360],
            brokers: brokers.collect(),
            topics: topics.collect(),
            groups: vec![group],
            moves: None,
            findings: Vec::new(),
            missing: vec!["broker 29: \x07 no response".to_owned()],
        }
    }

    #[test]
    fn every_page_fits_every_screen_size_and_has_no_control_characters() {
        let frame = crowded();
        let mut view = View::overview(Order::Rate);
        for _ in 0..4 {
            for size in [(1, 1), (10, 5), (80, 24), (200, 60)] {
                let lines = view.screen(&frame, size);
                assert_eq!(lines.len(), size.1);
                for Line { text, .. } in lines {
                    assert!(text.chars().count() <= size.0, "{text}");
                    assert!(!text.contains(char::is_control), "{text:?}");
                }
            }
            view.press(b'\t');
        }
        assert_eq!(view.page, Page::Overview);
    }

    #[test]
    fn a_small_screen_shows_the_most_important_rows_of_each_table() {
        let mut frame = crowded();
        let mut view = View::overview(Order::Rate);
        for first in ["topic-4999 ", "topic-0 "] {
            frame.sort(view.order);
            let lines = view.screen(&frame, (80, 24)).into_iter();
            let text: String = lines.map(|line| line.text + "\n").collect();
            let parts = ["fenced", "(3 of 5000)", "1m1s", "no data", "≥0", "≥18"];
            for part in once(first).chain(parts) {
                assert!(text.contains(part), "no {part} in\n{text}");
            }
            view.press(b's');
        }
    }

    #[test]
    fn past_throughput_in_the_graphs_does_not_drop_when_a_broker_stops_responding() {
        let step = |second: i64, rate| Rates {
            end: Timestamp::from_millis(second * 1000),
            produced_bytes_per_second: rate,
            ..ClusterRates::default().into()
        };
        let (mut earlier, mut frame) = (crowded(), crowded());
        earlier.history = vec![step(10, 30), step(20, 30), step(30, 10)];
        frame.history = vec![step(20, 20), step(30, 20), step(40, 20)];
        frame.keep_history(&earlier);
        let rates = frame.history.iter().map(|at| at.produced_bytes_per_second);
        assert_eq!(Vec::from_iter(rates), [30, 20, 20]);
    }

    #[test]
    fn a_sparkline_distinguishes_small_values_from_zero() {
        assert_eq!(sparkline(&[0, 1, 500, 1000]), "▁▂▅█");
        assert_eq!(sparkline(&[0, 0]), "▁▁");
        assert_eq!(sparkline(&[u64::MAX]), "█");
    }
}
