//! The argument of `consume --where`: a filter, or the short form `FIELD=VALUE`.

use std::str::FromStr;
use std::sync::Arc;

use highwater_protocol::record::RecordRef;

use super::short::Short;
use super::{Cancel, Case, Filter, FilterResult, NumericTimes};

/// A condition on a record whose key and value are decoded already.
#[derive(Debug, Clone)]
pub struct Condition {
    form: Form,
    sees_iso_times: bool,
    caution: Option<String>,
}

#[derive(Debug, Clone)]
enum Form {
    Short(Short),
    Filter(Arc<Filter>),
}

impl FromStr for Condition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.trim().is_empty() {
            return Err("the condition is empty".to_owned());
        }
        let mut caution = None;
        let form = match (Short::parse(text), Filter::parse(text, Case::Match)) {
            (Some(short), Err(_)) => Form::Short(short),
            // Both forms have `key=c7`. Scripts rely on its being a field.
            (Some(short), Ok(_)) if !short.is_wrapped() => {
                caution = Some(format!(
                    "`{text}` looks for a field `{0}` in the value; for the record's own {0}, put spaces around the `=`",
                    short.path
                ));
                Form::Short(short)
            }
            (_, Ok(filter)) => Form::Filter(Arc::new(filter)),
            (None, Err(error)) => {
                let as_field = format!("$.{}", text.trim().trim_start_matches('.'));
                return Err(match Filter::parse(&as_field, Case::Match) {
                    Ok(_) => format!("{error}; did you mean '{as_field}'?"),
                    Err(_) => error.to_string(),
                });
            }
        };
        let sees_iso_times = matches!(form, Form::Filter(_)) || has_iso_time(text);
        Ok(Self {
            form,
            sees_iso_times,
            caution,
        })
    }
}

impl Condition {
    /// Whether the record meets the condition. A value that is not JSON meets none on a field.
    pub fn matches(&self, record: &RecordRef<'_>, numeric: NumericTimes<'_>) -> bool {
        match &self.form {
            Form::Short(short) => {
                record.value.is_some_and(|value| short.matches(value))
                    || (short.is_number() && numeric().is_some_and(|value| short.matches(&value)))
            }
            Form::Filter(filter) => {
                filter.check_with_times(record, numeric, &Cancel::default()) == FilterResult::Hit
            }
        }
    }

    /// Whether the result can depend on the key.
    pub fn reads_key(&self) -> bool {
        match &self.form {
            Form::Short(_) => false,
            Form::Filter(filter) => filter.root.reads_key(),
        }
    }

    /// Whether [`Self::matches`] needs a record with ISO times. A filter does, as in the console, and the short form does if
    /// its value is such a time.
    pub const fn sees_iso_times(&self) -> bool {
        self.sees_iso_times
    }

    /// What to tell the user if the text means something else in the console.
    pub fn caution(&self) -> Option<&str> {
        self.caution.as_deref()
    }
}

/// Whether the value of a short form begins like `2026-03-04` or `12:30`.
fn has_iso_time(text: &str) -> bool {
    let shape = text.replace(|c: char| c.is_ascii_digit(), "0");
    let mut words = shape.split([' ', '"', '\'', '=']);
    words.any(|word| word.starts_with("0000-00-00") || word.starts_with("00:00"))
}
