//! Schemas and decoded records for people: layout, differences and search.

use serde_json::Value;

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
    while old.len() + new.len() > 0 {
        // The nearest common line. The limit keeps the time linear.
        let mut skips = (0..1000).flat_map(|sum| (0..=sum).map(move |o| (o, sum - o)));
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
        serde_json::from_slice(json).is_ok_and(|value| self.holds(&value, &self.0))
    }

    fn holds(&self, value: &Value, path: &str) -> bool {
        match value {
            Value::Array(items) => items.iter().any(|item| self.holds(item, path)),
            // A name may have dots of its own.
            Value::Object(fields) => fields.iter().any(|(name, field)| {
                let rest = path.strip_prefix(name).and_then(|to| to.strip_prefix('.'));
                let rest = rest.or((path == name).then_some(""));
                rest.is_some_and(|rest| self.holds(field, rest))
            }),
            _ if !path.is_empty() => false,
            Value::String(text) => *text == self.1,
            _ if value.is_f64() => value.as_f64() == self.1.parse().ok(),
            _ => self.1.parse().is_ok_and(|wanted: Value| wanted == *value),
        }
    }
}
