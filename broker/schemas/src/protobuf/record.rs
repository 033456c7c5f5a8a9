//! Which message of a schema a record is.

use super::tables::{Table, Tables};
use super::{Protobuf, Result, decode, encode, validate};
use crate::{Message, invalid, varint};
use prost_reflect::prost::encoding::encode_varint;

impl Protobuf {
    pub(crate) fn decode(&self, mut data: &[u8], of: Message<'_>, out: &mut Vec<u8>) -> Result {
        let table = self.message_of(&mut data, of)?;
        decode::decode(self.tables(), table, data, out)
    }

    pub(crate) fn validate(&self, mut data: &[u8], of: Message<'_>) -> Result {
        let table = self.message_of(&mut data, of)?;
        validate::validate(self.tables(), table, data)
    }

    /// After an error `out` is as it was.
    pub(crate) fn encode(&self, json: &str, of: Message<'_>, out: &mut Vec<u8>) -> Result {
        let (table, start) = (self.named(of.name)?, out.len());
        if of.is_indexed {
            put_indexes(&table.indexes, out);
        }
        encode::encode(self.tables(), table, json, out).inspect_err(|_| out.truncate(start))
    }

    pub(super) fn tables(&self) -> &Tables {
        let build = || Box::new(Tables::new(&self.file, &self.implicit_entries));
        self.tables.get_or_init(build).as_ref()
    }

    fn message_of(&self, data: &mut &[u8], of: Message<'_>) -> Result<&Table> {
        if !of.is_indexed {
            return self.named(of.name);
        }
        take_indexes(self.tables(), data).ok_or_else(|| invalid("unknown message indexes"))
    }

    fn named(&self, name: Option<&str>) -> Result<&Table> {
        let tables = self.tables();
        let own = |name: &str| tables.get(name).filter(|table| !table.indexes.is_empty());
        let found = match name {
            Some(name) => {
                own(name).or_else(|| own(&format!("{}.{name}", self.file.package_name())))
            }
            None => tables.top.first().map(|place| &tables.messages[*place]),
        };
        found.ok_or_else(|| invalid(format!("the file has no message {}", name.unwrap_or(""))))
    }
}

/// The count and the indexes are zigzag varints. The first message of a file is written as no indexes.
fn put_indexes(indexes: &[usize], out: &mut Vec<u8>) {
    if matches!(indexes, [0]) {
        out.push(0);
        return;
    }
    encode_varint(2 * indexes.len() as u64, out);
    for index in indexes {
        encode_varint(2 * *index as u64, out);
    }
}

fn take_indexes<'a>(tables: &'a Tables, data: &mut &[u8]) -> Option<&'a Table> {
    let mut next = || Some(varint(data).filter(|zigzag| zigzag.is_multiple_of(2))? as usize / 2);
    let count = next()?;
    let first = if count == 0 { 0 } else { next()? };
    let mut table = &tables.messages[*tables.top.get(first)?];
    for _ in 1..count {
        table = nested(tables, table, next()?)?;
    }
    Some(table)
}

/// The text decides. An index that names no message there comes from a producer that has counted in its own copy of the file:
/// either no entries of maps, or all.
fn nested<'a>(tables: &'a Tables, outer: &Table, index: usize) -> Option<&'a Table> {
    let message = |place: &usize| {
        tables
            .messages
            .get(*place)
            .filter(|table| !table.is_of_map())
    };
    let declared = outer.declared.get(index).and_then(message);
    declared
        .or_else(|| outer.nested.iter().filter_map(message).nth(index))
        .or_else(|| outer.nested.get(index).and_then(message))
}
