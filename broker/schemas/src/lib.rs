//! Avro, Protobuf and JSON Schema: parsing, compatibility, and records as JSON. No I/O: a schema reaches only the
//! references that it is given.
//!
//! [`rest`] has the messages of the registry's API, and [`transfer`] copies a registry through it.
//!
//! This crate is internal, and can change in any release.

#![forbid(unsafe_code)]

mod avro;
#[cfg(any(test, feature = "testing"))]
pub mod fuzzing;
mod json;
mod protobuf;
pub mod rest;
mod text;
pub mod transfer;

pub use highwater_protocol::schema_record::{Level, Mode, SchemaType};
pub use protobuf::imports as proto_imports;
use serde_json::Value;
use text::unquoted;

/// Maximum size of a schema, in bytes.
pub const TEXT_BYTES_MAX: usize = 1 << 20;
/// Maximum nesting of a schema, and of a record.
pub const DEPTH_MAX: usize = 64;
/// Maximum number of schemas that one refers to, directly or not.
pub const REFERENCES_MAX: usize = 100;
/// Maximum size of these together, in bytes.
pub const REFERENCES_BYTES_MAX: usize = 8 << 20;
/// Maximum memory of a schema, by the estimate of [`Schema::memory`].
pub const MEMORY_BYTES_MAX: usize = 128 << 20;
/// Maximum size of a record as JSON, in bytes.
pub const OUTPUT_BYTES_MAX: usize = 16 << 20;

/// Why a schema or a record is refused. The text may quote untrusted input.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:.1000}")]
pub struct Invalid(pub String);

#[cold]
fn invalid(reason: impl std::fmt::Display) -> Invalid {
    Invalid(reason.to_string())
}

/// A schema that another one names: its name there, and its text.
pub type Referenced<'a> = (&'a str, &'a str);

/// A parsed schema, with all that it refers to.
#[derive(Debug)]
pub struct Schema {
    text: String,
    format: Format,
    memory: usize,
}

#[derive(Debug)]
enum Format {
    Avro(Box<avro::Avro>),
    Protobuf(protobuf::Protobuf),
    Json(json::JsonSchema),
}

/// How a record is framed, and which message of a Protobuf schema it is.
#[derive(Debug, Clone, Copy, Default)]
pub struct Message<'a> {
    /// Its name; by default the first message of the file.
    pub name: Option<&'a str>,
    /// Whether the record is in Confluent's frame. Protobuf then begins with message indexes, which decide when it is
    /// decoded, and Avro's plain `bytes` have no length.
    pub is_indexed: bool,
    /// Whether Avro's dates and times are decoded to ISO 8601 instead of numbers. Encoding always takes both.
    pub has_iso_times: bool,
}

/// How strictly a schema is parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// It is being registered, so the clients' libraries must be able to use it.
    New,
    /// Some registry has taken it, so records may carry its id, and must stay readable.
    Stored,
}

impl Schema {
    /// Parses a schema that this or another registry has stored. `references` has the indirect ones too, each after those
    /// that it names.
    pub fn parse(
        kind: SchemaType,
        text: &str,
        references: &[Referenced<'_>],
    ) -> Result<Self, Invalid> {
        Self::parse_from(Origin::Stored, kind, text, references)
    }

    /// Like [`Self::parse`], but refuses what the clients' libraries refuse. Its text is in a spelling that they all take.
    /// Only [`Self::compile`] finds what is wrong with the patterns of a JSON Schema.
    pub fn parse_new(
        kind: SchemaType,
        text: &str,
        references: &[Referenced<'_>],
    ) -> Result<Self, Invalid> {
        Self::parse_from(Origin::New, kind, text, references)
    }

    fn parse_from(
        origin: Origin,
        kind: SchemaType,
        text: &str,
        references: &[Referenced<'_>],
    ) -> Result<Self, Invalid> {
        check_size(text)?;
        let bytes: usize = references.iter().map(|(_, text)| text.len()).sum();
        if references.len() > REFERENCES_MAX || bytes > REFERENCES_BYTES_MAX {
            return Err(invalid(
                "a schema may refer to 100 others, with 8 MiB in all",
            ));
        }
        let clean = |text: &str| match (kind, text.trim_start_matches('\u{feff}')) {
            (SchemaType::Avro, text) if text.contains('/') => avro::without_comments(text),
            (_, text) => text.to_owned(),
        };
        let text = &clean(text);
        let cleaned = Vec::from_iter(references.iter().map(|one| (one.0, clean(one.1))));
        let references = &Vec::from_iter(cleaned.iter().map(|one| (one.0, &*one.1)));
        check_memory(kind, text, references)?;
        let (text, format) = match kind {
            SchemaType::Avro => avro::parse(text, references, origin)
                .map(|(text, avro)| (text, Format::Avro(avro.into())))?,
            SchemaType::Protobuf => protobuf::parse(text, references, origin)
                .map(|(text, file)| (text, Format::Protobuf(file)))?,
            SchemaType::Json => (
                compact(text),
                Format::Json(json::parse(text, references, origin)?),
            ),
        };
        check_size(&text)?;
        // A descriptor in base64 shows its parts only now.
        let memory = check_memory(kind, &text, references)?;
        Ok(Self {
            text,
            format,
            memory,
        })
    }

    /// Compiles what validation needs, unless the schema would then take more than `memory_bytes`. Without this call, the
    /// first validation does it within [`MEMORY_BYTES_MAX`]. After an error, no record is valid.
    pub fn compile(&self, memory_bytes: usize) -> Result<(), Invalid> {
        let left = memory_bytes
            .min(MEMORY_BYTES_MAX)
            .saturating_sub(self.memory);
        match &self.format {
            Format::Json(schema) => schema.compile(left),
            Format::Avro(_) | Format::Protobuf(_) => Ok(()),
        }
    }

    /// An estimate of the bytes that this schema and its references take, with what has been compiled.
    pub fn memory(&self) -> usize {
        match &self.format {
            Format::Json(schema) => self.memory + schema.memory(),
            Format::Avro(_) | Format::Protobuf(_) => self.memory,
        }
    }

    /// Decodes a record with numbers, not strings, for Avro's decimals. `None` if the schema has none, or it does not decode.
    pub fn with_plain_decimals(&self, record: &[u8], message: Message<'_>) -> Option<Vec<u8>> {
        match &self.format {
            Format::Avro(avro) => avro.with_plain_decimals(record, message),
            Format::Protobuf(_) | Format::Json(_) => None,
        }
    }

    /// Whether decoded records have their 64-bit integers as strings.
    pub fn quotes_integers(&self) -> bool {
        matches!(self.format, Format::Protobuf(_))
    }

    /// Whether even a small record can take seconds to validate.
    pub fn may_validate_slowly(&self) -> bool {
        matches!(self.format, Format::Json(_))
    }

    /// The text that a registry stores and returns.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The same for all ways to write one schema. Its hash is stored: see [`Self::earlier_normal_form`].
    pub fn normal_form(&self) -> Vec<u8> {
        match &self.format {
            Format::Avro(avro) => {
                // The maps of `Value` are sorted by key.
                let mut json = parse_json(&self.text).unwrap_or_default();
                avro.normalize(&mut json);
                json.to_string().into()
            }
            Format::Protobuf(file) => file.normal_form(),
            Format::Json(_) => json::normal_form(&self.text),
        }
    }

    /// The form that earlier releases hashed, if that differs. It can be the same for schemas that mean different things, so a
    /// schema that is found by its hash must be compared by [`Self::normal_form`].
    pub fn earlier_normal_form(&self) -> Option<Vec<u8>> {
        match &self.format {
            Format::Protobuf(file) => file.earlier_normal_form(),
            Format::Json(_) => json::earlier_normal_form(&self.text),
            Format::Avro(_) => None,
        }
    }

    /// The text for `format=resolved`: for Avro, with the types of its references written out. `references` are those that it
    /// was parsed with.
    pub fn resolved(&self, references: &[Referenced<'_>]) -> Result<String, Invalid> {
        match &self.format {
            Format::Avro(_) => avro::resolved(&self.text, references),
            Format::Protobuf(_) | Format::Json(_) => Ok(self.text.clone()),
        }
    }

    /// The text to store for a client that asks for `normalize`, if its records need another one than [`Self::text`].
    pub fn normalized_text(&self) -> Option<String> {
        match &self.format {
            Format::Protobuf(file) => file.normalized_text(),
            Format::Avro(_) | Format::Json(_) => None,
        }
    }

    /// The text for `format=serialized`: for Protobuf, the descriptor in base64.
    pub fn serialized(&self) -> String {
        match &self.format {
            Format::Protobuf(file) => file.serialized(),
            _ => self.text.clone(),
        }
    }

    /// Why this schema cannot read all that `writer` can write; empty if it can. Each reason has a path and a remedy.
    pub fn can_read(&self, writer: &Self) -> Vec<String> {
        self.compare(writer).reasons
    }

    /// Those reasons of [`Self::can_read`] for which a reader may get other values than were written, without an error.
    pub fn misreads(&self, writer: &Self) -> Vec<String> {
        self.compare(writer).misreadings
    }

    /// Whether its records have values that only the schema gives a meaning, so that another one can misread them.
    pub fn can_be_misread(&self) -> bool {
        !matches!(self.format, Format::Json(_))
    }

    fn compare(&self, writer: &Self) -> Findings {
        let mut found = Findings::default();
        match (&self.format, &writer.format) {
            (Format::Avro(reader), Format::Avro(writer)) => reader.can_read(writer, &mut found),
            (Format::Protobuf(reader), Format::Protobuf(writer)) => {
                reader.can_read(writer, &mut found);
            }
            (Format::Json(reader), Format::Json(writer)) => reader.can_read(writer, &mut found),
            _ => found.add("/", "the schema types differ", "use another subject"),
        }
        if !found.step() {
            found.add(
                "/",
                "the schemas are too complex to compare",
                "simplify them, or set the level NONE",
            );
        }
        found
    }

    /// Appends a record, without its schema id, as one line of JSON. After an error `out` is as it was.
    pub fn decode(
        &self,
        record: &[u8],
        message: Message<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), Invalid> {
        let before = out.len();
        let decoded = match &self.format {
            Format::Avro(avro) if avro.omits_length(message) => {
                let mut length = Vec::new();
                prost_reflect::prost::encoding::encode_varint(2 * record.len() as u64, &mut length);
                avro.decode(&[&length, record].concat(), message, out)
            }
            Format::Avro(avro) => avro.decode(record, message, out),
            Format::Protobuf(file) => file.decode(record, message, out),
            Format::Json(_) => json::decode(record, out),
        };
        decoded.inspect_err(|_| out.truncate(before))
    }

    /// Checks that a record, without its schema id, decodes and is valid under this schema.
    pub fn validate(&self, record: &[u8], message: Message<'_>) -> Result<(), Invalid> {
        self.validate_within(record, message, MEMORY_BYTES_MAX)
    }

    /// Like [`Self::validate`], but refuses a record of JSON that needs more than `memory_bytes`. The other formats need little.
    pub fn validate_within(
        &self,
        record: &[u8],
        message: Message<'_>,
        memory_bytes: usize,
    ) -> Result<(), Invalid> {
        match &self.format {
            Format::Avro(avro) => avro.validate(record, message),
            Format::Protobuf(file) => file.validate(record, message),
            Format::Json(schema) => schema.validate(record, memory_bytes.min(MEMORY_BYTES_MAX)),
        }
    }

    /// Appends the record that [`Self::decode`] shows as `json`.
    pub fn encode(
        &self,
        json: &str,
        message: Message<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), Invalid> {
        match &self.format {
            Format::Avro(avro) => avro.encode(json, message, out),
            Format::Protobuf(file) => file.encode(json, message, out),
            Format::Json(schema) => schema.encode(json, out),
        }
    }
}

/// Takes a number of up to 64 bits. Most have one byte.
#[inline(always)]
fn varint(data: &mut &[u8]) -> Option<u64> {
    let mut byte = *data.split_off_first()?;
    let (mut bits, mut shift) = (u64::from(byte & 0x7f), 7);
    while byte >= 0x80 {
        byte = *data
            .split_off_first()
            .filter(|byte| shift < 63 || **byte < 2)?;
        (bits, shift) = (bits | u64::from(byte & 0x7f) << shift, shift + 7);
    }
    Some(bits)
}

fn check_size(text: &str) -> Result<(), Invalid> {
    match text.len() {
        ..=TEXT_BYTES_MAX => Ok(()),
        bytes => Err(Invalid(format!(
            "the schema has {bytes} bytes; the limit is 1 MiB"
        ))),
    }
}

fn check_memory(kind: SchemaType, text: &str, others: &[Referenced<'_>]) -> Result<usize, Invalid> {
    let estimate = |text: &str| match kind {
        SchemaType::Protobuf => {
            text.len() + 3000 * text.matches('{').count() + 500 * text.matches(';').count()
        }
        // Defaults and constants are copied out of the parsed JSON.
        _ => 2 * json_memory(text),
    };
    match others
        .iter()
        .map(|one| one.1)
        .chain([text])
        .map(estimate)
        .sum()
    {
        bytes @ 0..=MEMORY_BYTES_MAX => Ok(bytes),
        bytes => Err(Invalid(format!(
            "the schema and its references would take about {} MiB of memory; the limit is 128 MiB, so use fewer \
             types or smaller defaults",
            bytes.div_ceil(1 << 20)
        ))),
    }
}

/// An estimate of the bytes that `text` takes as a [`Value`], which can be over 100 times its length.
pub fn json_memory(text: &str) -> usize {
    let costs = unquoted(text).map(|(_, byte)| match byte {
        b'{' => 700,
        b'[' => 150,
        b',' => 100,
        _ => 0,
    });
    text.len() + costs.sum::<usize>()
}

/// The result of a comparison, and its budget.
#[derive(Debug, Default)]
struct Findings {
    reasons: Vec<String>,
    /// The reasons that no reader notices.
    misreadings: Vec<String>,
    steps: usize,
}

impl Findings {
    /// Counts a step. Once it returns false the comparison must end, and the schemas count as incompatible.
    fn step(&mut self) -> bool {
        self.steps += 1;
        self.steps <= 1_000_000
    }

    fn add(&mut self, path: &str, reason: &str, remedy: &str) {
        Self::list(&mut self.reasons, path, reason, remedy);
    }

    fn add_misreading(&mut self, path: &str, reason: &str, remedy: &str) {
        self.add(path, reason, remedy);
        Self::list(&mut self.misreadings, path, reason, remedy);
    }

    fn list(reasons: &mut Vec<String>, path: &str, reason: &str, remedy: &str) {
        if reasons.len() < 20 {
            reasons.push(format!("{path:.500}: {reason:.500}; {remedy:.500}"));
        }
    }
}

/// Parses JSON of at most [`DEPTH_MAX`] levels.
fn parse_json(text: &str) -> Result<Value, Invalid> {
    let mut depth = 0usize;
    for (_, byte) in unquoted(text) {
        match byte {
            b'{' | b'[' if depth == DEPTH_MAX => return Err(invalid("it has more than 64 levels")),
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    json::read_value(text).map_err(|error| Invalid(format!("it is not JSON: {error}")))
}

/// JSON without its white space. Keys keep their order, and numbers their digits.
fn compact(json: &str) -> String {
    let (mut kept, mut from) = (String::with_capacity(json.len()), 0);
    for (at, _) in unquoted(json).filter(|(_, byte)| byte.is_ascii_whitespace()) {
        kept += &json[from..at];
        from = at + 1;
    }
    kept + &json[from..]
}
