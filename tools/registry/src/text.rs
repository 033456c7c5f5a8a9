//! Schemas and decoded records for people: layout, differences and search.

use serde_json::{Deserializer, Value, value::RawValue};

/// Indents JSON, whose keys keep their order. Other text, such as Protobuf's, is returned as it is.
pub fn pretty(text: &str) -> String {
    if text.len() > highwater_schemas::TEXT_BYTES_MAX || text.parse::<Value>().is_err() {
        return text.to_owned();
    }
    let (mut out, mut depth, mut is_quoted, mut is_escaped) = (String::new(), 0, false, false);
    for one in text.chars() {
        if !is_quoted {
            if one.is_whitespace() {
                continue;
            }
            let (opened, closes) = (out.ends_with(['{', '[']), matches!(one, '}' | ']'));
            depth = depth + usize::from(opened) - usize::from(closes);
            if opened != closes || out.ends_with(',') {
                out += &format!("\n{}", "  ".repeat(depth.min(20)));
            } else if out.ends_with(':') {
                out.push(' ');
            }
        }
        is_quoted ^= one == '"' && !is_escaped;
        is_escaped = one == '\\' && !is_escaped;
        out.push(one);
    }
    out
}

/// The lines of two texts, marked `-` (only in `old`), `+` (only in `new`) or with a space.
pub fn diff<'a>(old: &'a str, new: &'a str) -> Vec<(char, &'a str)> {
    let [old, new] = [old, new].map(|text| text.lines().collect::<Vec<_>>());
    let (mut old, mut new, mut lines) = (&old[..], &new[..], Vec::new());
    // For the whole search. Once it is spent, lines are common only where they are side by side.
    let mut budget = 0..5_000_000;
    while old.len() + new.len() > 0 {
        // The nearest common line.
        let skips = (0..1000).flat_map(|sum| (0..=sum).map(move |o| (o, sum - o)));
        let mut skips = skips.take_while(|skip| *skip == (0, 0) || budget.next().is_some());
        let common = skips.find(|(o, n)| *o < old.len() && old.get(*o) == new.get(*n));
        let (o, n) = common.unwrap_or((old.len().min(500), new.len().min(500)));
        let same = usize::from(common.is_some());
        for (mark, some) in [('-', &old[..o]), ('+', &new[..n]), (' ', &old[o..o + same])] {
            lines.extend(some.iter().map(|line| (mark, *line)));
        }
        (old, new) = (&old[o + same..], &new[n + same..]);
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
        serde_json::from_slice::<&RawValue>(json).is_ok_and(|all| self.holds(all.get(), &self.0, 0))
    }

    /// Walks the text, because a tree can take a hundred times its memory.
    fn holds(&self, json: &str, path: &str, depth: usize) -> bool {
        let Some(mut rest) = json.strip_prefix(['[', '{']) else {
            return path.is_empty() && json.parse().is_ok_and(|value| self.equals(&value));
        };
        let mut next = || {
            let mut values = Deserializer::from_str(rest).into_iter::<&RawValue>();
            let value = values.next()?.ok()?;
            // A comma, a colon or the closing bracket follows.
            rest = rest[values.byte_offset()..].trim_start().get(1..)?;
            Some(value.get())
        };
        let mut members = std::iter::from_fn(|| {
            if json.starts_with('[') {
                return Some((next()?, Some(path)));
            }
            // A name may have dots of its own.
            let name: String = serde_json::from_str(next()?).ok()?;
            let below = path.strip_prefix(&name).and_then(|to| to.strip_prefix('.'));
            Some((next()?, below.or((path == name).then_some(""))))
        });
        depth < 128 && members.any(|(one, at)| at.is_some_and(|at| self.holds(one, at, depth + 1)))
    }

    fn equals(&self, value: &Value) -> bool {
        match value {
            Value::String(text) => *text == self.1,
            _ if value.is_f64() => value.as_f64() == self.1.parse().ok(),
            _ => self.1.parse().is_ok_and(|wanted: Value| wanted == *value),
        }
    }
}
