//! The specification's schema resolution. It does not recurse, because chains of named types have no limit of depth.

use std::collections::HashSet;

use super::{Avro, Kind, Node, split};
use crate::Findings;

const KEEP: &str = "keep it in both schemas";
const NO_DEFAULT: &str = "the writer lacks this field, and the reader has no default";

impl Avro {
    pub(crate) fn can_read(&self, writer: &Self, found: &mut Findings) {
        let mut seen = HashSet::new();
        let mut open = vec![(self.root, writer.root, String::new())];
        while let Some((reads, writes, path)) = open.pop() {
            let (ours, theirs) = (&self.nodes[reads], &writer.nodes[writes]);
            let mut visit = |reads, writes, step: &str| {
                if seen.insert((reads, writes)) {
                    open.push((reads, writes, format!("{path:.300}{step:.100}")));
                }
            };
            found.steps += theirs.members.len();
            let (path, name) = (if path.is_empty() { "/" } else { &path }, &theirs.name);
            match ours.kind {
                _ if !found.step() => return,
                _ if theirs.kind == Kind::Union => {
                    (theirs.members.iter()).for_each(|one| visit(reads, one.node, ""));
                }
                Kind::Union => {
                    let same = ours.positions.get(name).map(|at| &ours.members[*at]);
                    let mut branches = same.into_iter().chain(&ours.members).map(|one| one.node);
                    match branches.find(|at| !found.step() || self.nodes[*at].matches(theirs)) {
                        Some(branch) => visit(branch, writes, ""),
                        None => found.add(path, &format!("the reader's union lacks {name}"), KEEP),
                    }
                }
                _ if !ours.matches(theirs) => {
                    let reason = format!("{theirs} cannot be read as {ours}");
                    match ours.kind == theirs.kind && ours.name != *name {
                        true => found.add(path, &reason, "keep the name, or add it to \"aliases\""),
                        false => found.add(path, &reason, "keep the type, and add another field"),
                    }
                }
                Kind::Enum if !ours.has_default_symbol => {
                    let symbols = theirs.members.iter().map(|symbol| &symbol.name);
                    for symbol in symbols.filter(|one| !ours.positions.contains_key(*one)) {
                        let reason = format!("the reader's enum has no {symbol} and no default");
                        found.add(path, &reason, KEEP);
                    }
                }
                Kind::Record => {
                    for field in &ours.members {
                        found.steps += 1 + field.aliases.iter().map(String::len).sum::<usize>();
                        let step = format!("/{}", field.name);
                        let path = [path.trim_end_matches('/'), &step].concat();
                        let aliases = field.aliases.iter().filter(|one| **one != *field.name);
                        let names = aliases.map(String::as_str).chain([&*field.name]);
                        let mut sources = names.filter_map(|name| theirs.positions.get(name));
                        match (sources.next(), sources.next()) {
                            (Some(at), None) => visit(field.node, theirs.members[*at].node, &step),
                            (Some(_), _) => found.add(&path, "two fields match", "remove an alias"),
                            _ if field.default.is_some() => {}
                            _ => found.add(&path, NO_DEFAULT, "give it a \"default\""),
                        }
                    }
                }
                Kind::Array | Kind::Map => {
                    visit(ours.members[0].node, theirs.members[0].node, "/*");
                }
                _ => {}
            }
        }
    }
}

impl Node {
    /// Whether this type can read the other, apart from their members.
    fn matches(&self, writer: &Self) -> bool {
        let ((space, name), theirs) = (split(&self.name), split(&writer.name));
        let is_named = name == theirs.1
            || (space == theirs.0 && self.aliases.contains(theirs.1))
            || self.aliases.contains(&[theirs.0, theirs.1].join("."));
        match (writer.kind, self.kind) {
            (Kind::Int, Kind::Long) | (Kind::Float, Kind::Double) => true,
            (Kind::Int | Kind::Long, Kind::Float | Kind::Double) => true,
            (Kind::String, Kind::Bytes) | (Kind::Bytes, Kind::String) => true,
            (Kind::Fixed, Kind::Fixed) => is_named && self.size == writer.size,
            (theirs, ours) => is_named && theirs == ours,
        }
    }
}

impl std::fmt::Display for Node {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names = self.members.iter().map(|one| format!("{:.80}", one.name));
        let members = || Vec::from_iter(names.take(12));
        match self.kind {
            Kind::Fixed => write!(out, "{} of {} bytes", self.name, self.size),
            Kind::Enum | Kind::Union => write!(out, "{} [{}]", self.name, members().join(", ")),
            _ => out.write_str(&self.name),
        }
    }
}
