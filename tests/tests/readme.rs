//! The statements in the README are true.
#![allow(clippy::unwrap_used)] // In a test, a panic is the report.

use std::fs;

use highwater_tests::workspace_root;

#[test]
fn the_client_example_is_the_one_that_compiles() {
    let readme = fs::read_to_string(workspace_root().join("README.md")).unwrap();
    let example = workspace_root().join("client/examples/first_steps.rs");
    let example = fs::read_to_string(example).unwrap();
    let (_, code) = example.split_once("\n\n").unwrap();
    let (_, shown) = readme.split_once("```rust\n").unwrap();
    let (shown, _) = shown.split_once("\n```").unwrap();
    assert_eq!(shown.trim(), code.trim());
}

#[test]
fn its_links_lead_somewhere() {
    for document in ["README.md", "docs/MAP.md"] {
        let text = fs::read_to_string(workspace_root().join(document)).unwrap();
        for link in text.split("](").skip(1) {
            let target = link.split(')').next().unwrap();
            if !target.starts_with("http") {
                assert!(
                    workspace_root().join(target).exists(),
                    "{document} links to {target}"
                );
            }
        }
        // Paths in backquotes that name a source file.
        for path in text
            .split('`')
            .filter(|part| part.ends_with(".rs") && part.contains('/'))
        {
            let known = [
                "",
                "broker/src/",
                "coordination/src/",
                "protocol/src/",
                "storage/src/",
            ]
            .iter()
            .any(|folder| workspace_root().join(format!("{folder}{path}")).exists());
            assert!(known, "{document} names {path}");
        }
    }
}

/// Every test that a document names exists. A name of four or more words is that of a test, a field or a metric.
#[test]
fn documents_name_tests_that_exist() {
    let sources = sources();
    let is_in_a_name = |c: char| c.is_ascii_lowercase() || c == '_' || c.is_numeric();
    let mut checked = 0;
    for document in documents() {
        let text = fs::read_to_string(workspace_root().join("docs").join(&document)).unwrap();
        let quoted = text.split('`').skip(1).step_by(2);
        let names =
            quoted.filter(|name| name.matches('_').count() >= 3 && name.chars().all(is_in_a_name));
        for name in names.filter(|name| !name.starts_with("highwater_")) {
            let forms = [
                format!("fn {name}("),
                format!("pub {name}:"),
                format!("\"{name}\""),
            ];
            assert!(
                forms.iter().any(|form| sources.contains(form)),
                "{document} names {name}"
            );
            checked += 1;
        }
    }
    assert!(checked > 500, "only {checked} names are found");
}

/// All Rust source files of the workspace.
fn sources() -> String {
    let mut sources = String::new();
    let mut folders = vec![workspace_root().to_path_buf()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() && !path.ends_with("target") && !path.ends_with(".git") {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                sources.push_str(&fs::read_to_string(path).unwrap());
            }
        }
    }
    sources
}

/// The file names of the documents in `docs`.
fn documents() -> Vec<String> {
    let files = fs::read_dir(workspace_root().join("docs")).unwrap();
    let files = files.map(|file| file.unwrap().path());
    let documents = files.filter(|path| path.extension().is_some_and(|end| end == "md"));
    let names = documents.map(|path| path.file_name().unwrap().to_str().unwrap().to_owned());
    names.collect()
}

/// Checks the links between documents, including their headings.
#[test]
fn links_between_documents_lead_somewhere() {
    let docs = workspace_root().join("docs");
    let headings = |text: &str| -> Vec<String> {
        text.lines()
            .filter(|line| line.starts_with('#'))
            .map(|line| {
                let words = line.trim_start_matches('#').trim().to_lowercase();
                let kept = words
                    .chars()
                    .filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
                kept.map(|c| if c == ' ' { '-' } else { c }).collect()
            })
            .collect()
    };
    for document in &documents() {
        let text = fs::read_to_string(docs.join(document)).unwrap();
        for link in text.split("](").skip(1) {
            let target = link.split(')').next().unwrap();
            if target.starts_with("http") {
                continue;
            }
            let (file, heading) = target.split_once('#').unwrap_or((target, ""));
            let path = docs.join(if file.is_empty() {
                document.as_str()
            } else {
                file
            });
            assert!(path.exists(), "{document} links to {target}");
            if !heading.is_empty() {
                let there = headings(&fs::read_to_string(&path).unwrap());
                assert!(
                    there.iter().any(|one| one == heading),
                    "{document} links to {target}; there are {there:?}"
                );
            }
        }
    }
}
