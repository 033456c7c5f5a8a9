//! Runs the commands of the manual as its reader would: block by block, in one shell and an empty directory.
//!
//! | On the page | Here |
//! |---|---|
//! | a block fenced as `sh` | is run by bash, and every command in it must succeed |
//! | a block fenced as `text`, with no prose between it and an `sh` block | is that block's stdout; the order of lines and the spacing may differ |
//! | any other block | is ignored |
//! | `127.0.0.N:PORT`, and a broker's default addresses | a free address that only this test uses; the output has the page's again |
//! | `~` | a temporary directory |
//!
//! To run another page, add it to [`PAGES`] and give it a submodule.

mod guides;
mod kafka;
mod operating;
mod tutorial;

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use highwater_tests::broker_process::binary;
use highwater_tests::cluster_process::{LONG_ELECTION_TIMEOUT, free_addresses};
use highwater_tests::command_line::clean;
use highwater_tests::waiting::{retry, until};
use highwater_tests::{read, workspace_root};
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;

/// The pages whose commands are run.
const PAGES: &[&str] = &[
    guides::CONSUMING,
    guides::HTTP,
    guides::PRODUCING,
    guides::QUEUES,
    guides::QUEUE_RECIPES,
    guides::SCHEMAS,
    guides::TRANSACTIONS,
    kafka::PAGE,
    operating::BACKUP,
    operating::MIRROR,
    operating::TIERED_STORAGE,
    tutorial::PAGE,
];

/// This page needs other programs, so `.ci/pipelines` runs it.
const PIPELINES: &str = "docs/guides/PIPELINES.md";

/// Every other page in these folders that has an `sh` block must be in [`PAGES`].
const FOLDERS: &[&str] = &["docs/start", "docs/guides"];

/// The addresses that a broker and the commands use when the page names none.
const DEFAULT_ADDRESSES: &[&str] = &[
    "bootstrap=127.0.0.1:7171",
    "listen=127.0.0.1:7171",
    "admin.listen=127.0.0.1:7180",
    "console.listen=127.0.0.1:7170",
    "kafka.listeners=127.0.0.1:9092",
    "schemas.listen=127.0.0.1:7190",
];

/// Little load, no dependence on the free space of the disk, and no election when a busy disk stalls.
const SETTINGS: &[&str] = &[
    LONG_ELECTION_TIMEOUT,
    "storage.min.free.bytes=0",
    "storage.journal.bytes=1MiB",
    "heal.disk.max.percent=100",
    "groups.partitions=2",
    "transactions.partitions=2",
    "network.threads=1",
    "network.spin=off",
];

/// Number of lines of each log that a failed test prints.
const LINES_SHOWN: usize = 40;

/// An `sh` block, and the output that the page shows for it.
#[derive(Debug)]
struct Block {
    script: String,
    shown: Option<String>,
}

impl Block {
    fn fits(&self, output: &str) -> bool {
        let shown = self.shown.as_deref();
        shown.is_none_or(|shown| sorted_lines(shown) == sorted_lines(output))
    }
}

/// The lines that are not blank, each as its words. They are sorted, because partitions are read in any order.
fn sorted_lines(text: &str) -> Vec<Vec<&str>> {
    let lines = text.lines().map(|line| line.split_whitespace().collect());
    let mut lines: Vec<Vec<&str>> = lines.collect();
    lines.retain(|words| !words.is_empty());
    lines.sort_unstable();
    lines
}

fn blocks(page: &str) -> VecDeque<Block> {
    // Prose and fenced blocks alternate.
    let parts: Vec<&str> = page.split("```").collect();
    let mut blocks = VecDeque::new();
    for at in (1..parts.len()).step_by(2) {
        let Some(script) = parts[at].strip_prefix("sh\n") else {
            continue;
        };
        let shown = match parts[at + 1..] {
            [gap, next, ..] if gap.trim().is_empty() => next.strip_prefix("text\n"),
            _ => None,
        };
        blocks.push_back(Block {
            script: script.to_owned(),
            shown: shown.map(str::to_owned),
        });
    }
    blocks
}

/// The environment variable of a setting.
fn variable(key: &str) -> String {
    format!("HIGHWATER_{}", key.replace('.', "_").to_uppercase())
}

/// The free address that stands for each loopback address of the page.
#[derive(Debug, Default)]
struct Addresses(BTreeMap<String, String>);

impl Addresses {
    fn localize(&mut self, text: &str) -> String {
        let text = text.replace("localhost:", "127.0.0.1:");
        let mut parts = text.split("127.0.0.");
        let mut local = parts.next().unwrap().to_owned();
        for part in parts {
            let end = part.find(|c: char| !c.is_ascii_digit() && c != ':');
            let (tail, rest) = part.split_at(end.unwrap_or(part.len()));
            assert!(tail.contains(':'), "an address lacks its port: {text}");
            let entry = self.0.entry(format!("127.0.0.{tail}"));
            local.push_str(entry.or_insert_with(|| free_addresses(1).remove(0)));
            local.push_str(rest);
        }
        local
    }

    fn restore(&self, output: String) -> String {
        let pairs = self.0.iter();
        pairs.fold(output, |text, (shown, local)| text.replace(local, shown))
    }
}

/// A page that is being followed. Dropping it kills all that its commands have started, and fails if a block was not run.
#[derive(Debug)]
struct Page {
    left: VecDeque<Block>,
    addresses: Addresses,
    shell: Child,
    scripts_run: usize,
    /// Has `bin` with the binary, `home` in which the shell starts, and `runs` with each script and its output.
    dir: TempDir,
}

impl Page {
    /// Opens a shell for a page, whose path starts at the root of the repository.
    fn open(path: &str) -> Self {
        Self::of_text(&read(path))
    }

    /// Like [`Self::open`], for a page that assumes a running broker with the default addresses.
    fn with_broker(path: &str) -> Self {
        let mut page = Self::open(path);
        page.run("highwater broker &\nhighwater cluster health --wait healthy --timeout 50s");
        page
    }

    fn of_text(text: &str) -> Self {
        let dir = TempDir::with_prefix("highwater-manual-").unwrap();
        let [bin, home, runs] = ["bin", "home", "runs"].map(|name| dir.path().join(name));
        for folder in [&bin, &home, &runs] {
            fs::create_dir(folder).unwrap();
        }
        std::os::unix::fs::symlink(binary(), bin.join("highwater")).unwrap();
        let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap());

        let mut addresses = Addresses::default();
        let mut bash = clean("bash");
        for setting in DEFAULT_ADDRESSES.iter().chain(SETTINGS) {
            let (key, value) = setting.split_once('=').unwrap();
            bash.env(variable(key), addresses.localize(value));
        }
        bash.env("PATH", path).env("HOME", &home).current_dir(&home);
        bash.stdin(Stdio::piped()).stdout(Stdio::null());
        let mut shell = bash.process_group(0).spawn().unwrap();
        // The shell has its own process group. If this test is killed, the shell's input ends, and the trap stops its brokers.
        let input = shell.stdin.as_mut().unwrap();
        writeln!(input, "set -euo pipefail; trap 'kill -KILL -- -$$' EXIT").unwrap();
        Self {
            left: blocks(text),
            addresses,
            shell,
            scripts_run: 0,
            dir,
        }
    }

    /// Runs commands that are not on the page, in the page's shell. They must succeed. Returns their stdout.
    #[track_caller]
    fn run(&mut self, script: &str) -> String {
        eprintln!("$ {}", script.trim());
        self.scripts_run += 1;
        let base = self
            .dir
            .path()
            .join(format!("runs/{:04}", self.scripts_run));
        fs::write(base.with_extension("sh"), self.addresses.localize(script)).unwrap();
        let name = base.display();
        let line =
            format!(". '{name}.sh' </dev/null >'{name}.out' 2>'{name}.log'; : >'{name}.done'");
        writeln!(self.shell.stdin.as_mut().unwrap(), "{line}").unwrap();
        until(script, || {
            let has_ended = self.shell.try_wait().unwrap().is_some();
            assert!(!has_ended, "a command has failed in:\n{script}");
            base.with_extension("done").exists()
        });
        let output = fs::read_to_string(base.with_extension("out")).unwrap();
        self.addresses.restore(output)
    }

    /// Runs the next block, which must contain `part` and print what the page shows. Returns its stdout.
    #[track_caller]
    fn step(&mut self, part: &str) -> String {
        let block = self.take(part);
        let output = self.run(&block.script);
        assert!(block.fits(&output), "the page does not show:\n{output}");
        output
    }

    /// Like [`Self::step`], for a block that only looks at something that is still changing. Repeats it until it prints
    /// what the page shows and `is_so` holds.
    #[track_caller]
    fn step_until(&mut self, part: &str, is_so: impl Fn(&str) -> bool) -> String {
        let block = self.take(part);
        retry(&block.script, || {
            let output = self.run(&block.script);
            if block.fits(&output) && is_so(&output) {
                Ok(output)
            } else {
                Err(output)
            }
        })
    }

    /// Runs all blocks that are left, and returns their stdout.
    #[track_caller]
    fn finish(&mut self) -> String {
        (0..self.left.len()).map(|_| self.step("")).collect()
    }

    #[track_caller]
    fn take(&mut self, part: &str) -> Block {
        let block = self.left.pop_front();
        let block = block.unwrap_or_else(|| panic!("no block is left for {part:?}"));
        assert!(block.script.contains(part), "no {part:?} in {block:?}");
        block
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        // If the shell has ended, its trap has killed the group.
        if matches!(self.shell.try_wait(), Ok(None)) {
            let _ = kill_process_group(Pid::from_child(&self.shell), Signal::KILL);
            let _ = self.shell.wait();
        }
        if std::thread::panicking() {
            print_logs(self.dir.path());
        } else {
            assert!(self.left.is_empty(), "not run: {:#?}", self.left);
        }
    }
}

/// Prints the end of every `.log` file in a directory or one of its subdirectories, except for the brokers' data.
fn print_logs(dir: &Path) {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    for path in paths {
        let is_data = path.file_name().unwrap().to_string_lossy().contains("data");
        if path.is_dir() && !is_data {
            print_logs(&path);
        } else if path.extension().is_some_and(|ending| ending == "log") {
            let log = fs::read_to_string(&path).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let last = &lines[lines.len().saturating_sub(LINES_SHOWN)..];
            if !last.is_empty() {
                eprintln!("==== {}\n{}", path.display(), last.join("\n"));
            }
        }
    }
}

#[test]
fn every_manual_page_with_shell_examples_has_a_test() {
    for folder in FOLDERS {
        for entry in fs::read_dir(workspace_root().join(folder)).unwrap() {
            let path = format!("{folder}/{}", entry.unwrap().file_name().display());
            let has_blocks = !blocks(&read(&path)).is_empty();
            let is_run = PAGES.contains(&path.as_str()) || path == PIPELINES;
            assert!(is_run || !has_blocks, "no test runs {path}");
        }
    }
}

#[test]
#[should_panic(expected = "a command has failed")]
fn a_manual_page_test_fails_if_one_of_its_commands_fails() {
    Page::of_text("```sh\nfalse | cat\necho later\n```\n").finish();
}

#[test]
#[should_panic(expected = "the page does not show")]
fn the_runner_of_documentation_examples_fails_if_a_command_prints_undocumented_output() {
    Page::of_text("```sh\necho one\necho two\n```\n\n```text\none\n```\n").finish();
}
