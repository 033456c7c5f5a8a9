//! Examples in the help of every command, although each is written only once.

use clap::{Command, CommandFactory as _};

use crate::args::Cli;

const HEADING: &str = "Examples:";

/// The command line, as `--help` and the manual pages show it.
pub(crate) fn command() -> Command {
    complete(Cli::command(), &[])
}

/// A command without examples gets the first one of each subcommand, and those of its parent that
/// name it.
fn complete(command: Command, of_parent: &[&str]) -> Command {
    let text = notes(&command);
    let own: Vec<&str> = examples(&text).collect();
    let command = command.mut_subcommands(|sub| complete(sub, &own));
    if !own.is_empty() {
        return command;
    }
    let mut lines = vec![HEADING.to_owned()];
    for sub in command.get_subcommands() {
        let text = notes(sub);
        let first = examples(&text).find(|line| names(line, sub));
        lines.extend(first.map(str::to_owned));
    }
    let inherited = of_parent.iter().filter(|line| names(line, &command));
    lines.extend(inherited.map(|line| (*line).to_owned()));
    if lines.len() == 1 {
        return command;
    }
    let gap = if text.is_empty() { "" } else { "\n\n" };
    command.after_help(format!("{text}{gap}{}", lines.join("\n")))
}

/// The text after the options. `ansi` only copies it, whereas `Display` would scan it for styles.
fn notes(command: &Command) -> String {
    let text = command.get_after_help();
    text.map(|text| text.ansi().to_string()).unwrap_or_default()
}

fn examples(notes: &str) -> impl Iterator<Item = &str> {
    let lines = notes.lines().skip_while(|line| *line != HEADING).skip(1);
    lines.take_while(|line| !line.is_empty())
}

fn names(example: &str, command: &Command) -> bool {
    let mut words = example.split(' ').take_while(|word| *word != "#");
    words.any(|word| word == command.get_name())
}

#[cfg(test)]
mod tests {
    use std::iter::successors;

    use clap::error::ErrorKind;

    use super::*;

    /// The arguments of each `highwater` in a shell line that uses only single quotes.
    fn invocations(line: &str) -> Vec<Vec<String>> {
        let code = line.split(" # ").next().unwrap();
        let code = code.replace(['(', ')', ';'], " ; ");
        let mut words = Vec::new();
        for (index, part) in code.split('\'').enumerate() {
            if index % 2 == 1 {
                words.push(part.to_owned());
            } else {
                words.extend(part.split_whitespace().map(str::to_owned));
            }
        }
        words
            .split(|word| ["|", "&&", ";"].contains(&word.as_str()) || word.contains(['<', '>']))
            .filter_map(|words| {
                let program = words.iter().position(|word| !word.contains('='))?;
                (words[program] == "highwater").then(|| words[program..].to_vec())
            })
            .collect()
    }

    /// Adds what is wrong with the examples of `command` and of the commands below it.
    fn check(root: &mut Command, command: &Command, path: &[&str], faults: &mut Vec<String>) {
        let text = notes(command);
        // Without a terminal, clap wraps at this width. A wrapped command cannot be pasted.
        let long = examples(&text).filter(|line| line.chars().count() > 100);
        faults.extend(long.map(|line| format!("longer than 100 columns:{line}")));
        let mut shown = false;
        for words in examples(&text.replace("\\\n", "")).flat_map(invocations) {
            match root.try_get_matches_from_mut(&words) {
                Ok(matches) => {
                    let below = successors(matches.subcommand(), |(_, sub)| sub.subcommand());
                    let parsed: Vec<&str> = below.map(|(name, _)| name).collect();
                    shown |= parsed.starts_with(path);
                }
                Err(error) => faults.push(format!("{}: {error}", words.join(" "))),
            }
        }
        if !shown {
            faults.push(format!("no example of highwater {}", path.join(" ")));
        }
        for sub in command.get_subcommands().filter(|sub| !sub.is_hide_set()) {
            check(root, sub, &[path, &[sub.get_name()]].concat(), faults);
        }
    }

    /// The suite `cli` runs the blocks of these pages. A sentence may name a command without all that it requires.
    #[test]
    fn the_commands_in_the_prose_on_tiered_storage_mirrors_and_backups_parse() {
        let incomplete = [
            ErrorKind::MissingRequiredArgument,
            ErrorKind::MissingSubcommand,
            ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand,
        ];
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operating");
        let mut root = Cli::command();
        for page in ["TIERED-STORAGE.md", "MIRROR.md", "BACKUP.md"] {
            let text = std::fs::read_to_string(format!("{folder}/{page}")).unwrap();
            let text = text.replace("@TIME", "@2026-01-31T12:00Z");
            let prose: String = text.split("```").step_by(2).collect();
            let spans = prose.split('`').skip(1).step_by(2);
            let commands: Vec<Vec<String>> = spans.flat_map(invocations).collect();
            assert!(!commands.is_empty(), "no command was found in {page}");
            for words in commands {
                if let Err(error) = root.try_get_matches_from_mut(&words) {
                    let line = words.join(" ");
                    assert!(
                        incomplete.contains(&error.kind()),
                        "{page}: {line}: {error}"
                    );
                }
            }
        }
    }

    #[test]
    fn every_command_has_an_example_and_every_example_parses() {
        let mut faults = Vec::new();
        check(&mut Cli::command(), &command(), &[], &mut faults);
        assert!(faults.is_empty(), "{}", faults.join("\n"));
    }
}
