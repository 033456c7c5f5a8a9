//! Schemas and decoded records for people: layout, differences and search.

use std::time::{Duration, Instant};

use serde_json::Value;
use similar::algorithms::{Capture, Replace, diff_slices_deadline};
use similar::{Algorithm, DiffTag};

use crate::json;

/// Deeper levels of a schema are not indented further.
const INDENT_MAX: usize = 20;
/// A condition looks no deeper into a record, because each level takes stack and another pass over its text.
const DEPTH_MAX: usize = 128;
/// Limits the search for common lines. What is left after this time is shown as removed and added.
const DIFF_TIME_MAX: Duration = Duration::from_secs(1);

/// Indents JSON, whose keys keep their order. Other text, such as Protobuf's, is returned as it is.
pub fn pretty(text: &str) -> String {
    if text.len() > highwater_schemas::TEXT_BYTES_MAX || text.parse::<Value>().is_err() {
        return text.to_owned();
    }
    json::indent_up_to(INDENT_MAX, text, false).unwrap_or_else(|_| text.to_owned())
}

/// The lines of two texts, marked `-` (only in `old`), `+` (only in `new`) or with a space.
pub fn diff<'a>(old: &'a str, new: &'a str) -> Vec<(char, &'a str)> {
    diff_until(Instant::now() + DIFF_TIME_MAX, old, new)
}

fn diff_until<'a>(deadline: Instant, old: &'a str, new: &'a str) -> Vec<(char, &'a str)> {
    let [old, new] = [old, new].map(|text| text.lines().collect::<Vec<_>>());
    // The library's `capture_diff` would add a pass that ignores the deadline.
    let mut changes = Replace::new(Capture::new());
    let Ok(()) = diff_slices_deadline(Algorithm::Myers, &mut changes, &old, &new, Some(deadline));
    let mut lines = Vec::new();
    for change in changes.into_inner().into_ops() {
        let (tag, in_old, in_new) = change.as_tag_tuple();
        if tag == DiffTag::Equal {
            lines.extend(old[in_old].iter().map(|line| (' ', *line)));
        } else {
            lines.extend(old[in_old].iter().map(|line| ('-', *line)));
            lines.extend(new[in_new].iter().map(|line| ('+', *line)));
        }
    }
    lines
}

/// A condition such as `customer.name=Ada`. In an array, any element may meet it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Where(String, String);

impl std::str::FromStr for Where {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts = text.split_once('=');
        let (path, value) = parts.ok_or("write FIELD=VALUE, as in customer.name=Ada")?;
        Ok(Self(path.to_owned(), value.to_owned()))
    }
}

impl Where {
    /// Whether `json` is JSON that meets the condition.
    pub fn matches(&self, json: &[u8]) -> bool {
        str::from_utf8(json).is_ok_and(|text| self.holds(text, &self.0, 0))
    }

    /// Walks the text, because a tree can take a hundred times its memory.
    fn holds(&self, text: &str, path: &str, depth: usize) -> bool {
        if !text.trim_ascii_start().starts_with(['[', '{']) {
            return path.is_empty() && text.parse().is_ok_and(|value| self.equals(&value));
        }
        let mut is_met = false;
        let visit = |key: Option<&str>, member: &str| {
            let below = key.map_or(Some(path), |key| path_below(path, key));
            is_met = is_met || below.is_some_and(|below| self.holds(member, below, depth + 1));
        };
        depth < DEPTH_MAX && json::members(text, || false, visit).is_ok() && is_met
    }

    fn equals(&self, value: &Value) -> bool {
        match value {
            Value::String(text) => *text == self.1,
            _ if value.is_f64() => value.as_f64() == self.1.parse().ok(),
            _ => self.1.parse().is_ok_and(|wanted: Value| wanted == *value),
        }
    }
}

/// The rest of a path that begins with the name in this key. A name may have dots of its own.
fn path_below<'a>(path: &'a str, key: &str) -> Option<&'a str> {
    let name = json::string(key)?;
    match path.strip_prefix(&*name)? {
        "" => Some(""),
        rest => rest.strip_prefix('.'),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_diff_that_times_out_marks_the_remaining_lines_as_removed_and_added() {
        let [old, new] = ["x\n", "y\n"].map(|line| line.repeat(6001) + "z\n" + line);
        let removed = old.lines().map(|line| ('-', line));
        let added = new.lines().map(|line| ('+', line));
        let lines = diff_until(Instant::now(), &old, &new);
        assert!(removed.chain(added).eq(lines));
    }
}
