//! Checks a record as Protobuf's runtimes do when they parse it. They give well-known types no meaning and leave an `Any` packed, so
//! a valid record need not have a form in JSON.

use super::decode::{bits, content, is_void};
use super::tables::{Field, Form, Table, Tables};
use super::{Result, ensure};
use crate::invalid;
use prost_reflect::Syntax;
use prost_reflect::prost::encoding::{WireType, decode_key};
use prost_reflect::prost_types::field_descriptor_proto::Type;
use std::collections::{BTreeMap, BTreeSet};

/// The levels below the record's own message that the runtimes of C++, Java and Python parse. The entries of maps count.
const NESTING_MAX: usize = 100;
/// The parts of single fields that a message and those around it may have together. Their lists take up to 8 MiB.
const PARTS_MAX: usize = 1 << 18;

pub(super) fn validate(tables: &Tables, table: &Table, data: &[u8]) -> Result {
    if check_occurrences(tables, table, data, 0)? {
        check_required(tables, table, &[data], PARTS_MAX)?;
    }
    Ok(())
}

/// Takes an occurrence. `None` if its field is unknown, as one with another wire type is.
#[inline(always)]
fn take<'t, 'd>(table: &'t Table, data: &mut &'d [u8]) -> Result<Option<(&'t Field, &'d [u8])>> {
    let (number, kind) = decode_key(data).map_err(invalid)?;
    let own = content(number, kind, data)?;
    ensure(
        kind != WireType::Varint || own.len() <= 10,
        "invalid varint",
    )?;
    let field = table.field(number).filter(|field| field.accepts(kind));
    Ok(field.map(|field| (field, own)))
}

/// The value of a map's entry. If the entry leaves it out, it counts as empty.
fn entry_value(table: &Table) -> Option<&Field> {
    if table.form == Form::Entry {
        table.field(2)
    } else {
        None
    }
}

/// Also checks the occurrences that later ones replace. Returns whether any of the messages has required fields.
fn check_occurrences(
    tables: &Tables,
    table: &Table,
    mut data: &[u8],
    depth: usize,
) -> Result<bool> {
    ensure(depth <= NESTING_MAX, "it has over 100 nested messages")?;
    let value = entry_value(table).and_then(|field| tables.of(field));
    let mut has_required = table.required > 0 || value.is_some_and(|value| value.required > 0);
    while !data.is_empty() {
        let Some((field, mut own)) = take(table, &mut data)? else {
            continue;
        };
        if let Some(inner) = tables.of(field) {
            has_required |= check_occurrences(tables, inner, own, depth + 1)?;
        } else if field.kind == Type::String {
            let is_proto2 = || table.descriptor.parent_file().syntax() == Syntax::Proto2;
            ensure(
                str::from_utf8(own).is_ok() || is_proto2(),
                "a string is not UTF-8",
            )?;
        } else if field.is_number() {
            while !own.is_empty() {
                bits(field, &mut own)?;
            }
        }
    }
    Ok(has_required)
}

/// The `parts` of a message are merged, so any of them can have a required field. They have passed [`check_occurrences`].
fn check_required(
    tables: &Tables,
    table: &Table,
    parts: &[&[u8]],
    mut parts_left: usize,
) -> Result {
    let mut present = BTreeSet::new();
    // By slot, the single field that is set last, with the parts of its message.
    let mut singles = BTreeMap::<u32, (&Field, Vec<&[u8]>)>::new();
    if let Some(field) = entry_value(table) {
        singles.insert(field.slot(), (field, Vec::new()));
    }
    for mut data in parts.iter().copied() {
        while !data.is_empty() {
            let taken = take(table, &mut data)?;
            let Some((field, own)) = taken.filter(|(field, own)| !is_void(field, own)) else {
                continue;
            };
            if field.is_required {
                present.insert(field.number);
            }
            match tables.of(field) {
                Some(inner) if field.is_list => check_required(tables, inner, &[own], parts_left)?,
                Some(_) => {
                    let single = singles.entry(field.slot()).or_insert((field, Vec::new()));
                    if single.0.number != field.number {
                        *single = (field, Vec::new());
                    }
                    if !own.is_empty() {
                        ensure(parts_left > 0, "its messages are split into too many parts")?;
                        parts_left -= 1;
                        single.1.push(own);
                    }
                }
                None => {
                    singles.remove(&field.slot());
                }
            }
        }
    }
    let is_missing = |field: &&Field| field.is_required && !present.contains(&field.number);
    if present.len() < table.required
        && let Some(field) = table.fields.iter().find(is_missing)
    {
        return Err(table.lacks(field));
    }
    for (field, inner_parts) in singles.into_values() {
        if let Some(inner) = tables.of(field) {
            check_required(tables, inner, &inner_parts, parts_left)?;
        }
    }
    Ok(())
}
