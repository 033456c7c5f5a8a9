//! Numbers, bytes and times from the ways in which people write them.

use crate::invalid;
use crate::protobuf::tables::{Symbols, TIMESTAMP_SECONDS};
use crate::protobuf::{Result, ensure, print::keyword};
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, NO_PAD};
use base64::{Engine, alphabet};
use highwater_protocol::time::DateTime;
use prost_reflect::prost_types::{Duration, Timestamp, field_descriptor_proto::Type};

/// The seconds of 10,000 years.
const DURATION_SECONDS_MAX: u64 = 315_576_000_000;

/// The bits that stand for a number on the wire.
#[inline]
pub(super) fn number(kind: Type, text: &str) -> Result<u64> {
    let zigzag = |number: i64| ((number << 1) ^ (number >> 63)) as u64;
    // A number that is too large is parsed as infinite.
    let is_word = || matches!(text, "NaN" | "Infinity" | "-Infinity" | "inf" | "-inf");
    let bits = match kind {
        Type::Double => text
            .parse::<f64>()
            .ok()
            .filter(|real| real.is_finite() || is_word())
            .map(f64::to_bits),
        Type::Float => text
            .parse::<f32>()
            .ok()
            .filter(|real| real.is_finite() || is_word())
            .map(|real| u64::from(real.to_bits())),
        Type::Int32 | Type::Sfixed32 => integer::<i32>(text).map(|number| number as u64),
        Type::Int64 | Type::Sfixed64 => integer::<i64>(text).map(|number| number as u64),
        Type::Uint32 | Type::Fixed32 => integer::<u32>(text).map(u64::from),
        Type::Uint64 | Type::Fixed64 => integer::<u64>(text),
        Type::Sint32 => integer::<i32>(text).map(i64::from).map(zigzag),
        Type::Sint64 => integer::<i64>(text).map(zigzag),
        Type::Bool => text.parse::<bool>().ok().map(u64::from),
        _ => None,
    };
    bits.ok_or_else(|| invalid(format_args!("'{text:.50}' is no {}", keyword(kind))))
}

/// The bits of an enum's value, from its name or its number.
pub(super) fn symbol(symbols: &Symbols, text: &str) -> Result<u64> {
    let named = symbols.numbers.get(text).copied();
    match named.or_else(|| integer::<i32>(text).filter(|number| symbols.allows(*number))) {
        Some(number) => Ok(number as u64),
        None => Err(invalid(format_args!(
            "'{text:.50}' is no value of {}",
            symbols.full_name
        ))),
    }
}

fn integer<T: std::str::FromStr + TryFrom<i128>>(text: &str) -> Option<T> {
    text.parse::<T>()
        .ok()
        .or_else(|| T::try_from(whole_number(text)?).ok())
}

/// The value of `2.0` or `1e3`. It is worked out from the digits, because a float would round long numbers.
fn whole_number(text: &str) -> Option<i128> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    if !whole.ends_with(|last: char| last.is_ascii_digit()) {
        return None;
    }
    let exponent = i64::from(exponent.parse::<i32>().ok()?);
    let digits = [whole, fraction].concat();
    let significant = digits.trim_end_matches('0');
    if matches!(significant, "" | "-") {
        return Some(0);
    }
    let zeros = exponent + whole.len() as i64 - significant.len() as i64;
    let scale = 10i128.checked_pow(u32::try_from(zeros).ok()?)?;
    significant.parse::<i128>().ok()?.checked_mul(scale)
}

/// Appends the bytes of base64 in either alphabet, padded or not.
pub(super) fn bytes(text: &str, out: &mut Vec<u8>) -> Result {
    const LENIENT: GeneralPurposeConfig = NO_PAD.with_decode_allow_trailing_bits(true);
    static STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);
    static URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT);
    let engine = if text.contains(['-', '_']) {
        &URL_SAFE
    } else {
        &STANDARD
    };
    let decoded = engine.decode_vec(text.trim_end_matches('='), out);
    decoded.map_err(|error| invalid(format_args!("it is not base64: {error}")))
}

/// Takes ISO 8601. The seconds or the whole time may be missing, and without an offset it is UTC.
pub(super) fn timestamp(text: &str) -> Result<Timestamp> {
    check_precision(text)?;
    let parsed = DateTime::parse(text).map(|time| Timestamp {
        seconds: time.seconds,
        nanos: time.nanos.cast_signed(),
    });
    let parsed = parsed.filter(|time| TIMESTAMP_SECONDS.contains(&time.seconds));
    parsed.ok_or_else(|| {
        invalid(format_args!(
            "'{text:.50}' is no time like 2026-01-02T03:04:05Z in the years 1 to 9999"
        ))
    })
}

pub(super) fn duration(text: &str) -> Result<Duration> {
    check_precision(text)?;
    let parsed = text.parse::<Duration>().ok();
    let parsed = parsed.filter(|span| span.seconds.unsigned_abs() <= DURATION_SECONDS_MAX);
    parsed.ok_or_else(|| {
        invalid(format_args!(
            "'{text:.50}' is no duration like 1.5s of up to 10,000 years"
        ))
    })
}

/// Further digits would be cut off.
fn check_precision(text: &str) -> Result {
    let (_, fraction) = text.split_once('.').unwrap_or_default();
    let mut excess = fraction.bytes().take_while(u8::is_ascii_digit).skip(9);
    ensure(
        excess.all(|digit| digit == b'0'),
        "it is more precise than a nanosecond",
    )
}

/// A path of a `FieldMask`, which JSON has in camel case.
pub(super) fn path(text: &str) -> Result<String> {
    ensure(
        !text.contains('_'),
        "a path of a field mask must be in camelCase",
    )?;
    let mut path = String::new();
    for letter in text.chars() {
        if letter.is_ascii_uppercase() {
            path.push('_');
        }
        path.push(letter.to_ascii_lowercase());
    }
    Ok(path)
}
