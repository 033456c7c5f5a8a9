//! Integers beyond 64 bits, which `serde_json` rounds to floats, so that neighbours would count as equal.
//!
//! Their digits are read from the text instead, and each gets a *stand-in*: a float that is ordered exactly as the integer is,
//! among the integers of 64 bits and the numbers of a schema. Bounds, `const` and `enum` compare stand-ins. `multipleOf` and
//! `uniqueItems` need the digits.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use crate::text::{after_number, unquoted};
use crate::{Invalid, invalid};

const TWO_TO_63: f64 = i64::MAX as f64;
/// The smallest stand-in of a positive integer.
pub(super) const TWO_TO_64: f64 = u64::MAX as f64;

/// An integer beyond 64 bits. Those with the same sign are ordered by magnitude.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Wide {
    is_negative: bool,
    length: usize,
    /// Without the zeros at the end.
    digits: String,
}

impl Wide {
    /// The integer part of a JSON number. `None` if it fits into 64 bits.
    pub(super) fn of(literal: &str) -> Option<Self> {
        let is_negative = literal.starts_with('-');
        let unsigned = literal.trim_start_matches('-');
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = || whole.chars().chain(fraction.chars());
        let zeros = all().take_while(|digit| *digit == '0').count();
        let point = whole.len().checked_add_signed(exponent.parse().ok()?)?;
        let length = point.checked_sub(zeros)?;
        let digits: String = all().skip(zeros).take(length).collect();
        let digits = digits.trim_end_matches('0');
        let limit = if is_negative {
            "9223372036854775808"
        } else {
            "18446744073709551615"
        };
        let is_wide = !digits.is_empty() && (length, digits) > (limit.len(), limit);
        is_wide.then(|| Self {
            is_negative,
            length,
            digits: digits.to_owned(),
        })
    }
}

impl fmt::Display for Wide {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.is_negative { "-" } else { "" };
        let zeros = "0".repeat(self.length - self.digits.len());
        write!(formatter, "{sign}{}{zeros}", self.digits)
    }
}

/// Whether a float may have been rounded from an integer beyond 64 bits.
#[inline]
pub(super) fn is_large(float: f64) -> bool {
    float.abs() >= TWO_TO_63
}

/// The places of the numbers in `json` that `serde_json` reads as large floats, with those floats.
pub(super) fn large_floats(json: &str) -> impl Iterator<Item = (Range<usize>, f64)> {
    let mut end = 0;
    unquoted(json).filter_map(move |(at, byte)| {
        if at < end || !byte.is_ascii_digit() {
            return None;
        }
        let rest = after_number(&json.as_bytes()[at..]);
        end = json.len() - rest.map_or(0, <[u8]>::len);
        let start = at - usize::from(json[..at].ends_with('-'));
        let literal = &json[start..end];
        if literal.parse::<i64>().is_ok() || literal.parse::<u64>().is_ok() {
            return None;
        }
        let float = literal.parse::<f64>().ok()?;
        (is_large(float) && float.is_finite()).then_some((start..end, float))
    })
}

/// The magnitudes of the stand-ins for the integers of some schemas. Between any two lies another float, which stands for all
/// integers between them.
#[derive(Debug, Default)]
pub(super) struct StandIns(BTreeMap<Wide, f64>);

impl StandIns {
    pub(super) fn of<'a>(texts: impl IntoIterator<Item = &'a str>) -> Self {
        let mut sorted: BTreeMap<Wide, f64> = BTreeMap::new();
        for text in texts {
            for (place, float) in large_floats(text) {
                sorted.extend(Wide::of(&text[place]).map(|wide| (wide, float.abs())));
            }
        }
        let mut stand_ins = Self::default();
        for (wide, float) in sorted {
            let least = stand_ins.next_smaller(&wide).next_up().next_up();
            stand_ins.0.insert(wide, float.max(least));
        }
        stand_ins
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Fails if the floats have run out.
    pub(super) fn check(&self) -> Result<(), Invalid> {
        if self.0.values().all(|float| float.is_finite()) {
            return Ok(());
        }
        Err(invalid(
            "numbers near 1.8e308 are too close to each other to be compared",
        ))
    }

    fn next_smaller(&self, wide: &Wide) -> f64 {
        match self.0.range::<Wide, _>(..wide).next_back() {
            Some((other, float)) if other.is_negative == wide.is_negative => *float,
            _ if wide.is_negative => TWO_TO_63,
            _ => TWO_TO_64.next_down(),
        }
    }

    /// The stand-in of any integer, which rounds to `float`. It is infinite if the floats have run out.
    pub(super) fn get(&self, wide: &Wide, float: f64) -> f64 {
        let nearest = float.abs().max(self.next_smaller(wide).next_up());
        let magnitude = match self.0.range::<Wide, _>(wide..).next() {
            Some((other, own)) if other == wide => *own,
            Some((other, larger)) if other.is_negative == wide.is_negative => {
                nearest.min(larger.next_down())
            }
            _ => nearest,
        };
        magnitude.copysign(float)
    }

    /// `json` with stand-ins in place of its integers.
    pub(super) fn apply<'a>(&self, json: &'a str) -> Cow<'a, str> {
        if self.is_empty() {
            return Cow::Borrowed(json);
        }
        let (mut applied, mut from) = (String::with_capacity(json.len()), 0);
        for (place, float) in large_floats(json) {
            let stand_in = Wide::of(&json[place.clone()]).map(|wide| self.get(&wide, float));
            if let Some(stand_in) = stand_in.filter(|float| float.is_finite()) {
                applied.push_str(&json[from..place.start]);
                applied.push_str(&format!("{stand_in:e}"));
                from = place.end;
            }
        }
        Cow::Owned(applied + &json[from..])
    }

    /// Names the integer of each stand-in that does not spell it. This is hashed and stored, so it must never change.
    pub(super) fn legend(&self) -> String {
        let mut legend = String::new();
        for (wide, magnitude) in &self.0 {
            let sign = if wide.is_negative { "-" } else { "" };
            let stand_in = format!("{sign}{magnitude:e}");
            if Wide::of(&stand_in).as_ref() != Some(wide) {
                legend.push_str(&format!(" {stand_in}=0.{}e{}", wide.digits, wide.length));
            }
        }
        legend
    }
}
