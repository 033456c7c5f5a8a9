//! Assertions about what a command has printed. Each shows the whole output when it fails.

use highwater_tests::command_line::Run;
use serde_json::Value;

pub(crate) trait Text {
    fn assert_has(&self, part: &str);

    #[track_caller]
    fn assert_has_all(&self, parts: &[&str]) {
        for part in parts {
            self.assert_has(part);
        }
    }
}

impl Text for str {
    #[track_caller]
    fn assert_has(&self, part: &str) {
        assert!(self.contains(part), "no {part:?} in:\n{self}");
    }
}

pub(crate) trait Outcome {
    /// Asserts the exit status, and a part of the output.
    fn exits_with(&self, status: i32, part: &str);

    /// Asserts success, and a part of the output.
    #[track_caller]
    fn ok_with(&self, part: &str) {
        self.exits_with(0, part);
    }

    /// Asserts the exit status, and a part of the messages.
    fn fails_with(&self, status: i32, reason: &str);

    /// Asserts the exit status, and returns the output as JSON.
    fn json_with_status(&self, status: i32) -> Value;
}

impl Outcome for Run {
    #[track_caller]
    fn exits_with(&self, status: i32, part: &str) {
        assert_eq!(self.status, status, "{self:?}");
        assert!(self.stdout.contains(part), "no {part:?} in {self:?}");
    }

    #[track_caller]
    fn fails_with(&self, status: i32, reason: &str) {
        assert_eq!(self.status, status, "{self:?}");
        assert!(self.stderr.contains(reason), "no {reason:?} in {self:?}");
    }

    #[track_caller]
    fn json_with_status(&self, status: i32) -> Value {
        assert_eq!(self.status, status, "{self:?}");
        self.stdout.parse().unwrap()
    }
}

/// Output with a JSON value on each line.
pub(crate) fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| line.parse().unwrap()).collect()
}

/// The length of a value that must be an array.
#[track_caller]
pub(crate) fn len(array: &Value) -> usize {
    array.as_array().unwrap().len()
}
