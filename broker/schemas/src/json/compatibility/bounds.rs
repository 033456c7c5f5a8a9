//! Limits on numbers and on the sizes of strings, arrays and objects, and `multipleOf`.

use std::cmp::Ordering;

use serde_json::{Number, Value};

use super::facts::Facts;
use super::graph::Rule;
use super::kinds::{Kind, Kinds};
use super::problem::{Problem, Proof};

/// Up to this magnitude, a float holds every integer.
const EXACT_FLOAT_MAX: f64 = (1u64 << f64::MANTISSA_DIGITS) as f64;

/// What a bound limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Measure {
    Number,
    Characters,
    Items,
    Properties,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Lower,
    Upper,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Bound {
    pub(super) measure: Measure,
    pub(super) end: End,
    pub(super) limit: Number,
    pub(super) is_exclusive: bool,
}

impl Measure {
    pub(super) const ALL: [Self; 4] = [
        Self::Number,
        Self::Characters,
        Self::Items,
        Self::Properties,
    ];

    pub(super) fn scope(self) -> Kinds {
        match self {
            Self::Number => Kinds::NUMBERS,
            Self::Characters => Kinds::STRINGS,
            Self::Items => Kinds::ARRAYS,
            Self::Properties => Kinds::OBJECTS,
        }
    }

    /// The keyword of the inclusive bound.
    pub(super) fn keyword(self, end: End) -> &'static str {
        match (self, end) {
            (Self::Number, End::Lower) => "minimum",
            (Self::Number, End::Upper) => "maximum",
            (Self::Characters, End::Lower) => "minLength",
            (Self::Characters, End::Upper) => "maxLength",
            (Self::Items, End::Lower) => "minItems",
            (Self::Items, End::Upper) => "maxItems",
            (Self::Properties, End::Lower) => "minProperties",
            (Self::Properties, End::Upper) => "maxProperties",
        }
    }
}

impl End {
    pub(super) fn exclusive_keyword(self) -> &'static str {
        match self {
            Self::Lower => "exclusiveMinimum",
            Self::Upper => "exclusiveMaximum",
        }
    }
}

impl Bound {
    fn on_size(measure: Measure, end: End, size: usize) -> Self {
        Self {
            measure,
            end,
            limit: size.into(),
            is_exclusive: false,
        }
    }

    pub(super) fn keyword(&self) -> &'static str {
        if self.is_exclusive {
            self.end.exclusive_keyword()
        } else {
            self.measure.keyword(self.end)
        }
    }

    pub(super) fn admits(&self, number: &Number) -> bool {
        match compare(number, &self.limit) {
            Ordering::Less => self.end == End::Upper,
            Ordering::Equal => !self.is_exclusive,
            Ordering::Greater => self.end == End::Lower,
        }
    }

    /// Whether this admits all that `other` does, which is a bound at the same end.
    fn follows_from(&self, other: &Self) -> bool {
        self.admits(&other.limit)
            || (other.is_exclusive && compare(&self.limit, &other.limit).is_eq())
    }

    /// A bound may be loosened or dropped. If it is tightened, it refuses the values between the two limits.
    pub(super) fn prove(&self, writer: &Facts<'_>) -> Proof {
        match writer.tightest(self.measure, self.end) {
            Some(promise) if self.follows_from(&promise) => Ok(()),
            _ => Err(Problem::unproven(self.keyword())),
        }
    }

    /// The inclusive bound that admits the same integers: those above 0 begin at 1.
    fn for_integers(self) -> Self {
        let Some(limit) = self
            .limit
            .as_f64()
            .filter(|limit| limit.abs() < EXACT_FLOAT_MAX)
        else {
            return self;
        };
        let limit = match (self.end, self.is_exclusive) {
            (End::Lower, false) => limit.ceil(),
            (End::Lower, true) => limit.floor() + 1.0,
            (End::Upper, false) => limit.floor(),
            (End::Upper, true) => limit.ceil() - 1.0,
        };
        Self {
            limit: Number::from(limit as i64),
            is_exclusive: false,
            ..self
        }
    }
}

impl Facts<'_> {
    /// The tightest bound that the values keep, whether it is stated or follows from other keywords.
    fn tightest(&self, measure: Measure, end: End) -> Option<Bound> {
        let promises = self.rules().filter_map(|(owner, rule)| {
            let is_false = |id| owner.child(id).is_false();
            match rule {
                Rule::Bound(bound) => Some(bound.clone()),
                Rule::Required(names) => {
                    Some(Bound::on_size(Measure::Properties, End::Lower, names.len()))
                }
                // A closed array or object has no more members than it declares.
                Rule::Items(items) if items.rest.is_some_and(is_false) => Some(Bound::on_size(
                    Measure::Items,
                    End::Upper,
                    items.prefix.len(),
                )),
                Rule::Properties(all)
                    if all.patterned.is_empty() && all.rest.is_some_and(is_false) =>
                {
                    Some(Bound::on_size(
                        Measure::Properties,
                        End::Upper,
                        all.named.len(),
                    ))
                }
                _ => None,
            }
        });
        let not_negative =
            (measure != Measure::Number).then(|| Bound::on_size(measure, End::Lower, 0));
        let tightest = promises
            .chain(not_negative)
            .filter(|bound| bound.measure == measure && bound.end == end)
            .reduce(|best, next| if best.follows_from(&next) { next } else { best })?;
        if self.kinds.contains(Kind::Fraction) {
            return Some(tightest);
        }
        Some(tightest.for_integers())
    }

    /// Whether an array can have so many items.
    pub(super) fn may_have_items(&self, count: usize) -> bool {
        self.tightest(Measure::Items, End::Upper)
            .is_none_or(|bound| bound.admits(&count.into()))
    }

    /// Whether the lower and the upper bound leave nothing between them.
    pub(super) fn has_empty_range(&self, measure: Measure) -> bool {
        match (
            self.tightest(measure, End::Lower),
            self.tightest(measure, End::Upper),
        ) {
            (Some(lower), Some(upper)) => {
                !lower.admits(&upper.limit) || !upper.admits(&lower.limit)
            }
            _ => false,
        }
    }
}

/// What bounds measure of a value.
pub(super) fn size(value: &Value) -> Option<Number> {
    match value {
        Value::Number(number) => Some(number.clone()),
        Value::String(text) => Some(text.chars().count().into()),
        Value::Array(items) => Some(items.len().into()),
        Value::Object(members) => Some(members.len().into()),
        Value::Bool(_) | Value::Null => None,
    }
}

/// Compares exactly, also integers that round to the same float.
fn compare(left: &Number, right: &Number) -> Ordering {
    let float = |number: &Number| number.as_f64().unwrap_or_default();
    let whole = |number: &Number| number.as_i128().unwrap_or_else(|| float(number) as i128);
    let rounded = float(left).partial_cmp(&float(right));
    rounded
        .unwrap_or(Ordering::Equal)
        .then_with(|| whole(left).cmp(&whole(right)))
}

/// A divisor may be replaced by one of its factors: each multiple of 6 is a multiple of 2. Integers are multiples of 1.
pub(super) fn prove_multiple(divisor: &Number, writer: &Facts<'_>) -> Proof {
    let divides = |step: &Number| is_multiple(step, divisor) == Some(true);
    let is_promised = writer
        .rules()
        .any(|(_, rule)| matches!(rule, Rule::MultipleOf(step) if divides(step)));
    if is_promised || (!writer.kinds.contains(Kind::Fraction) && divides(&Number::from(1u8))) {
        return Ok(());
    }
    Err(Problem::unproven("multipleOf"))
}

/// `None` if rounding could decide. Many validators divide floats, and find that 0.3 is no multiple of 0.1. So of the
/// divisors that are floats, only 1.0, 0.5, 0.25 and so on are understood: dividing by them is exact.
pub(super) fn is_multiple(number: &Number, divisor: &Number) -> Option<bool> {
    const HALVINGS_MAX: i32 = 16;
    let exact_float = |number: &Number| {
        let float = number.as_f64()?;
        (0..=HALVINGS_MAX)
            .any(|halvings| float * f64::from(1i32 << halvings) == 1.0)
            .then_some(float)
    };
    match (number.as_i128(), divisor.as_i128()) {
        (Some(number), Some(divisor)) => Some(number.checked_rem(divisor)? == 0),
        (Some(_), None) => exact_float(divisor).map(|_| true),
        (None, _) => Some(exact_float(number)? >= exact_float(divisor)?),
    }
}
