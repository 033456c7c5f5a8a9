//! The values of `--acks`.

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use highwater_client::Acks;

/// Reads `0`, `1` or `all`; `-1` is `all` as in Kafka.
pub fn parser() -> impl TypedValueParser<Value = Acks> {
    let all = PossibleValue::new("all").alias("-1");
    let values = [PossibleValue::new("0"), PossibleValue::new("1"), all];
    PossibleValuesParser::new(values).map(|typed| match typed.as_str() {
        "0" => Acks::None,
        "1" => Acks::Leader,
        _ => Acks::All,
    })
}

/// The text form of the value.
pub fn name(acks: Acks) -> &'static str {
    match acks {
        Acks::None => "0",
        Acks::Leader => "1",
        Acks::All => "all",
    }
}
