//! From a record straight to the text of JSON. A field may occur anywhere and often, so in general each message is first split and
//! sorted. Serializers write fields in the order of their numbers, and one pass over such a record is tried first.

use super::tables::{Field, Form, Symbols, TIMESTAMP_SECONDS, Table, Tables};
use super::{Result, ensure};
use crate::{DEPTH_MAX, OUTPUT_BYTES_MAX, invalid, text::quote, varint};
use base64::{display::Base64Display, prelude::BASE64_STANDARD};
use bytes::Buf;
use prost_reflect::prost::encoding::{self as wire, WireType};
use prost_reflect::{DynamicMessage, prost_types::field_descriptor_proto::Type};

/// Bounds time and memory. A byte read and a field visited each cost 1.
const COST_MAX: usize = 64 << 20;
/// The cost of an occurrence, which covers its bytes in the stack.
const ITEM_COST: usize = 32;
const LARGE: &str = "it is too large, or has over 64 levels";
/// Ends the first pass, and is never shown.
const UNUSUAL: &str = "";

/// An occurrence of a field in a record.
#[derive(Clone, Copy)]
struct Item<'a> {
    slot: u32,
    number: u32,
    content: &'a [u8],
}

impl<'a> Item<'a> {
    fn new(field: &Field, content: &'a [u8]) -> Self {
        Self {
            slot: field.slot(),
            number: field.number,
            content,
        }
    }
}

/// The key of an entry of a map, which is either a number or a text, and the entry's place in the stack.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key<'a> {
    bits: u64,
    text: &'a [u8],
    place: usize,
}

/// Places in the stack.
type Run = std::ops::Range<usize>;

struct Decoder<'a> {
    schema: &'a Tables,
    /// Those of the present message, which inside an `Any` may be the built-in ones.
    tables: &'a Tables,
    stack: Vec<Item<'a>>,
    /// The keys of the open maps, the innermost last.
    keys: Vec<Key<'a>>,
    out: &'a mut Vec<u8>,
    end: usize,
    cost: usize,
    expects_order: bool,
}

pub(super) fn decode(tables: &Tables, table: &Table, data: &[u8], out: &mut Vec<u8>) -> Result {
    // The first cost keeps a record under 4 MiB, and so bounds what a single value prints.
    let (start, cost) = (out.len(), data.len() * 16);
    let mut decoder = Decoder {
        schema: tables,
        tables,
        stack: Vec::new(),
        keys: Vec::new(),
        out,
        end: start + OUTPUT_BYTES_MAX,
        cost,
        expects_order: true,
    };
    if table.form == Form::Plain && decoder.in_order(table, data, 1).is_ok() {
        out.pop();
        return Ok(());
    }
    // The whole record again: a second attempt at every level would take exponential time.
    decoder.out.truncate(start);
    (decoder.tables, decoder.cost, decoder.expects_order) = (tables, cost, false);
    decoder.stack.clear();
    decoder.keys.clear();
    decoder.stack.push(Item {
        slot: 0,
        number: 0,
        content: data,
    });
    decoder.message(table, 0..1, 1).map(|()| _ = out.pop())
}

/// These methods end each value with a comma, which a closing bracket replaces.
impl<'a> Decoder<'a> {
    /// Fails unless the fields are known, in order and no groups, and neither a single scalar nor a oneof repeats.
    fn in_order(&mut self, table: &Table, mut data: &'a [u8], depth: usize) -> Result {
        self.cost += data.len() + table.fields.len();
        ensure(self.cost <= COST_MAX, LARGE)?;
        self.out.push(b'{');
        let mut last_oneof = None;
        for field in &table.fields {
            let mut next = take(field, &mut data);
            if next.is_none() && field.has_presence {
                continue;
            }
            if field.oneof.is_some() {
                ensure(last_oneof < field.oneof, UNUSUAL)?;
                last_oneof = field.oneof;
            }
            self.out.extend_from_slice(field.label.as_bytes());
            if field.message.is_some() {
                let start = self.stack.len();
                while let Some(own) = next {
                    self.stack.push(Item::new(field, own));
                    self.cost += ITEM_COST;
                    ensure(self.cost <= COST_MAX, LARGE)?;
                    next = take(field, &mut data);
                }
                self.field(field, start..self.stack.len(), depth)?;
                self.stack.truncate(start);
            } else if field.is_list {
                // An extension is left out if its list turns out to be empty.
                ensure(!field.has_presence, UNUSUAL)?;
                self.out.push(b'[');
                while let Some(own) = next {
                    self.cost += ITEM_COST;
                    self.scalars(field, own)?;
                    next = take(field, &mut data);
                }
                self.close(b']')?;
            } else {
                self.scalar(field, &mut next.unwrap_or_default())?;
            }
        }
        ensure(data.is_empty() && self.cost <= COST_MAX, UNUSUAL)?;
        self.close(b'}')
    }

    /// Pushes the known fields of all `parts` of a message, by slot and then as they were written.
    fn split(&mut self, table: &Table, parts: Run) -> Result<Run> {
        let start = self.stack.len();
        for part in parts {
            let mut data = self.stack[part].content;
            self.cost += data.len();
            while !data.is_empty() && self.cost <= COST_MAX {
                let (number, kind) = wire::decode_key(&mut data).map_err(invalid)?;
                let own = content(number, kind, &mut data)?;
                if let Some(field) = table.field(number) {
                    if !field.accepts(kind) {
                        return Err(invalid(format!("{} wrong wire type", field.label)));
                    }
                    // In a map, an unknown value drops the whole entry.
                    if table.form == Form::Entry || !is_void(field, own) {
                        self.stack.push(Item::new(field, own));
                    }
                    self.cost += ITEM_COST;
                }
            }
        }
        self.cost += table.fields.len();
        ensure(self.cost <= COST_MAX, LARGE)?;
        self.stack[start..].sort_unstable_by_key(|one| (one.slot, one.content.as_ptr()));
        Ok(start..self.stack.len())
    }

    /// The occurrences of a field that no other member of its oneof follows.
    fn find(&self, field: &Field, all: &Run) -> Run {
        let end =
            all.start + self.stack[all.clone()].partition_point(|one| one.slot <= field.slot());
        let is_own = |at: &usize| self.stack[*at].number == field.number;
        end - (all.start..end).rev().take_while(is_own).count()..end
    }

    fn last(&self, run: Run) -> &'a [u8] {
        self.stack[run].last().map_or(&[], |one| one.content)
    }

    fn message(&mut self, table: &Table, parts: Run, depth: usize) -> Result {
        ensure(depth <= DEPTH_MAX, LARGE)?;
        if self.expects_order && table.form == Form::Plain && parts.len() == 1 {
            return self.in_order(table, self.last(parts), depth);
        }
        let all = self.split(table, parts.clone())?;
        match (&table.form, &table.fields[..]) {
            (Form::Timestamp, [seconds, nanos]) => {
                let [seconds, nanos] =
                    [seconds, nanos].map(|one| bits(one, &mut self.last(self.find(one, &all))));
                let (seconds, nanos) = (seconds? as i64, nanos? as i32);
                ensure(
                    TIMESTAMP_SECONDS.contains(&seconds),
                    "timestamp out of range",
                )?;
                self.quote(prost_reflect::prost_types::Timestamp { seconds, nanos })?;
            }
            (Form::Duration | Form::FieldMask, _) => {
                let data = Vec::from_iter(
                    self.stack[parts]
                        .iter()
                        .flat_map(|one| one.content)
                        .copied(),
                );
                ensure(data.len() <= 64 << 10, LARGE)?;
                self.print(
                    DynamicMessage::decode(table.descriptor.clone(), &*data).map_err(invalid)?,
                )?;
            }
            (Form::Bare, [only]) => self.field(only, self.find(only, &all), depth)?,
            (Form::Value, fields) => self.value(fields, &all, depth)?,
            (Form::Any, [url, value]) => self.any(url, value, &all, depth)?,
            (_, fields) => {
                self.out.push(b'{');
                for field in fields {
                    let run = self.find(field, &all);
                    if !field.has_presence || !run.is_empty() {
                        self.out.extend_from_slice(field.label.as_bytes());
                        self.field(field, run, depth)?;
                    }
                }
                self.close(b'}')?;
            }
        }
        self.stack.truncate(all.start);
        Ok(())
    }

    /// A `Value` is shown as the member that is set.
    fn value(&mut self, members: &[Field], all: &Run, depth: usize) -> Result {
        let Some(field) = members
            .iter()
            .find(|field| !self.find(field, all).is_empty())
        else {
            return self.print(());
        };
        let run = self.find(field, all);
        if field.kind == Type::Double {
            // As "NaN" it could not be told from a string.
            let number = f64::from_bits(bits(field, &mut self.last(run.clone()))?);
            ensure(
                number.is_finite(),
                "a Value has a number that JSON cannot show",
            )?;
        }
        self.field(field, run, depth)
    }

    /// The value of an unknown type is shown as bytes.
    fn any(&mut self, url: &Field, value: &Field, all: &Run, depth: usize) -> Result {
        let url = str::from_utf8(self.last(self.find(url, all))).map_err(invalid)?;
        let (schema, outer, run) = (self.schema, self.tables, self.find(value, all));
        if url.is_empty() && self.last(run.clone()).is_empty() {
            self.out.push(b'{');
            return self.close(b'}');
        }
        let last = run.start.max(run.end - 1)..run.end;
        self.out.extend_from_slice(b"{\"@type\":");
        self.print(url)?;
        let (tables, table) = schema.by_url(url).unzip();
        self.tables = tables.unwrap_or(outer);
        if let Some(table) = table.filter(|one| one.form == Form::Plain) {
            // The fields join the open object.
            let brace = self.out.len();
            self.message(table, last, depth + 1)?;
            self.out.remove(brace);
            self.out.truncate(self.out.len() - 2);
        } else {
            self.out.extend_from_slice(b"\"value\":");
            match table {
                Some(table) => self.message(table, last, depth + 1)?,
                None => self.field(value, last, depth)?,
            }
        }
        self.tables = outer;
        self.close(b'}')
    }

    fn field(&mut self, field: &Field, run: Run, depth: usize) -> Result {
        let table = self.tables.of(field);
        match (table, field.is_list) {
            (None, false) => return self.scalar(field, &mut self.last(run)),
            (Some(table), false) => return self.message(table, run, depth + 1),
            (Some(table), _) if table.form == Form::Entry => return self.map(table, run, depth),
            _ => self.out.push(b'['),
        }
        for at in run {
            match table {
                Some(table) => self.message(table, at..at + 1, depth + 1)?,
                None => self.scalars(field, self.stack[at].content)?,
            }
        }
        self.close(b']')
    }

    /// One element of a list, or any number of packed ones.
    #[inline(always)]
    fn scalars(&mut self, field: &Field, mut data: &[u8]) -> Result {
        if !field.is_number() {
            return self.scalar(field, &mut data);
        }
        while !data.is_empty() {
            self.scalar(field, &mut data)?;
        }
        Ok(())
    }

    /// Of entries with equal keys the last one counts.
    fn map(&mut self, entry: &Table, run: Run, depth: usize) -> Result {
        let (key, value, start) = (&entry.fields[0], &entry.fields[1], self.keys.len());
        for at in run {
            let all = self.split(entry, at..at + 1)?;
            let mut data = self.last(self.find(key, &all));
            let found = self.find(value, &all);
            if found.is_empty() || !is_void(value, self.last(found)) {
                let bits = bits(key, &mut data)?;
                self.keys.push(Key {
                    bits,
                    text: data,
                    place: at,
                });
            }
            self.stack.truncate(all.start);
        }
        self.keys[start..].sort_unstable();
        self.out.push(b'{');
        for at in start..self.keys.len() {
            let (Key { bits, text, place }, quote) = (self.keys[at], self.out.len());
            if self
                .keys
                .get(at + 1)
                .is_none_or(|next| (next.bits, next.text) != (bits, text))
            {
                let all = self.split(entry, place..place + 1)?;
                self.scalar(key, &mut self.last(self.find(key, &all)))?;
                if self.out[quote] != b'"' {
                    self.out.insert(quote, b'"');
                    self.close(b'"')?;
                }
                self.out.pop();
                self.out.push(b':');
                self.field(value, self.find(value, &all), depth)?;
                self.stack.truncate(all.start);
            }
        }
        self.keys.truncate(start);
        self.close(b'}')
    }

    #[inline(always)]
    fn scalar(&mut self, field: &Field, data: &mut &[u8]) -> Result {
        if field.kind == Type::String {
            quote(data, self.out)?;
            return self.comma();
        }
        let bits = bits(field, data)?;
        let zigzag = (bits >> 1) as i64 ^ -((bits & 1) as i64);
        match field.kind {
            Type::Bytes => self.quote(Base64Display::new(data, &BASE64_STANDARD)),
            Type::Bool => self.print(bits == 1),
            Type::Float => self.real(f32::from_bits(bits as u32)),
            Type::Double => self.real(f64::from_bits(bits)),
            Type::Int64 | Type::Sfixed64 => self.quote(bits as i64),
            Type::Uint64 | Type::Fixed64 => self.quote(bits),
            Type::Sint64 => self.quote(zigzag),
            Type::Sint32 => self.print(zigzag),
            Type::Uint32 | Type::Fixed32 => self.print(bits),
            Type::Enum if let Some(symbols) = &field.symbols => {
                self.symbol(field, symbols, bits as i32)
            }
            _ => self.print(bits as i32),
        }
    }

    fn symbol(&mut self, field: &Field, symbols: &Symbols, number: i32) -> Result {
        match symbols.names.get(&number) {
            _ if symbols.is_null => self.print(()),
            Some(name) => self.print(name),
            None if symbols.is_closed && field.is_list => Ok(()),
            // The second pass leaves the field out.
            None if symbols.is_closed && self.expects_order => Err(invalid(UNUSUAL)),
            None => self.print(number),
        }
    }

    fn real(&mut self, number: impl serde::Serialize + Into<f64> + Copy) -> Result {
        match number.into() {
            wide if wide.is_finite() => self.print(number),
            wide if wide.is_nan() => self.print("NaN"),
            wide => self.print(if wide > 0.0 { "Infinity" } else { "-Infinity" }),
        }
    }

    fn quote(&mut self, value: impl std::fmt::Display) -> Result {
        self.print(format_args!("{value}"))
    }

    fn print(&mut self, value: impl serde::Serialize) -> Result {
        serde_json::to_writer(&mut *self.out, &value).map_err(invalid)?;
        self.comma()
    }

    #[inline(always)]
    fn comma(&mut self) -> Result {
        self.out.push(b',');
        ensure(self.out.len() <= self.end, "as JSON it exceeds 16 MiB")
    }

    #[inline(always)]
    fn close(&mut self, bracket: u8) -> Result {
        self.out.pop_if(|last| *last == b',');
        self.out.push(bracket);
        self.comma()
    }
}

/// Whether an occurrence gives its field no value: it is an empty packed list, or has only numbers that a closed enum lacks.
#[inline]
pub(super) fn is_void(field: &Field, mut content: &[u8]) -> bool {
    if let Some(symbols) = &field.symbols {
        while !content.is_empty() {
            if varint(&mut content).is_none_or(|bits| symbols.allows(bits as i32)) {
                return false;
            }
        }
    }
    content.is_empty() && field.is_number()
}

/// Takes the content of the next field, if it is this one and well-formed.
#[inline(always)]
fn take<'a>(field: &Field, data: &mut &'a [u8]) -> Option<&'a [u8]> {
    let mut rest = *data;
    let key = varint(&mut rest).filter(|key| key >> 3 == u64::from(field.number))?;
    let kind = match key & 7 {
        kind if kind == field.wire as u64 => field.wire,
        2 if field.accepts(WireType::LengthDelimited) => WireType::LengthDelimited,
        _ => return None,
    };
    let own = sized(kind, &mut rest)?;
    *data = rest;
    Some(own)
}

/// Like [`content`], but not for groups.
#[inline(always)]
fn sized<'a>(kind: WireType, data: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = if kind == WireType::LengthDelimited {
        varint(data)? as usize
    } else if kind == WireType::Varint {
        1 + data.iter().position(|byte| *byte < 0x80)?
    } else if kind == WireType::SixtyFourBit {
        8
    } else {
        (kind == WireType::ThirtyTwoBit).then_some(4)?
    };
    data.split_off(..length)
}

/// Takes the content of a field, without its length or the end of its group.
pub(super) fn content<'a>(number: u32, kind: WireType, data: &mut &'a [u8]) -> Result<&'a [u8]> {
    if matches!(kind, WireType::StartGroup | WireType::EndGroup) {
        let all = *data;
        wire::skip_field(kind, number, data, Default::default()).map_err(invalid)?;
        return Ok(&all[..all.len() - data.len() - wire::key_len(number)]);
    }
    sized(kind, data).ok_or_else(|| invalid("the record ends early; is this its schema?"))
}

/// Takes a number, cut to the width of its type; 0 if there is none.
#[inline(always)]
pub(super) fn bits(field: &Field, data: &mut &[u8]) -> Result<u64> {
    Ok(match (field.wire, field.kind) {
        _ if data.is_empty() || !field.is_number() => 0,
        (WireType::ThirtyTwoBit, _) => data.try_get_u32_le().map_err(invalid)?.into(),
        (WireType::SixtyFourBit, _) => data.try_get_u64_le().map_err(invalid)?,
        (_, kind) => match (varint(data), kind) {
            (None, _) => return Err(invalid("invalid varint")),
            (Some(bits), Type::Int64 | Type::Uint64 | Type::Sint64) => bits,
            (Some(bits), Type::Bool) => bits.min(1),
            (Some(bits), _) => bits & 0xffff_ffff,
        },
    })
}
