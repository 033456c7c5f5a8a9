//! From the text of JSON straight to a record, in one pass.

mod reader;
mod scalars;

use super::tables::{Field, Form, Table, Tables};
use super::{Result, ensure};
use crate::{DEPTH_MAX, Invalid, invalid};
use prost_reflect::prost::Message as _;
use prost_reflect::prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::prost_types::field_descriptor_proto::Type;
use reader::Reader;
use std::{borrow::Cow, ops::Range};

const TYPE_KEY: &str = "@type";
const TOO_DEEP: &str = "it has more than 64 levels";

struct Encoder<'a> {
    schema: &'a Tables,
    /// Those of the present message, which inside an `Any` may be the built-in ones.
    tables: &'a Tables,
    json: Reader<'a>,
    out: &'a mut Vec<u8>,
    /// The fields that the open messages have so far, the innermost last.
    written: Vec<Written<'a>>,
}

struct Written<'a> {
    field: &'a Field,
    bytes: Range<usize>,
}

pub(super) fn encode(tables: &Tables, table: &Table, json: &str, out: &mut Vec<u8>) -> Result {
    let mut encoder = Encoder {
        schema: tables,
        tables,
        json: Reader::new(json),
        out,
        written: Vec::with_capacity(32),
    };
    encoder.message(table, 1)?;
    match encoder.json.peek() {
        None => Ok(()),
        Some(_) => Err(encoder.json.expected("the end of the JSON")),
    }
}

impl<'a> Encoder<'a> {
    /// Writes the content of a message. Levels count as in decoding, so whatever is decoded can be encoded.
    fn message(&mut self, table: &'a Table, depth: usize) -> Result {
        ensure(depth <= DEPTH_MAX, TOO_DEEP)?;
        match (table.form, &table.fields[..]) {
            (Form::Bare, [only]) => self.field(only, depth),
            (Form::Any, [url, value]) => self.any(url, value, depth),
            (Form::Value, [null, number, string, flag, object, list]) => {
                let field = match self.json.peek() {
                    Some(b'n') => null,
                    Some(b'"') => string,
                    Some(b't' | b'f') => flag,
                    Some(b'{') => object,
                    Some(b'[') => list,
                    _ => number,
                };
                self.field(field, depth)
            }
            (Form::Timestamp, _) => scalars::timestamp(&self.json.string()?)?
                .encode(self.out)
                .map_err(invalid),
            (Form::Duration, _) => scalars::duration(&self.json.string()?)?
                .encode(self.out)
                .map_err(invalid),
            (Form::FieldMask, [paths]) => {
                let text = self.json.string()?;
                if !text.is_empty() {
                    for path in text.split(',') {
                        self.put_string(paths, &scalars::path(path)?);
                    }
                }
                Ok(())
            }
            _ => self.object(table, false, depth),
        }
    }

    fn object(&mut self, table: &'a Table, is_in_any: bool, depth: usize) -> Result {
        let first = self.written.len();
        let (mut has_more, mut expected) = (self.json.open_object()?, 0);
        while has_more {
            if let Some(position) = self.key(table, expected, is_in_any)? {
                let (field, start) = (&table.fields[position], self.out.len());
                if !self.take_unset(field) {
                    self.field(field, depth)
                        .map_err(|error| within(&field.name, &error))?;
                    self.written.push(Written {
                        field,
                        bytes: start..self.out.len(),
                    });
                }
                expected = position + 1;
            }
            has_more = self.json.has_more("}")?;
        }
        let written = &mut self.written[first..];
        if !written.is_sorted_by(|a, b| a.field.number < b.field.number) {
            sort_fields(written, self.out)?;
        }
        check_fields(table, written)?;
        self.written.truncate(first);
        Ok(())
    }

    /// Takes a key and returns the position of its field, or takes a whole member that belongs to the `Any` around the message.
    #[inline]
    fn key(&mut self, table: &Table, expected: usize, is_in_any: bool) -> Result<Option<usize>> {
        // Most lines have their keys in the order of the schema.
        if table
            .fields
            .get(expected)
            .is_some_and(|field| self.json.take(&field.label))
        {
            return Ok(Some(expected));
        }
        let key = self.json.key()?;
        if is_in_any && key == TYPE_KEY {
            return self.json.string().map(|_| None);
        }
        // Some libraries wrap `Empty` like the other well-known types.
        if is_in_any && key == "value" && table.name() == "google.protobuf.Empty" {
            return ensure(!self.json.open_object()?, "Empty has no fields").map(|()| None);
        }
        match table.keys.get(&*key) {
            Some(position) => Ok(Some(*position)),
            None => Err(invalid(format_args!(
                "{} has no field '{key:.100}'",
                table.name()
            ))),
        }
    }

    /// Takes a `null`, unless that is a value of the field's type.
    #[inline]
    fn take_unset(&mut self, field: &Field) -> bool {
        if self.json.peek() != Some(b'n') {
            return false;
        }
        let has_null = self
            .tables
            .of(field)
            .is_some_and(|table| table.form == Form::Value)
            || field
                .symbols
                .as_ref()
                .is_some_and(|symbols| symbols.is_null);
        (field.is_list || !has_null) && self.json.take("null")
    }

    fn field(&mut self, field: &Field, depth: usize) -> Result {
        if !field.is_list {
            return self.value(field, field.has_presence, depth);
        }
        if let Some(entry) = self.tables.entry(field) {
            return self.map(field, entry, depth);
        }
        self.json.require("[", "a list")?;
        if self.json.take("]") {
            return Ok(());
        }
        let packed = field.is_packed.then(|| self.open(field));
        let mut has_more = true;
        while has_more {
            if field.is_packed {
                let bits = self.bits(field)?;
                self.put_bits(field, bits);
            } else {
                self.value(field, true, depth)?;
            }
            has_more = self.json.has_more("]")?;
        }
        if let Some(content) = packed {
            self.close(content);
        }
        Ok(())
    }

    fn map(&mut self, field: &Field, entry: &Table, depth: usize) -> Result {
        let (key, value) = (&entry.fields[0], &entry.fields[1]);
        let mut has_more = self.json.open_object()?;
        while has_more {
            let (text, content) = (self.json.key()?, self.open(field));
            if key.kind == Type::String {
                self.put_string(key, &text);
            } else {
                encode_key(key.number, key.wire, self.out);
                self.put_bits(key, scalars::number(key.kind, &text)?);
            }
            self.value(value, true, depth)
                .map_err(|error| within(&text, &error))?;
            self.close(content);
            has_more = self.json.has_more("}")?;
        }
        Ok(())
    }

    /// Writes one occurrence of a field.
    fn value(&mut self, field: &Field, keeps_default: bool, depth: usize) -> Result {
        match self.tables.of(field) {
            Some(table) if field.kind == Type::Group => {
                encode_key(field.number, WireType::StartGroup, self.out);
                self.message(table, depth + 1)?;
                encode_key(field.number, WireType::EndGroup, self.out);
            }
            Some(table) => {
                let content = self.open(field);
                self.message(table, depth + 1)?;
                self.close(content);
            }
            None if field.is_number() => {
                let bits = self.bits(field)?;
                if keeps_default || bits != 0 {
                    encode_key(field.number, field.wire, self.out);
                    self.put_bits(field, bits);
                }
            }
            None => match &*self.json.string()? {
                "" if !keeps_default => {}
                text if field.kind == Type::String => self.put_string(field, text),
                text => {
                    let content = self.open(field);
                    scalars::bytes(text, self.out)?;
                    self.close(content);
                }
            },
        }
        Ok(())
    }

    #[inline]
    fn bits(&mut self, field: &Field) -> Result<u64> {
        if field.kind == Type::Bool {
            if self.json.take("true") {
                return Ok(1);
            }
            return self.json.require("false", "true or false").map(|()| 0);
        }
        match &field.symbols {
            Some(symbols) if symbols.is_null && self.json.take("null") => Ok(0),
            Some(symbols) => scalars::symbol(symbols, &self.json.number()?),
            None => scalars::number(field.kind, &self.json.number()?),
        }
    }

    fn any(&mut self, url: &Field, value: &Field, depth: usize) -> Result {
        let Some(text) = type_url(self.json.clone())? else {
            return ensure(!self.json.open_object()?, "an Any needs the key @type");
        };
        self.put_string(url, &text);
        let (start, content) = (self.out.len(), self.open(value));
        let (schema, outer) = (self.schema, self.tables);
        let (tables, table) = schema.by_url(&text).unzip();
        self.tables = tables.unwrap_or(outer);
        match table {
            Some(table) if table.form == Form::Plain => {
                ensure(depth < DEPTH_MAX, TOO_DEEP)?;
                self.object(table, true, depth + 1)?;
            }
            table => self
                .wrapped(table, depth)
                .map_err(|error| within(&text, &error))?,
        }
        self.tables = outer;
        if self.out.len() == content {
            self.out.truncate(start);
        } else {
            self.close(content);
        }
        Ok(())
    }

    /// An `Any` has a well-known type under the key `value`, and an unknown type as base64.
    fn wrapped(&mut self, table: Option<&'a Table>, depth: usize) -> Result {
        let mistake = match table {
            Some(_) => "it needs exactly the keys @type and value",
            None => {
                "the schema lacks this type, so it needs exactly the keys @type and value, in base64"
            }
        };
        let (mut has_more, mut has_value) = (self.json.open_object()?, false);
        while has_more {
            let key = self.json.key()?;
            if key == TYPE_KEY {
                self.json.skip_value()?;
            } else {
                ensure(key == "value" && !has_value, mistake)?;
                has_value = true;
                match table {
                    Some(table) => self.message(table, depth + 1)?,
                    None => scalars::bytes(&self.json.string()?, self.out)?,
                }
            }
            has_more = self.json.has_more("}")?;
        }
        ensure(has_value, mistake)
    }

    #[inline]
    fn put_bits(&mut self, field: &Field, bits: u64) {
        match field.wire {
            WireType::ThirtyTwoBit => self.out.extend_from_slice(&(bits as u32).to_le_bytes()),
            WireType::SixtyFourBit => self.out.extend_from_slice(&bits.to_le_bytes()),
            _ => encode_varint(bits, self.out),
        }
    }

    #[inline]
    fn put_string(&mut self, field: &Field, text: &str) {
        encode_key(field.number, WireType::LengthDelimited, self.out);
        encode_varint(text.len() as u64, self.out);
        self.out.extend_from_slice(text.as_bytes());
    }

    /// Begins a field whose length is still unknown, and leaves one byte for that. Returns where its content starts.
    fn open(&mut self, field: &Field) -> usize {
        encode_key(field.number, WireType::LengthDelimited, self.out);
        self.out.push(0);
        self.out.len()
    }

    /// Fills the length in. One of several bytes is appended, and all but its first byte then move before the content.
    fn close(&mut self, content: usize) {
        let end = self.out.len();
        encode_varint((end - content) as u64, self.out);
        let first = self.out.remove(end);
        self.out[content - 1] = first;
        let further = self.out.len() - end;
        self.out[content..].rotate_right(further);
    }
}

#[cold]
fn within(key: &str, error: &Invalid) -> Invalid {
    invalid(format_args!("{key:.100}: {error}"))
}

/// Looks ahead for the type of an `Any`, which may follow the fields.
fn type_url(mut json: Reader<'_>) -> Result<Option<Cow<'_, str>>> {
    let mut has_more = json.open_object()?;
    while has_more {
        if json.key()? == TYPE_KEY {
            return json.string().map(Some);
        }
        json.skip_value()?;
        has_more = json.has_more("}")?;
    }
    Ok(None)
}

/// Puts the fields that end `out` into the order of their numbers, as serializers write them and as they decode fastest.
fn sort_fields(written: &mut [Written<'_>], out: &mut Vec<u8>) -> Result {
    let unsorted = written[0].bytes.start..out.len();
    written.sort_unstable_by_key(|one| one.field.number);
    let mut previous = None;
    for Written { field, bytes } in &*written {
        ensure(
            previous != Some(field.number),
            format_args!("{} is given twice", field.name),
        )?;
        previous = Some(field.number);
        out.extend_from_within(bytes.clone());
    }
    out.drain(unsorted);
    Ok(())
}

/// Each required field must be set, and at most one of each oneof. `written` is sorted.
fn check_fields(table: &Table, written: &[Written<'_>]) -> Result {
    if table.required > 0 {
        for field in table.fields.iter().filter(|field| field.is_required) {
            if written
                .binary_search_by_key(&field.number, |one| one.field.number)
                .is_err()
            {
                return Err(table.lacks(field));
            }
        }
    }
    let members = written
        .iter()
        .map(|one| one.field)
        .filter(|field| field.oneof.is_some());
    if members.clone().is_sorted_by(|a, b| a.oneof < b.oneof) {
        return Ok(());
    }
    let mut chosen = std::collections::BTreeMap::new();
    for field in members {
        if let Some(rival) = chosen.insert(field.oneof, &field.name) {
            return Err(invalid(format_args!(
                "{rival} and {} are in the same oneof; give only one",
                field.name
            )));
        }
    }
    Ok(())
}
