//! Commands with a time limit, and the images that they need.

use std::fs::Permissions;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use highwater_tests::workspace_root;

use highwater_client::{ClientConfig, ClientTls};
use highwater_tests::command_line::read_all;
use tempfile::TempDir;

/// Time limit of every command and condition. Only building an image may take longer.
pub(crate) const DEADLINE: Duration = Duration::from_secs(120);
const BUILD_DEADLINE: Duration = Duration::from_secs(30 * 60);

/// The result of a command.
#[derive(Debug)]
pub(crate) struct Run {
    command: String,
    pub(crate) ok: bool,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Run {
    /// Asserts that the command succeeded, and returns its output.
    #[track_caller]
    pub(crate) fn ok(self) -> String {
        assert!(
            self.ok,
            "{} failed:\n{}{}",
            self.command, self.stdout, self.stderr
        );
        self.stdout
    }

    /// Asserts that the command failed for this reason.
    #[track_caller]
    pub(crate) fn fails_with(self, reason: &str) {
        assert!(!self.ok && self.stderr.contains(reason), "{self:?}");
    }
}

/// A running command, whose output is read all the time.
#[derive(Debug)]
pub(crate) struct Running {
    command: String,
    child: Child,
    stdout: std::thread::JoinHandle<String>,
    stderr: std::thread::JoinHandle<String>,
}

impl Running {
    pub(crate) fn start(command: &mut Command) -> Self {
        let shown = format!("{command:?}");
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("{shown}: {error}"));
        Self {
            command: shown,
            stdout: read_all(child.stdout.take().unwrap()),
            stderr: read_all(child.stderr.take().unwrap()),
            child,
        }
    }

    /// The standard input of the command. Dropping it ends the input.
    pub(crate) fn take_stdin(&mut self) -> impl std::io::Write + Send + use<> {
        self.child.stdin.take().unwrap()
    }

    /// Waits until the command exits.
    #[track_caller]
    pub(crate) fn wait(mut self, limit: Duration) -> Run {
        drop(self.child.stdin.take());
        let started = Instant::now();
        let status = loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                break status;
            }
            if started.elapsed() > limit {
                let _ = self.child.kill();
                let _ = self.child.wait();
                panic!("{} hangs", self.command);
            }
            std::thread::sleep(Duration::from_millis(10));
        };
        Run {
            command: self.command,
            ok: status.success(),
            stdout: self.stdout.join().unwrap(),
            stderr: self.stderr.join().unwrap(),
        }
    }
}

/// Runs a command with this input until it exits.
#[track_caller]
pub(crate) fn run(command: &mut Command, input: &str) -> Run {
    let mut running = Running::start(command);
    let mut stdin = running.take_stdin();
    let input = input.to_owned();
    // The process may close the pipe before it has read all input.
    let writing = std::thread::spawn(move || drop(stdin.write_all(input.as_bytes())));
    let run = running.wait(DEADLINE);
    writing.join().unwrap();
    run
}

/// `docker ARGS`
#[track_caller]
pub(crate) fn docker(args: &[&str]) -> Run {
    run(Command::new("docker").args(args), "")
}

/// Repeats an observation until it is as expected. Panics with the last observation after the time limit.
#[track_caller]
pub(crate) fn wait_until<T: std::fmt::Debug>(
    what: &str,
    mut observe: impl FnMut() -> T,
    wanted: impl Fn(&T) -> bool,
) -> T {
    let started = Instant::now();
    loop {
        let observed = observe();
        if wanted(&observed) {
            println!("{what}: after {:.1?}", started.elapsed());
            return observed;
        }
        assert!(
            started.elapsed() < DEADLINE,
            "not within {DEADLINE:?}: {what}; last seen: {observed:#?}"
        );
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// The image under test: `HIGHWATER_TEST_IMAGE`, or one that is built from this source tree.
pub(crate) fn image() -> &'static str {
    static IMAGE: OnceLock<String> = OnceLock::new();
    IMAGE.get_or_init(|| {
        let engine = Command::new("docker")
            .args(["version", "--format", "{{.Server.Version}}"])
            .output();
        assert!(
            engine.as_ref().is_ok_and(|output| output.status.success()),
            "the container tests need a Docker Engine that this user may use (`docker version` must \
             show a server): {engine:?}"
        );
        if let Ok(image) = std::env::var("HIGHWATER_TEST_IMAGE") {
            return image;
        }
        let image = "highwater-test".to_owned();
        let mut build = Command::new("docker");
        build
            .args(["build", "--build-arg", "PROFILE=dev", "--tag", &image, "."])
            .current_dir(workspace_root());
        println!("{build:?}");
        Running::start(&mut build).wait(BUILD_DEADLINE).ok();
        image
    })
}

/// docker-compose: the old Python program or the current plugin.
pub(crate) fn compose_program() -> &'static [String] {
    static PROGRAM: OnceLock<Vec<String>> = OnceLock::new();
    PROGRAM.get_or_init(|| {
        let candidates = [&["docker-compose"][..], &["docker", "compose"]];
        for candidate in candidates {
            let mut version = Command::new(candidate[0]);
            version.args(&candidate[1..]).arg("version");
            if version.output().is_ok_and(|output| output.status.success()) {
                return candidate.iter().map(|&word| word.to_owned()).collect();
            }
        }
        panic!("the container tests need docker-compose, 1.28 or newer, or `docker compose`");
    })
}

/// A unique name, and a loopback address that is almost certainly unused.
pub(crate) fn unique() -> (String, String) {
    static NUMBER: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0);
    let number = NUMBER.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    let prefix = std::env::var("HIGHWATER_TEST_PREFIX").unwrap_or_else(|_| "highwater-test".into());
    let pid = std::process::id();
    let address = format!("127.{}.{}.{}", 64 + pid % 64, pid / 64 % 256, 1 + number);
    (format!("{prefix}-{pid}-{number}"), address)
}

/// The path of the compose file.
pub(crate) fn compose_file() -> PathBuf {
    workspace_root().join("docker-compose.yml")
}

/// TLS with the administrator's certificate, and the directory with its files. `read` gets a file of that user out of a container.
pub(crate) fn administrator(read: impl Fn(&str) -> String) -> (ClientTls, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    for name in ["client.toml", "nodes-ca.pem", "user.pem", "user.key"] {
        let path = dir.path().join(name);
        std::fs::write(&path, read(name)).unwrap();
        std::fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
    }
    let config = ClientConfig::read(dir.path().join("client.toml")).unwrap();
    (config.tls.unwrap(), dir)
}
