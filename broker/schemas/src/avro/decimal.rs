//! Decimals are strings such as `"-12.30"`, because most readers of JSON round numbers. Converting them takes quadratic
//! time, hence the limits.

use num_bigint::BigInt;
use serde_json::Value;

/// Precision and scale.
pub(super) type Digits = (usize, usize);

/// An invalid logical type counts as its base type.
pub(super) fn digits(json: &Value) -> Option<Digits> {
    let precision = json["precision"].as_u64()? as usize;
    let scale = json.get("scale").map_or(Some(0), Value::as_u64)? as usize;
    let is_valid = (scale.max(1)..=1000).contains(&precision);
    (is_valid && json["logicalType"] == "decimal").then_some((precision, scale))
}

pub(super) fn text((_, scale): Digits, bytes: &[u8]) -> Option<String> {
    let (first, rest) = bytes.split_first().filter(|_| bytes.len() <= 512)?;
    let append = |sum: i128, byte: &u8| sum << 8 | i128::from(*byte);
    let (first, width) = (*first as i8, scale + 1 + usize::from(*first >= 0x80));
    let mut text = match bytes.len() {
        ..=16 => format!("{:0width$}", rest.iter().fold(first.into(), append)),
        _ => format!("{:0width$}", BigInt::from_signed_bytes_be(bytes)),
    };
    text.insert_str(text.len() - scale, if scale > 0 { "." } else { "" });
    Some(text)
}

/// The two's complement, in at least `size` bytes. Never rounds.
pub(super) fn bytes((precision, scale): Digits, json: &Value, size: usize) -> Option<Vec<u8>> {
    // A double with more digits may have been rounded by the parser of JSON.
    let number = json.as_number().map(ToString::to_string);
    let number = number.filter(|text| !json.is_f64() || text.len() <= 16);
    let text = json.as_str().or(number.as_deref())?;
    (text.len() <= 2000 && size <= 512).then_some(())?;
    let (whole, part) = text.split_once('.').unwrap_or((text, ""));
    let part = Some(part.trim_end_matches('0')).filter(|part| part.len() <= scale)?;
    let unscaled = format!("{whole}{part:0<scale$}");
    let is_within = unscaled.trim_start_matches(['-', '0']).len() <= precision;
    (is_within && whole.ends_with(char::is_numeric) && !text.contains('_')).then_some(())?;
    let bytes = unscaled.parse::<BigInt>().ok()?.to_signed_bytes_be();
    let sign = if *bytes.first()? < 0x80 { 0 } else { 0xff };
    Some([vec![sign; size.saturating_sub(bytes.len())], bytes].concat())
}
