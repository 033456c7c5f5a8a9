//! The commands with their flags, according to `-h`.

use std::collections::BTreeSet;

use super::surface::{Surface, parts};
use super::workdir::Workdir;

pub(crate) fn observe(earlier: &Surface) -> Surface {
    let work = Workdir::new();
    let mut waiting: Vec<String> = parts(earlier, "command")
        .map(|(name, _)| name.to_owned())
        .collect();
    let (mut surface, mut seen) = (Surface::new(), BTreeSet::new());
    while let Some(command) = waiting.pop() {
        if !seen.insert(command.clone()) {
            continue;
        }
        let words = command.strip_prefix("highwater").unwrap();
        let help = work.run(&format!("{words} -h"), "");
        if help.status != 0 {
            continue;
        }
        waiting.extend(subcommands(&help.stdout).map(|name| format!("{command} {name}")));
        let part = format!("command {command}");
        let mut facts = flags(&help.stdout);
        let before = earlier.get(&part).into_iter().flatten();
        let mut hidden = before.cloned().collect::<Vec<_>>();
        hidden.retain(|fact| !facts.contains(fact.split(' ').next().unwrap()));
        // A flag that the help does not show counts with all its facts, if the parser knows it.
        hidden.retain(|fact| {
            let flag = fact.split(' ').next().unwrap();
            let ended = work.run(&format!("{words} {flag} --help --help"), "");
            !ended.stderr.contains("unexpected argument")
        });
        facts.extend(hidden);
        surface.insert(part, facts);
    }
    surface
}

fn subcommands(help: &str) -> impl Iterator<Item = &str> {
    let lines = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    lines
        .take_while(|line| !line.is_empty())
        .filter(|line| !line.starts_with("   "))
        .filter_map(|line| line.split_whitespace().next())
        .filter(|name| *name != "help")
}

/// Each flag alone, and with its short form, its variable and each of its possible values.
fn flags(help: &str) -> BTreeSet<String> {
    // An entry goes on in lines that are indented further than any flag.
    let joined = help.replace("\n       ", " ");
    let mut facts = BTreeSet::new();
    for line in joined.lines().filter(|line| line.starts_with("  ")) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let (short, flag) = match words[..] {
            [flag, ..] if flag.starts_with("--") => (None, flag),
            [short, flag, ..] if short.starts_with('-') && flag.starts_with("--") => {
                (short.strip_suffix(','), flag)
            }
            _ => continue,
        };
        let flag = flag.split(['[', '=', '.']).next().unwrap();
        let about = words.join(" ");
        let between = |start: &str, end: char| {
            let (_, rest) = about.split_once(start)?;
            rest.split(end).next()
        };
        let values = between("[possible values: ", ']').into_iter();
        let values = values.flat_map(|values| values.split(", "));
        facts.insert(flag.to_owned());
        facts.extend(short.map(|short| format!("{flag} {short}")));
        facts.extend(between("[env: ", '=').map(|name| format!("{flag} ${name}")));
        facts.extend(values.map(|value| format!("{flag} ={value}")));
    }
    facts
}
