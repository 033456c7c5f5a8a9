//! The inner order of the broker: few layers, which are the modules of its `lib.rs`, and no circle of imports between them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;

use highwater_repository::read;

use crate::tree::source_files;

const SOURCES: &str = "broker/src";
const LAYERS_MAX: usize = 16;

/// A file of the broker, without its comments and unit tests.
struct Source {
    path: String,
    module: Vec<String>,
    code: String,
}

impl Source {
    /// `path` begins below [`SOURCES`].
    fn new(path: &str, text: &str) -> Self {
        let parts = path.trim_end_matches(".rs").split('/');
        let module = parts.filter(|part| *part != "mod").map(str::to_owned);
        let mut code = String::new();
        let mut lines = text.lines().peekable();
        while let Some(line) = lines.next() {
            let is_module = |next: &&str| next.contains("mod ") && next.ends_with('{');
            if line == "#[cfg(test)]" && lines.peek().is_some_and(is_module) {
                lines.find(|line| *line == "}");
            } else if !line.trim_start().starts_with("//") {
                code.extend([line, "\n"]);
            }
        }
        Self {
            path: path.to_owned(),
            module: module.collect(),
            code,
        }
    }

    /// The paths that begin with `crate::` or `super::`, from the root of the crate.
    fn imports(&self) -> Vec<Vec<String>> {
        let mut found = Vec::new();
        for (start, base) in [("crate::", &[][..]), ("super::", &self.module[..])] {
            for (at, _) in self.code.match_indices(start) {
                if !self.code[..at].ends_with(|last| is_word(last) || last == ':') {
                    read_tree(&self.code[at..], base.to_vec(), &mut found);
                }
            }
        }
        found
    }

    fn defines(&self, name: &str) -> bool {
        let after = |kind: &'static str| self.code.split(kind).skip(1);
        let mut definitions = after("pub(crate) struct ").chain(after("pub(crate) enum "));
        definitions.any(|rest| words(rest).next() == Some(name))
    }
}

fn is_word(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter| !is_word(letter))
        .filter(|word| !word.is_empty())
}

/// Adds the paths of a tree such as `a::{b, c::d}` to `found`, and returns the text after it.
fn read_tree<'a>(text: &'a str, mut path: Vec<String>, found: &mut Vec<Vec<String>>) -> &'a str {
    if let Some(mut rest) = text.strip_prefix('{') {
        loop {
            if let Some(after) = rest.trim_start().strip_prefix('}') {
                return after;
            }
            rest = read_tree(rest.trim_start(), path.clone(), found);
            // Skips `as name` and `*`.
            rest = &rest[rest.find([',', '}']).unwrap()..];
            rest = rest.strip_prefix(',').unwrap_or(rest);
        }
    }
    let (word, rest) = text.split_at(text.find(|letter| !is_word(letter)).unwrap());
    match word {
        "crate" | "self" | "" => {}
        "super" => path.truncate(path.len().saturating_sub(1)),
        name => path.push(name.to_owned()),
    }
    match rest.strip_prefix("::") {
        Some(rest) => read_tree(rest, path, found),
        None => {
            found.push(path);
            rest
        }
    }
}

fn sources() -> Vec<Source> {
    let is_test = |part: &str| part.ends_with("tests") || part.starts_with("test_");
    let files = source_files().into_iter().filter_map(|(path, text)| {
        let path = path.strip_prefix(SOURCES).ok()?.to_str()?;
        Some(Source::new(path, &text))
    });
    files
        .filter(|source| source.path != "lib.rs" && !source.module.iter().any(|part| is_test(part)))
        .collect()
}

fn layers() -> Vec<String> {
    let root = read(Path::new(SOURCES).join("lib.rs"));
    let lines = root.lines().filter(|line| !line.starts_with("//"));
    let names = lines.filter_map(|line| words(line.split_once("mod ")?.1).next());
    names.map(str::to_owned).collect()
}

/// The edges of a circle between layers, each with a file that makes it.
fn find_circle(sources: &[Source]) -> Option<Vec<String>> {
    let mut edges = BTreeMap::<String, BTreeMap<String, &str>>::new();
    for source in sources {
        let from = &source.module[0];
        for path in source.imports() {
            if let Some(to) = path.first().filter(|to| *to != from) {
                let of_layer = edges.entry(from.clone()).or_default();
                of_layer.entry(to.clone()).or_insert(&source.path);
            }
        }
    }
    // Breadth first, so that the circle is the shortest one through its first layer.
    for start in edges.keys() {
        let mut seen = BTreeSet::new();
        let mut ways = VecDeque::from([(start, Vec::new())]);
        while let Some((from, way)) = ways.pop_front() {
            for (to, file) in edges.get(from).into_iter().flatten() {
                let mut way = way.clone();
                way.push(format!("{from} -> {to} in {SOURCES}/{file}"));
                if to == start {
                    return Some(way);
                }
                if seen.insert(to) {
                    ways.push_back((to, way));
                }
            }
        }
    }
    None
}

#[test]
fn the_broker_has_few_top_level_modules() {
    let layers = layers();
    assert!((2..=LAYERS_MAX).contains(&layers.len()), "{layers:?}");
}

#[test]
fn top_level_broker_modules_have_no_import_cycle() {
    let (sources, layers) = (sources(), layers());
    for source in &sources {
        for path in source.imports() {
            assert!(
                path.first().is_some_and(|layer| layers.contains(layer)),
                "{} imports crate::{} through the root, which hides its layer",
                source.path,
                path.join("::")
            );
        }
    }
    if let Some(circle) = find_circle(&sources) {
        panic!("the layers form a circle:\n{}", circle.join("\n"));
    }
}

#[test]
fn top_level_broker_modules_import_only_from_those_listed_earlier_in_lib_rs() {
    let root = read(Path::new(SOURCES).join("lib.rs"));
    let rows = root.lines().filter_map(|line| line.strip_prefix("//! | `"));
    let table: Vec<&str> = rows.filter_map(|row| words(row).next()).collect();
    let row_of = |layer: &str| {
        let row = table.iter().position(|name| *name == layer);
        row.unwrap_or_else(|| panic!("the table in lib.rs has no layer {layer}"))
    };
    for source in sources() {
        let (file, own) = (&source.path, row_of(&source.module[0]));
        for path in source.imports() {
            let layer = &path[0];
            assert!(row_of(layer) <= own, "{file} imports from {layer} below it");
        }
    }
}

/// Otherwise each of these types could reach all others.
#[test]
fn components_of_the_shared_broker_state_do_not_import_the_struct_that_holds_them() {
    let sources = sources();
    let fields_of = |name: &str| {
        let head = format!("struct {name} {{");
        let of_shared = sources.iter().filter(|one| one.module[0] == "shared");
        let mut bodies = of_shared.filter_map(|one| one.code.split_once(&head));
        let fields = bodies.next().and_then(|(_, body)| body.split_once('}'));
        words(fields.map_or("", |(fields, _)| fields))
    };
    // The parts of `Shared`, and what those hold.
    let held: BTreeSet<_> = fields_of("Shared")
        .flat_map(|part| fields_of(part).chain([part]))
        .collect();
    let is_shared = |path: &Vec<String>| *path == ["shared", "Shared"];
    let mut checked = 0;
    for source in &sources {
        if let Some(name) = held.iter().find(|name| source.defines(name)) {
            let (path, imports) = (&source.path, source.imports());
            let uses_shared = imports.iter().any(is_shared) || source.code.contains("::Shared");
            assert!(
                !uses_shared,
                "{path} defines {name} and imports Shared: move the task to another file, or pass it what it needs"
            );
            checked += 1;
        }
    }
    assert!(checked > 30, "the types of the fields were found");
}

#[test]
fn import_cycles_are_found_through_grouped_imports_and_super_paths() {
    let of_tests = "// crate::a::A\n#[cfg(test)]\nmod tests {\n    use crate::a::A;\n}\n";
    let grouped = "use crate::{\n    d::{self, D as E},\n    b::B,\n};";
    let mut sources = vec![
        Source::new("a.rs", grouped),
        Source::new("b/inner.rs", "use super::B;\nuse super::super::c::*;"),
        Source::new("c.rs", of_tests),
    ];
    assert_eq!(find_circle(&sources), None);
    sources.push(Source::new("c/call.rs", "fn f() { crate::a::g(); }"));
    let circle = [
        "a -> b in broker/src/a.rs",
        "b -> c in broker/src/b/inner.rs",
        "c -> a in broker/src/c/call.rs",
    ];
    assert_eq!(find_circle(&sources).unwrap(), circle);
}
