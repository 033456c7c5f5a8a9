//! The result of a verb on stdout, in the format that the user has chosen.

use std::fmt::Display;

use serde::Serialize;

use crate::connect::Session;
use crate::exit::{Exit, Outcome};
use crate::output::{self, Rows};

/// Prints the value as JSON, or the text.
pub(crate) fn reply(session: &Session, value: &impl Serialize, text: &dyn Display) -> Outcome {
    match session.json {
        true => output::print_json(value)?,
        false => output::print(text)?,
    }
    Ok(Exit::Ok)
}

/// Prints the items as JSON, or their rows. A table without items is replaced by the note `none`.
pub(crate) fn reply_list(
    session: &Session,
    items: &[impl Serialize],
    rows: &Rows,
    none: &str,
) -> Outcome {
    if items.is_empty() && !session.json {
        output::note(none);
        return Ok(Exit::Ok);
    }
    reply(session, &items, rows)
}

/// The value as text; `-` if there is none.
pub(crate) fn or_dash(value: Option<impl Display>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}
