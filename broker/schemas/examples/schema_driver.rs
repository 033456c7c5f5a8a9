//! Gives the differential tests in `tests/schemas` access to this crate. Each line of stdin is a request in JSON, and gets one
//! line on stdout: `{"ok": RESULT}` or `{"refused": REASON}`.

use std::error::Error;
use std::io::{self, Write};

use base64::engine::{Engine as _, general_purpose::STANDARD};
use highwater_schemas::{Invalid, Message, Referenced, Schema};
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Clone, PartialEq, Deserialize)]
struct Source {
    kind: String,
    text: String,
    references: Vec<(String, String)>,
    is_stored: bool,
}

impl Source {
    fn references(&self) -> Vec<Referenced<'_>> {
        let references = self.references.iter();
        references
            .map(|(name, text)| (name.as_str(), text.as_str()))
            .collect()
    }

    fn parse(&self) -> Result<Schema, Box<dyn Error>> {
        let kind = self.kind.parse().map_err(|_| "unknown schema type")?;
        if self.is_stored {
            return Ok(Schema::parse(kind, &self.text, &self.references())?);
        }
        let schema = Schema::parse_new(kind, &self.text, &self.references())?;
        schema.compile(highwater_schemas::MEMORY_BYTES_MAX)?;
        Ok(schema)
    }
}

#[derive(Deserialize)]
struct Request {
    schema: Source,
    operation: Operation,
    message: Option<String>,
    #[serde(default)]
    is_indexed: bool,
    #[serde(default)]
    has_iso_times: bool,
}

/// Records are in base64.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Operation {
    Text,
    Serialized,
    Resolved,
    NormalForm,
    CanRead(Source),
    Decode(String),
    Validate(String),
    Encode(String),
}

/// `last` is the schema of the previous request, because most requests repeat it.
fn respond(
    request: &Request,
    last: &mut Option<(Source, Schema)>,
) -> Result<Value, Box<dyn Error>> {
    let parsed = match last.take() {
        Some((source, schema)) if source == request.schema => (source, schema),
        _ => (request.schema.clone(), request.schema.parse()?),
    };
    let (source, schema) = last.insert(parsed);
    let message = Message {
        name: request.message.as_deref(),
        is_indexed: request.is_indexed,
        has_iso_times: request.has_iso_times,
    };
    let mut out = Vec::new();
    Ok(match &request.operation {
        Operation::Text => json!(schema.text()),
        Operation::Serialized => json!(schema.serialized()),
        Operation::Resolved => json!(schema.resolved(&source.references())?),
        Operation::NormalForm => json!(STANDARD.encode(schema.normal_form())),
        Operation::CanRead(writer) => json!(schema.can_read(&writer.parse()?)),
        Operation::Decode(record) => {
            schema.decode(&STANDARD.decode(record)?, message, &mut out)?;
            json!(String::from_utf8(out)?)
        }
        Operation::Validate(record) => {
            schema.validate(&STANDARD.decode(record)?, message)?;
            Value::Null
        }
        Operation::Encode(line) => {
            schema.encode(line, message, &mut out)?;
            json!(STANDARD.encode(out))
        }
    })
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut last = None;
    for line in io::stdin().lines() {
        let response = match respond(&serde_json::from_str(&line?)?, &mut last) {
            Ok(result) => json!({ "ok": result }),
            Err(error) if error.is::<Invalid>() => json!({ "refused": error.to_string() }),
            Err(error) => return Err(error),
        };
        writeln!(io::stdout(), "{response}")?;
    }
    Ok(())
}
