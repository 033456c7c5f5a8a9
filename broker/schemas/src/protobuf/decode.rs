//! From a record straight to the text of JSON. A field may occur anywhere and often, so in general each message is first split and
//! sorted. Serializers write fields in the order of their numbers, and one pass over such a record is tried first.

use super::record::{Field, Form, Table, Tables};
use super::{Result, ensure};
use crate::{DEPTH_MAX, OUTPUT_BYTES_MAX, invalid, text::quote, varint};
use base64::{display::Base64Display, prelude::BASE64_STANDARD};
use bytes::Buf;
use prost_reflect::prost::encoding::{self as wire, WireType};
use prost_reflect::{DynamicMessage, prost_types::field_descriptor_proto::Type};

/// Bounds time and memory. A byte read, a byte of the stack and a field visited each cost 1.
const COST_MAX: usize = 64 << 20;
const LARGE: &str = "it is too large, or has over 64 levels";
/// Ends the first pass, and is never shown.
const UNUSUAL: &str = "";

/// An occurrence of a field: slot, content, number. Or a key of a map: bits, text, place of its entry.
type Item<'a> = (u64, &'a [u8], usize);
/// Places in the stack.
type Run = std::ops::Range<usize>;

struct Decoder<'a> {
    tables: &'a Tables,
    stack: Vec<Item<'a>>,
    out: &'a mut Vec<u8>,
    end: usize,
    cost: usize,
    expects_order: bool,
}

pub(super) fn decode(tables: &Tables, table: &Table, data: &[u8], out: &mut Vec<u8>) -> Result {
    // The first cost keeps a record under 4 MiB, and so bounds what a single value prints.
    let (start, cost) = (out.len(), data.len() * 16);
    let mut decoder = Decoder {
        tables,
        stack: Vec::new(),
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
    (decoder.cost, decoder.expects_order) = (cost, false);
    decoder.stack.clear();
    decoder.stack.push((0, data, 0));
    decoder.message(table, 0..1, 1).map(|()| _ = out.pop())
}

/// These methods end each value with a comma, which a closing bracket replaces.
impl<'a> Decoder<'a> {
    /// Fails unless the fields are known, in order and no groups, no single scalar repeats, and no oneof has two members.
    fn in_order(&mut self, table: &Table, mut data: &'a [u8], depth: usize) -> Result {
        self.cost += data.len() + table.fields.len();
        ensure(self.cost <= COST_MAX, LARGE)?;
        self.out.push(b'{');
        let mut oneofs = 0u64;
        for field in &table.fields {
            let mut next = take(field, &mut data);
            if next.is_none() && !field.is_always_shown {
                continue;
            }
            if field.slot != u64::from(field.number) {
                let oneof = 1 << (field.slot % 64);
                ensure(oneofs & oneof == 0, UNUSUAL)?;
                oneofs |= oneof;
            }
            self.out.extend_from_slice(field.label.as_bytes());
            if field.target < self.tables.messages.len() {
                let start = self.stack.len();
                while let Some(own) = next {
                    self.stack.push((field.slot, own, field.number as usize));
                    self.cost += size_of::<Item<'_>>();
                    ensure(self.cost <= COST_MAX, LARGE)?;
                    next = take(field, &mut data);
                }
                self.field(field, start..self.stack.len(), depth)?;
                self.stack.truncate(start);
            } else if field.is_list {
                self.out.push(b'[');
                while let Some(own) = next {
                    self.cost += size_of::<Item<'_>>();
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
            let mut data = self.stack[part].1;
            self.cost += data.len();
            while !data.is_empty() && self.cost <= COST_MAX {
                let (number, kind) = wire::decode_key(&mut data).map_err(invalid)?;
                let own = content(number, kind, &mut data)?;
                if let Ok(at) = table.fields.binary_search_by_key(&number, |one| one.number) {
                    let field = &table.fields[at];
                    if !field.accepts(kind) {
                        return Err(invalid(format!("{} wrong wire type", field.label)));
                    }
                    self.stack.push((field.slot, own, number as usize));
                    self.cost += size_of::<Item<'_>>();
                }
            }
        }
        self.cost += table.fields.len();
        ensure(self.cost <= COST_MAX, LARGE)?;
        self.stack[start..].sort_unstable_by_key(|one| (one.0, one.1.as_ptr()));
        Ok(start..self.stack.len())
    }

    /// The occurrences of a field that no other member of its oneof follows.
    fn find(&self, field: &Field, all: &Run) -> Run {
        let end = all.start + self.stack[all.clone()].partition_point(|one| one.0 <= field.slot);
        let is_own = |at: &usize| self.stack[*at].2 == field.number as usize;
        end - (all.start..end).rev().take_while(is_own).count()..end
    }

    fn last(&self, run: Run) -> &'a [u8] {
        self.stack[run].last().map_or(&[], |one| one.1)
    }

    fn message(&mut self, table: &Table, parts: Run, depth: usize) -> Result {
        ensure(depth <= DEPTH_MAX, LARGE)?;
        if self.expects_order && table.form == Form::Plain && parts.len() == 1 {
            return self.in_order(table, self.last(parts), depth);
        }
        let all = self.split(table, parts.clone())?;
        match (&table.form, &table.fields[..]) {
            (Form::Text(kind), [seconds, nanos]) if kind.name() == "Timestamp" => {
                let [seconds, nanos] =
                    [seconds, nanos].map(|one| bits(one, &mut self.last(self.find(one, &all))));
                let (seconds, nanos) = (seconds? as i64, nanos? as i32);
                ensure(
                    (-62_135_596_800..253_402_300_800).contains(&seconds),
                    "timestamp out of range",
                )?;
                self.quote(prost_reflect::prost_types::Timestamp { seconds, nanos })?;
            }
            (Form::Text(kind), _) => {
                let data = Vec::from_iter(self.stack[parts].iter().flat_map(|one| one.1).copied());
                ensure(data.len() <= 64 << 10, LARGE)?;
                self.print(DynamicMessage::decode(kind.clone(), &*data).map_err(invalid)?)?;
            }
            (Form::Bare, fields) => {
                let mut runs = fields.iter().map(|one| (one, self.find(one, &all)));
                match runs.find(|(one, run)| one.is_always_shown || !run.is_empty()) {
                    Some((field, run)) => self.field(field, run, depth)?,
                    None => self.print(())?,
                }
            }
            (Form::Any, [url, value]) => self.any(url, value, &all, depth)?,
            (_, fields) => {
                self.out.push(b'{');
                for field in fields {
                    let run = self.find(field, &all);
                    if field.is_always_shown || !run.is_empty() {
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

    /// The value of an unknown type is shown as bytes.
    fn any(&mut self, url: &Field, value: &Field, all: &Run, depth: usize) -> Result {
        let url = str::from_utf8(self.last(self.find(url, all))).map_err(invalid)?;
        let (tables, run) = (self.tables, self.find(value, all));
        let last = run.start.max(run.end - 1)..run.end;
        self.out.extend_from_slice(b"{\"@type\":");
        self.print(url)?;
        let table = url.rsplit_once('/').and_then(|(_, name)| tables.get(name));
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
        self.close(b'}')
    }

    fn field(&mut self, field: &Field, run: Run, depth: usize) -> Result {
        let table = self.tables.messages.get(field.target);
        match (table, field.is_list) {
            (None, false) => return self.scalar(field, &mut self.last(run)),
            (Some(table), false) => return self.message(table, run, depth + 1),
            (Some(table), _) if table.form == Form::Entry => return self.map(table, run, depth),
            _ => self.out.push(b'['),
        }
        for at in run {
            match table {
                Some(table) => self.message(table, at..at + 1, depth + 1)?,
                None => self.scalars(field, self.stack[at].1)?,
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
        let (key, value, start) = (&entry.fields[0], &entry.fields[1], self.stack.len());
        for at in run {
            let all = self.split(entry, at..at + 1)?;
            let mut data = self.last(self.find(key, &all));
            self.stack.truncate(all.start);
            self.stack.push((bits(key, &mut data)?, data, at));
        }
        self.stack[start..].sort_unstable();
        self.out.push(b'{');
        for at in start..self.stack.len() {
            let ((bits, text, place), quote) = (self.stack[at], self.out.len());
            if (self.stack.get(at + 1)).is_none_or(|next| (next.0, next.1) != (bits, text)) {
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
        let symbol = || self.tables.symbols.get(&(field.target, bits as i32));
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
            Type::Enum if let Some(symbol) = symbol() => self.print(symbol),
            _ => self.print(bits as i32),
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
fn content<'a>(number: u32, kind: WireType, data: &mut &'a [u8]) -> Result<&'a [u8]> {
    if matches!(kind, WireType::StartGroup | WireType::EndGroup) {
        let all = *data;
        wire::skip_field(kind, number, data, Default::default()).map_err(invalid)?;
        return Ok(&all[..all.len() - data.len() - wire::key_len(number)]);
    }
    sized(kind, data).ok_or_else(|| invalid("the record ends early; is this its schema?"))
}

/// Takes a number, cut to the width of its type; 0 if there is none.
#[inline(always)]
fn bits(field: &Field, data: &mut &[u8]) -> Result<u64> {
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
