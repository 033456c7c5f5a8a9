//! What the README and the manual name exists, and the index lists every page.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use highwater_repository::{read, workspace_root};

use crate::tree::{files, has_extension, source_files};

/// The README, the changelog and every page in `docs`, with their texts.
fn documents() -> Vec<(String, String)> {
    let is_document = |path: &PathBuf| {
        has_extension(path, "md") && (path.starts_with("docs") || path.iter().count() == 1)
    };
    let paths = files().into_iter().filter(is_document);
    let documents = paths.map(|path| (path.display().to_string(), read(path)));
    documents.collect()
}

/// A text without its fenced examples.
fn prose(text: &str) -> String {
    text.split("```").step_by(2).collect()
}

/// The parts of a text in backquotes.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Whether a page exists, and has the heading of this anchor unless that is empty.
fn leads_somewhere(page: &Path, anchor: &str) -> bool {
    let anchor_of = |heading: &str| {
        let mut words = heading.trim_start_matches('#').trim().to_lowercase();
        words.retain(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
        words.replace(' ', "-")
    };
    let is_meant = |line: &str| line.starts_with('#') && anchor_of(line) == anchor;
    workspace_root().join(page).exists()
        && (anchor.is_empty() || prose(&read(page)).lines().any(is_meant))
}

/// The links of a document that lead nowhere.
fn broken_links(document: &str, text: &str) -> Vec<String> {
    let links = text.split("](").skip(1);
    let targets = links.map(|link| link.split(')').next().unwrap());
    let is_broken = |target: &&str| {
        let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
        let page = match file {
            "" => PathBuf::from(document),
            file => Path::new(document).with_file_name(file),
        };
        !target.starts_with("http") && !leads_somewhere(&page, anchor)
    };
    let broken = targets.filter(is_broken);
    broken
        .map(|target| format!("{document}: {target}"))
        .collect()
}

#[test]
fn the_index_lists_every_page() {
    let index = read("docs/README.md");
    let mut missing = Vec::new();
    for (document, _) in documents() {
        if let Some(page) = document.strip_prefix("docs/")
            && page != "README.md"
            && !index.contains(&format!("]({page})"))
        {
            missing.push(page.to_owned());
        }
    }
    assert!(missing.is_empty(), "docs/README.md lacks {missing:#?}");
}

#[test]
fn the_example_in_the_client_guide_matches_the_compiled_example() {
    let page = read("docs/guides/CLIENT.md");
    let example = read("client/examples/first_steps.rs");
    let (_, code) = example.split_once("\n\n").unwrap();
    let (_, shown) = page.split_once("```rust\n").unwrap();
    let (shown, _) = shown.split_once("\n```").unwrap();
    assert_eq!(shown.trim(), code.trim());
}

/// The README and the map are where readers begin, so their paths start at the root or at the sources of a main crate.
#[test]
fn links_and_source_paths_in_the_readme_and_the_code_map_resolve() {
    let folders = [
        "",
        "broker/src",
        "broker/cluster/src",
        "protocol/src",
        "storage/src",
    ];
    for document in ["README.md", "docs/internals/MAP.md"] {
        let text = read(document);
        assert_eq!(broken_links(document, &text), [""; 0]);
        for path in quoted(&text).filter(|part| part.ends_with(".rs") && part.contains('/')) {
            let is_in = |folder| workspace_root().join(folder).join(path).exists();
            assert!(folders.iter().any(is_in), "{document} names {path}");
        }
    }
}

#[test]
fn links_between_documents_are_not_broken() {
    let mut broken = Vec::new();
    for (document, text) in documents() {
        broken.extend(broken_links(&document, &text));
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

/// Error messages, alerts and packages send their readers to a page, often to one of its headings.
#[test]
fn doc_pages_referenced_by_code_and_other_files_exist() {
    let is_in_a_link = |c: char| c.is_ascii_alphanumeric() || "/_-.#{".contains(c);
    let (mut checked, mut broken) = (0, Vec::new());
    for path in files() {
        let is_frozen = ["tests/releases", "client/tests/client/released"]
            .iter()
            .any(|copy| path.starts_with(copy));
        let text = std::fs::read_to_string(workspace_root().join(&path));
        // Some files are not text.
        let (Ok(text), false) = (text, is_frozen) else {
            continue;
        };
        for word in text.split(|c| !is_in_a_link(c)) {
            // The checks of `doctor` leave out the folder.
            let is_short =
                has_extension(&path, "rs") && word.contains(".md#") && !word.starts_with('.');
            let link = word.split_once("docs/").map(|(_, link)| link);
            let link = link.or(is_short.then_some(word)).unwrap_or_default();
            let Some((name, rest)) = link.split_once(".md") else {
                continue;
            };
            // An anchor with a brace is completed when the program runs.
            let anchor = rest
                .strip_prefix('#')
                .filter(|anchor| !anchor.contains('{'));
            let anchor = anchor.unwrap_or_default().trim_end_matches('.');
            if !leads_somewhere(&Path::new("docs").join(format!("{name}.md")), anchor) {
                broken.push(format!("{}: {link}", path.display()));
            }
            checked += 1;
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
    assert!(checked > 20, "only {checked} links are found");
}

/// A document may leave out the first folders of a path.
#[test]
fn source_paths_mentioned_in_the_docs_exist() {
    let is_in_a_path = |c: char| c.is_ascii_alphanumeric() || "/_-.".contains(c);
    let folders = ".ci/ benches/ broker/ docs/ packaging/ tests/ tools/";
    let is_source = |word: &&str| {
        word.chars().all(is_in_a_path)
            && (has_extension(Path::new(word), "rs")
                || word.contains("/src/")
                || folders.split(' ').any(|folder| word.starts_with(folder)))
    };
    // Capital letters stand for a variable part, except in the names of pages and Java files.
    let is_variable = |part: &str| {
        let mut letters = part.trim_end_matches(".rs").chars();
        !part.is_empty() && letters.all(|c| c.is_ascii_uppercase())
    };
    let is_pattern = |word: &str| word.split('/').any(is_variable);
    let (files, mut missing) = (files(), Vec::new());
    for (document, text) in documents() {
        let text = prose(&text);
        let words = quoted(&text).flat_map(|part| part.split([' ', ':']));
        for path in words.filter(is_source).filter(|word| !is_pattern(word)) {
            let mut known = files.iter().flat_map(|file| file.ancestors());
            if !known.any(|known| known.ends_with(path)) {
                missing.push(format!("{document}: {path}"));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

/// Every test that a document names exists. A name of four or more words is that of a test, a field or a metric.
#[test]
fn tests_mentioned_in_the_docs_exist() {
    let sources: String = source_files().into_iter().map(|(_, text)| text).collect();
    let is_in_a_name = |c: char| c.is_ascii_lowercase() || c == '_' || c.is_numeric();
    let mut known = HashSet::new();
    for (before, after) in [("fn ", '('), ("pub ", ':'), ("\"", '"')] {
        for (at, _) in sources.match_indices(before) {
            let rest = &sources[at + before.len()..];
            let (name, rest) = rest.split_at(rest.find(|c| !is_in_a_name(c)).unwrap_or(0));
            known.extend(rest.starts_with(after).then_some(name));
        }
    }
    let mut checked = 0;
    for (document, text) in documents() {
        let names = quoted(&text)
            .filter(|name| name.matches('_').count() >= 3 && name.chars().all(is_in_a_name));
        for name in names.filter(|name| !name.starts_with("highwater_")) {
            assert!(known.contains(name), "{document} names {name}");
            checked += 1;
        }
    }
    assert!(checked > 500, "only {checked} names are found");
}

/// The documents describe the present. Only the changelog names commits, and only those of releases.
#[test]
fn documents_mention_no_commit_hashes_or_dates() {
    let is_release = |word: &str| {
        let dir = workspace_root().join("tests/releases").join(word);
        dir.join("clean.tar.gz").exists()
    };
    let is_commit = |word: &str| {
        let digits = word.matches(|c: char| c.is_ascii_digit()).count();
        let is_duration = word.ends_with('d') && digits == word.len() - 1;
        matches!(word.len(), 7..=12 | 40)
            && !is_duration
            && word.chars().all(|c| matches!(c, '0'..='9' | 'a'..='f'))
            && ((1..word.len()).contains(&digits) || is_release(word))
    };
    let is_date = |word: &str| {
        let shape = word.replace(|c: char| c.is_ascii_digit(), "0");
        // Timestamps count from this day.
        shape.starts_with("0000-00-00") && !word.starts_with("1970-01-01")
    };
    let mut found = Vec::new();
    for (document, text) in documents() {
        let text = prose(&text);
        let words = text.split(|c: char| !c.is_alphanumeric() && c != '/');
        let may = |word: &str| document == "CHANGELOG.md" && is_release(word);
        let commits = words.filter(|word| is_commit(word) && !may(word));
        // A date in backquotes is an example of a value.
        let unquoted = text.split('`').step_by(2);
        let words =
            unquoted.flat_map(|part| part.split(|c: char| !c.is_alphanumeric() && c != '-'));
        let dates = words.filter(|word| is_date(word));
        let words = commits.chain(dates);
        found.extend(words.map(|word| format!("{document}: {word}")));
    }
    assert!(found.is_empty(), "{found:#?}");
}
