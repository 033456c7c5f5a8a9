//! The end of a run: the exit status and, after a failure, the error message.

use std::borrow::Cow;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::Path;
use std::process::ExitCode;

use crate::options;
use crate::output::{is_csv, note_json, one_line};

/// Exit statuses. They are part of the interface, because scripts depend on them.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Exit {
    /// Success.
    Ok,
    /// Failure.
    Error,
    /// The command succeeded, and found problems: an error in a configuration, damage in a log.
    Findings,
    /// The time limit has passed.
    Timeout,
    /// Permission denied.
    Denied,
    /// The topic, partition, file or setting does not exist.
    NotFound,
    /// The command succeeded, but there was too little activity for a result.
    Insufficient,
    /// Invalid command line.
    Usage,
    /// Interrupted by Ctrl-C.
    Interrupted,
    /// A status that the subcommand has chosen.
    Own(ExitCode),
}

impl Exit {
    /// Success if `is_clean`, and otherwise [`Self::Findings`].
    pub fn ok_or_findings(is_clean: bool) -> Self {
        if is_clean { Self::Ok } else { Self::Findings }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        match exit {
            Exit::Ok => Self::from(0),
            Exit::Error => Self::from(1),
            Exit::Findings => Self::from(2),
            Exit::Timeout => Self::from(3),
            Exit::Denied => Self::from(4),
            Exit::NotFound => Self::from(5),
            Exit::Insufficient => Self::from(6),
            Exit::Usage => Self::from(64),
            Exit::Interrupted => Self::from(130),
            Exit::Own(code) => code,
        }
    }
}

impl From<ExitCode> for Exit {
    fn from(code: ExitCode) -> Self {
        Self::Own(code)
    }
}

/// The result of a subcommand.
pub type Outcome = Result<Exit, Failure>;

/// A failure, for people and scripts.
#[derive(Debug, Clone, PartialEq)]
pub struct Failure {
    /// The exit status.
    pub exit: Exit,
    /// A stable name for scripts: an error code of the protocol, or one of our own in snake case.
    pub code: Cow<'static, str>,
    /// The error, in one line.
    pub message: String,
    /// The remedy.
    pub hint: Option<String>,
}

impl Failure {
    /// A failure with a status and a stable code.
    pub fn new(exit: Exit, code: &'static str, message: impl Into<String>) -> Self {
        Self {
            exit,
            code: Cow::Borrowed(code),
            message: message.into(),
            hint: None,
        }
    }

    /// A general failure.
    pub fn error(message: impl Into<String>) -> Self {
        Self::new(Exit::Error, "error", message)
    }

    /// Contradictory arguments that the parser cannot detect.
    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, "usage", message)
    }

    /// A file or directory that cannot be read.
    pub fn unreadable(code: &'static str, path: &Path, error: &io::Error) -> Self {
        let exit = match error.kind() {
            io::ErrorKind::NotFound => Exit::NotFound,
            io::ErrorKind::PermissionDenied => Exit::Denied,
            _ => Exit::Error,
        };
        Self::new(
            exit,
            code,
            format!("cannot read {}: {error}", path.display()),
        )
    }

    /// Adds the remedy.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Writes it to stderr: `error: …` and `hint: …`, or one JSON object.
    pub fn report(&self, json: bool) {
        if json && !is_csv() {
            return note_json(&self.to_json());
        }
        let mut stderr = io::stderr().lock();
        let painted = options::may_color() && stderr.is_terminal();
        // If stderr is closed, the error cannot be reported.
        let _ = stderr.write_all(self.to_text(painted).as_bytes());
    }

    /// Message and hint may quote a user or a broker, so their control characters are replaced.
    fn to_text(&self, painted: bool) -> String {
        let (red, cyan, plain) = if painted {
            ("\x1b[1;31m", "\x1b[36m", "\x1b[0m")
        } else {
            ("", "", "")
        };
        let mut text = format!("{red}error:{plain} {}\n", one_line(&self.message));
        if let Some(hint) = &self.hint {
            text.push_str(&format!("{cyan}hint:{plain} {}\n", one_line(hint)));
        }
        text
    }

    fn to_json(&self) -> serde_json::Value {
        serde_json::json!({
            "error": { "code": self.code, "message": self.message, "hint": self.hint }
        })
    }
}

/// The failures of a subcommand that continues after a failure. Each is reported at once.
#[derive(Debug)]
pub struct Failures {
    json: bool,
    first: Option<Exit>,
}

impl Failures {
    /// No failures.
    pub fn new(json: bool) -> Self {
        Self { json, first: None }
    }

    /// Reports a failure.
    pub fn add(&mut self, failure: impl Into<Failure>) {
        let failure = failure.into();
        failure.report(self.json);
        self.first.get_or_insert(failure.exit);
    }

    /// The status of the first failure, if there is one.
    pub fn exit(&self) -> Option<Exit> {
        self.first
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        match error.downcast::<Self>() {
            Ok(failure) => failure,
            Err(error) => Self::from_chain(&error),
        }
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_in_error_messages_and_hints_are_replaced() {
        let failure = Failure::error("a\x1b[2J: no\nsuch topic").hint("create a\u{9b}2J\x07");
        assert_eq!(
            failure.to_text(false),
            "error: a\u{fffd}[2J: no; such topic\nhint: create a\u{fffd}2J\u{fffd}\n"
        );
    }
}
