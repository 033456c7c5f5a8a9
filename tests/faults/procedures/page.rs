//! The commands of the pages.

use highwater_tests::{PROCEDURE_PAGES, read};

/// Programs of the pages that these tests do not run, with the reason.
pub(super) const NOT_RUN: [(&str, &str); 1] = [(
    "kafka-reassign-partitions.sh",
    "it needs Java and a release of Kafka; the throttle is set through the client instead",
)];

/// The kind of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Open,
    Closed,
}

/// Each heading of all pages, with the text up to the next one.
pub(super) fn sections() -> Vec<(String, String)> {
    let pages = PROCEDURE_PAGES.map(read);
    // The title of a page has one `#`, like a comment in a code block.
    let sections = pages.iter().flat_map(|page| page.split("\n##"));
    let sections = sections.map(|section| {
        let (heading, text) = section.split_once('\n').unwrap();
        (heading.trim_matches(['#', ' ']).to_owned(), text.to_owned())
    });
    sections.collect()
}

/// The lines of the code blocks, without comments and [`NOT_RUN`], each with the only mode that it is for.
pub(super) fn commands(text: &str) -> Vec<(String, Option<Mode>)> {
    let blocks = text.split("```").skip(1).step_by(2);
    // The first line is the rest of the fence.
    let lines = blocks.flat_map(|block| block.lines().skip(1));
    let mut commands = Vec::new();
    for line in lines {
        let (command, comment) = line.split_once(" # ").unwrap_or((line, ""));
        let command = command.trim();
        let is_excused = NOT_RUN.iter().any(|(name, _)| command.starts_with(name));
        if command.is_empty() || is_excused {
            continue;
        }
        let only = if command.contains("pki") || command.starts_with("highwater security ") {
            Some(Mode::Closed)
        } else {
            command.contains("--listen").then_some(Mode::Open)
        };
        match comment {
            "open" => assert_eq!(only, Some(Mode::Open), "{line}"),
            "secured" => assert_eq!(only, Some(Mode::Closed), "{line}"),
            _ => {}
        }
        commands.push((command.to_owned(), only));
    }
    commands
}

/// The commands of a section that have not been run yet.
#[derive(Debug)]
pub(super) struct Script {
    text: String,
    left: Vec<String>,
}

impl Script {
    pub(super) fn of(heading: &str, mode: Mode) -> Self {
        let found = sections().into_iter().find(|(name, _)| name == heading);
        let (_, text) = found.unwrap_or_else(|| panic!("no page has a section {heading:?}"));
        let mut commands = commands(&text);
        commands.retain(|(_, only)| only.is_none_or(|only| only == mode));
        let left = commands.into_iter().map(|(command, _)| command).collect();
        Self { text, left }
    }

    /// Fills in a placeholder, which must occur.
    #[track_caller]
    pub(super) fn fill(&mut self, placeholder: &str, value: &str) {
        let occurs = self.left.iter().any(|line| line.contains(placeholder));
        assert!(occurs, "no {placeholder:?} in {:?}", self.left);
        for line in &mut self.left {
            *line = line.replace(placeholder, value);
        }
    }

    /// Takes the commands up to and including the first one that contains `part`.
    #[track_caller]
    pub(super) fn through(&mut self, part: &str) -> Vec<String> {
        let last = self.place_of(part);
        self.left.drain(..=last).collect()
    }

    /// Takes the first command that contains `part`.
    #[track_caller]
    pub(super) fn take(&mut self, part: &str) -> String {
        let place = self.place_of(part);
        self.left.remove(place)
    }

    /// Takes all commands.
    pub(super) fn rest(&mut self) -> Vec<String> {
        std::mem::take(&mut self.left)
    }

    /// The first quotation in the prose of the section that begins with `start`.
    #[track_caller]
    pub(super) fn quoted(&self, start: &str) -> String {
        let prose: String = self.text.split("```").step_by(2).collect();
        let mut quotations = prose.split('`').skip(1).step_by(2);
        let found = quotations.find(|quotation| quotation.starts_with(start));
        let found = found.unwrap_or_else(|| panic!("the section does not mention `{start}`"));
        found.replace('\n', " ")
    }

    #[track_caller]
    fn place_of(&self, part: &str) -> usize {
        let place = self.left.iter().position(|line| line.contains(part));
        place.unwrap_or_else(|| panic!("no {part:?} in {:?}", self.left))
    }
}
