//! The language of `where`: conditions on a record, joined by `and` and `or`. A filter is data and runs no code.

mod condition;
mod decimal;
mod parse;
mod pattern;
mod short;

use std::cmp::Ordering;
use std::sync::atomic::{self, AtomicBool};

use highwater_client::RecordRef;
use highwater_protocol::time::DateTime;

pub use self::condition::Condition;
use self::decimal::Decimal;
pub use self::parse::FilterError;
pub use self::pattern::Case;
use self::pattern::Pattern;
use crate::json::{self, Step};

/// A parsed `where`.
#[derive(Debug)]
pub struct Filter {
    root: Node,
}

/// Tells work that nobody waits for its result any more.
#[derive(Debug, Default)]
pub struct Cancel {
    is_set: AtomicBool,
}

impl Cancel {
    /// Asks the work to stop.
    pub fn set(&self) {
        self.is_set.store(true, atomic::Ordering::Relaxed);
    }

    /// Whether the work should stop.
    #[inline]
    pub fn is_set(&self) -> bool {
        self.is_set.load(atomic::Ordering::Relaxed)
    }
}

#[derive(Debug)]
enum Node {
    Bytes(Part, Test),
    Field(Field),
    /// `and`. Without conditions, it matches every record.
    All(Vec<Node>),
    /// `or`.
    Any(Vec<Node>),
}

/// The result of a filter for one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FilterResult {
    /// The record meets the conditions.
    Hit,
    /// It does not.
    Miss,
    /// The result depends on a condition on a field, and the value is not JSON.
    NotJson,
}

#[derive(Debug)]
enum Part {
    /// The key, the value, or the name or value of a header.
    Any,
    Key,
    Value,
    /// Any header of this name.
    Header(String),
}

#[derive(Debug)]
enum Test {
    Contains(Pattern),
    /// `None` is `null`: no key, a tombstone, or a header without a value.
    Equals(Option<Pattern>),
    Differs(Option<Pattern>),
}

#[derive(Debug)]
struct Field {
    path: Vec<Step>,
    operator: Operator,
    literal: Literal,
    /// The literal as text, whatever its type.
    text: Pattern,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Contains,
}

#[derive(Debug)]
enum Literal {
    Text,
    /// Text that is a date or a time. One moment has many spellings, whose order as text is not that of time.
    Moment(DateTime),
    Number(Decimal<'static>),
    /// `true`, `false` or `null`.
    Word(String),
}

/// Decodes the value of a record again, with numbers for its times, decimals and 64-bit integers. `None` if it has no such form.
pub type NumericTimes<'a> = &'a dyn Fn() -> Option<Vec<u8>>;

impl Filter {
    /// Applies the filter to a record. Once `cancel` is set, the result means nothing.
    pub fn check(&self, record: &RecordRef<'_>, cancel: &Cancel) -> FilterResult {
        self.check_with_times(record, &|| None, cancel)
    }

    /// Like [`Self::check`], for a record with ISO times. A condition that compares a time with a number uses `numeric`.
    pub fn check_with_times(
        &self,
        record: &RecordRef<'_>,
        numeric: NumericTimes<'_>,
        cancel: &Cancel,
    ) -> FilterResult {
        self.root.check(record, numeric, cancel)
    }
}

impl Node {
    fn check(
        &self,
        record: &RecordRef<'_>,
        numeric: NumericTimes<'_>,
        cancel: &Cancel,
    ) -> FilterResult {
        match self {
            Self::Bytes(part, test) => FilterResult::of(part.passes(test, record, cancel)),
            Self::Field(field) => field.check(record.value, numeric, cancel),
            Self::All(nodes) => {
                let mut results = nodes.iter().map(|node| node.check(record, numeric, cancel));
                let failed = results.find(|result| *result != FilterResult::Hit);
                failed.unwrap_or(FilterResult::Hit)
            }
            Self::Any(nodes) => {
                let mut result = FilterResult::Miss;
                for node in nodes {
                    match node.check(record, numeric, cancel) {
                        FilterResult::Hit => return FilterResult::Hit,
                        FilterResult::NotJson => result = FilterResult::NotJson,
                        FilterResult::Miss => {}
                    }
                }
                result
            }
        }
    }

    fn reads_key(&self) -> bool {
        match self {
            Self::Bytes(part, _) => matches!(part, Part::Any | Part::Key),
            Self::Field(_) => false,
            Self::All(nodes) | Self::Any(nodes) => nodes.iter().any(Self::reads_key),
        }
    }

    fn has_fields(&self) -> bool {
        match self {
            Self::Bytes(..) => false,
            Self::Field(_) => true,
            Self::All(nodes) | Self::Any(nodes) => nodes.iter().any(Self::has_fields),
        }
    }
}

impl Literal {
    fn of_text(text: &str) -> Self {
        DateTime::parse(text).map_or(Self::Text, Self::Moment)
    }
}

impl FilterResult {
    fn of(is_hit: bool) -> Self {
        if is_hit { Self::Hit } else { Self::Miss }
    }
}

impl Part {
    fn passes(&self, test: &Test, record: &RecordRef<'_>, cancel: &Cancel) -> bool {
        let holds = |bytes: Option<&[u8]>| test.holds(bytes, cancel);
        let mut headers = record.headers.iter();
        match self {
            Self::Key => holds(record.key),
            Self::Value => holds(record.value),
            Self::Header(wanted) => headers.any(|(name, value)| name == wanted && holds(value)),
            Self::Any => {
                holds(record.value)
                    || holds(record.key)
                    || headers.any(|(name, value)| holds(Some(name.as_bytes())) || holds(value))
            }
        }
    }
}

impl Test {
    fn holds(&self, bytes: Option<&[u8]>, cancel: &Cancel) -> bool {
        let equals = |pattern: Option<&Pattern>| match (pattern, bytes) {
            (Some(pattern), Some(bytes)) => pattern.order_of(bytes).is_eq(),
            (pattern, bytes) => pattern.is_none() && bytes.is_none(),
        };
        match self {
            Self::Contains(part) => bytes.is_some_and(|all| part.is_in_raw_or_json(all, cancel)),
            Self::Equals(wanted) => equals(wanted.as_ref()),
            Self::Differs(unwanted) => !equals(unwanted.as_ref()),
        }
    }
}

impl Field {
    fn check(
        &self,
        value: Option<&[u8]>,
        numeric: NumericTimes<'_>,
        cancel: &Cancel,
    ) -> FilterResult {
        let Some(value) = value else {
            return FilterResult::Miss;
        };
        let (_, value) = json::split_schema_id(value);
        let Ok(text) = std::str::from_utf8(value) else {
            return FilterResult::NotJson;
        };
        match json::find(text, &self.path, || cancel.is_set()) {
            Ok(Some(found)) if self.compares_number_with_text(found) => match numeric() {
                Some(value) => self.check(Some(value.as_slice()), &|| None, cancel),
                None => FilterResult::of(self.holds(found, cancel)),
            },
            Ok(found) => FilterResult::of(found.is_some_and(|found| self.holds(found, cancel))),
            Err(_) => FilterResult::NotJson,
        }
    }

    /// Whether a number meets a string, which may be a time. `contains` compares only with the elements of an array.
    fn compares_number_with_text(&self, found: &str) -> bool {
        matches!(self.literal, Literal::Number(_))
            && match self.operator {
                Operator::Contains => found.starts_with('[') && found.contains('"'),
                _ => found.starts_with('"'),
            }
    }

    /// Whether the condition holds for this JSON text.
    fn holds(&self, found: &str, cancel: &Cancel) -> bool {
        let is = |test: fn(Ordering) -> bool| self.order_of(found).is_some_and(test);
        match self.operator {
            Operator::Equal => is(Ordering::is_eq),
            Operator::NotEqual => !is(Ordering::is_eq),
            Operator::Less => is(Ordering::is_lt),
            Operator::LessOrEqual => is(Ordering::is_le),
            Operator::Greater => is(Ordering::is_gt),
            Operator::GreaterOrEqual => is(Ordering::is_ge),
            Operator::Contains if found.starts_with('[') => {
                let mut has = false;
                let is_cancelled = || cancel.is_set();
                let checked = json::members(found, is_cancelled, |_, element| {
                    has |= self.order_of(element).is_some_and(Ordering::is_eq);
                });
                checked.is_ok() && has
            }
            Operator::Contains => {
                json::string(found).is_some_and(|text| self.text.is_in(text.as_bytes(), cancel))
            }
        }
    }

    /// The order of a JSON text relative to the literal; `None` if their types differ.
    fn order_of(&self, found: &str) -> Option<Ordering> {
        match &self.literal {
            Literal::Text => Some(self.text.order_of(json::string(found)?.as_bytes())),
            Literal::Moment(moment) => {
                let found = json::string(found)?;
                Some(match DateTime::parse(&found) {
                    Some(found) => found.total_nanos().cmp(&moment.total_nanos()),
                    None => self.text.order_of(found.as_bytes()),
                })
            }
            Literal::Number(number) => Some(Decimal::parse(found)?.compare(number)),
            Literal::Word(word) => (found == word).then_some(Ordering::Equal),
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{Offset, Timestamp};
    use highwater_protocol::record::HeadersRef;
    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;
    use crate::json::generator_tests::any_json;

    /// A record with the key `Key`.
    fn record(value: &str) -> RecordRef<'_> {
        RecordRef {
            offset: Offset::ZERO,
            timestamp: Timestamp::from_millis(0),
            key: Some(b"Key"),
            value: Some(value.as_bytes()),
            headers: HeadersRef::default(),
        }
    }

    fn result_in(case: Case, text: &str, value: &str) -> FilterResult {
        let filter = Filter::parse(text, case).unwrap_or_else(|error| panic!("{text}: {error}"));
        filter.check(&record(value), &Cancel::default())
    }

    fn outcome(filter: &str, value: &str) -> FilterResult {
        result_in(Case::Match, filter, value)
    }

    #[test]
    fn a_record_filter_stops_searching_a_json_value_once_the_search_is_cancelled() {
        let filter = Filter::parse("$ contains 2", Case::Match).unwrap();
        let cancel = Cancel::default();
        assert_eq!(filter.check(&record("[1,2]"), &cancel), FilterResult::Hit);
        cancel.set();
        assert_ne!(filter.check(&record("[1,2]"), &cancel), FilterResult::Hit);
    }

    #[test]
    fn and_binds_tighter_than_or_and_parentheses_group() {
        for bits in 0..8 {
            let [a, b, c] = [1, 2, 4].map(|bit| bits & bit != 0);
            let word = |is_there, word| if is_there { word } else { "" };
            let value = format!(r#"{{"w":"{}{}","c":{c}}}"#, word(a, "A"), word(b, "B"));
            for (filter, expected) in [
                ("A or B and $.c = true", a || (b && c)),
                ("A and B OR $.c = true", (a && b) || c),
                ("(A or B) and $.c = true", (a || b) && c),
                (r#"A and("B" or($.c=true))"#, a && (b || c)),
                ("( ( A ) or (B and $.c != false) )", a || (b && c)),
            ] {
                let found = outcome(filter, &value);
                assert_eq!(found, FilterResult::of(expected), "{filter}: {value}");
            }
        }
    }

    #[test]
    fn a_record_filter_treats_misplaced_operators_and_parentheses_as_literal_text() {
        for (filter, hit, miss) in [
            ("or", "for", "x"),
            ("x and or", "xor", "x"),
            ("(x)", "(x)", "x"),
            ("(x and z)", "(x z)", "x z"),
            ("value = :)", ":)", ":"),
            ("f(x) or g", "f(x)", "f(x"),
        ] {
            assert_eq!(outcome(filter, hit), FilterResult::Hit, "{filter}");
            assert_eq!(outcome(filter, miss), FilterResult::Miss, "{filter}");
        }
    }

    #[test]
    fn a_filter_reports_invalid_json_only_if_its_result_depends_on_a_json_condition() {
        for (filter, expected) in [
            ("$.a = 1 or plain", FilterResult::Hit),
            ("$.a = 1 or other", FilterResult::NotJson),
            ("$.a = 1 and plain", FilterResult::NotJson),
            ("$.a = 1 and other", FilterResult::Miss),
            ("($.a = 1 or $.b = 1) and other", FilterResult::Miss),
        ] {
            assert_eq!(outcome(filter, "plain"), expected, "{filter}");
        }
    }

    #[test]
    fn case_insensitive_filters_still_match_field_names_and_hex_bytes_exactly() {
        let value = r#"{"name":"M\u00fcller","tags":["Gift"]}"#;
        for filter in [
            "MÜLLER",
            "key = KEY",
            "value contains müller",
            "$.name = MÜLLER",
            "$.name contains ÜLL",
            "$.name > a",
            "$.tags contains gift",
        ] {
            assert_eq!(outcome(filter, value), FilterResult::Miss, "{filter}");
            let found = result_in(Case::Ignore, filter, value);
            assert_eq!(found, FilterResult::Hit, "{filter}");
        }
        for filter in [
            "key != KEY",
            "key = KE",
            "$.NAME = Müller",
            "key = 0x6b6579",
        ] {
            let found = result_in(Case::Ignore, filter, value);
            assert_eq!(found, FilterResult::Miss, "{filter}");
        }
    }

    #[test]
    fn json_fields_are_compared_without_type_coercion_or_loss_of_precision() {
        let value = r#"{"id":9223372036854775807,"c":"c7","n":"12","ok":true,"a b":null,
            "items":[{"price":1.50}],"tags":["x",2]}"#;
        for hit in [
            "$.id = 9223372036854775807",
            "$.id>9223372036854775806",
            r#"$.c = "c7" and $.ok = true"#,
            "$.c = c7 AND $.c != c8 and $.c >= c7 and $.c < d",
            "$.c contains 7",
            "$.n != 12",
            r#"$."a b" = null and $["a b"] == null"#,
            "$.items[0].price = 15e-1 and $.items[0].price <= 1.5",
            "$.tags contains x and $.tags contains 2.0",
        ] {
            assert_eq!(outcome(hit, value), FilterResult::Hit, "{hit}");
        }
        for miss in [
            "$.id = 9223372036854775806",
            "$.n = 12",
            "$.n < 13",
            "$.absent != 1",
            "$.absent = null",
            "$.items[1].price > 0",
            "$.c = c7 and $.ok = false",
            "$.tags contains y",
        ] {
            assert_eq!(outcome(miss, value), FilterResult::Miss, "{miss}");
        }
        assert_eq!(outcome("$ = 5", " 5 "), FilterResult::Hit);
        assert_eq!(
            outcome("$.a = 1", "\0\0\0\0\x07{\"a\":1}"),
            FilterResult::Hit
        );
        assert_eq!(outcome("$.a = 1", r#"{"a":1,"#), FilterResult::NotJson);
    }

    #[test]
    fn dates_and_times_are_compared_as_moments() {
        let value = r#"{"at":"2026-03-04T00:00:00.000Z"}"#;
        for (filter, expected) in [
            ("$.at = 2026-03-04T00:00:00Z", FilterResult::Hit),
            (r#"$.at = "2026-03-04T01:00:00+01:00""#, FilterResult::Hit),
            ("$.at < 2026-03-04T00:30:00+01:00", FilterResult::Miss),
            ("$.at = 2026-03-04T05:00+05", FilterResult::Hit),
            (r#"$.at < "2026-03-04 00:01""#, FilterResult::Hit),
            (
                "$.at >= 2026-03-04 and $.at < 2026-03-05",
                FilterResult::Hit,
            ),
        ] {
            assert_eq!(outcome(filter, value), expected, "{filter}");
        }
    }

    proptest! {
        #[test]
        fn parsing_and_applying_an_arbitrary_filter_never_panics(
            text in r#"([ .\[\]"\\$=!<>()ä0]|key|value|header|text|and|or|contains|null|0x|1e9){0,12}"#,
            value in any_json(),
        ) {
            if let Ok(filter) = Filter::parse(&text, Case::Ignore) {
                let result = filter.check(&record(&value), &Cancel::default());
                prop_assert_ne!(result, FilterResult::NotJson);
            }
        }

        #[test]
        fn json_string_comparisons_agree_with_serde_json(a in any_json(), b in any_json()) {
            let read = |text| serde_json::from_str::<Value>(text).unwrap();
            let (value, wanted) = (format!("[{a}]"), read(&b));
            let wanted = wanted.as_str().unwrap_or("a");
            let filter = format!("$[0] < {}", Value::from(wanted));
            let expected = read(&a).as_str().is_some_and(|found| found < wanted);
            prop_assert_eq!(outcome(&filter, &value) == FilterResult::Hit, expected);
        }
    }
}
