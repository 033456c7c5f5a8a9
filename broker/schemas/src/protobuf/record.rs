//! Which message a record is, the tables that decode it, and records from JSON.

use super::{Protobuf, Result, decode::decode, print::items};
use crate::{Message, invalid, parse_json};
use prost_reflect::prost::encoding::{WireType, decode_varint, encode_varint};
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MessageDescriptor, prost::Message as _};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Tables {
    /// The place of each message in `messages`. Enums are numbered after them.
    places: BTreeMap<String, usize>,
    top: Vec<usize>,
    pub(super) messages: Vec<Table>,
    pub(super) symbols: BTreeMap<(usize, i32), Option<String>>,
}

#[derive(Debug)]
pub(super) struct Table {
    pub(super) form: Form,
    /// By number, with extensions.
    pub(super) fields: Vec<Field>,
    inner: Vec<usize>,
}

#[derive(Debug, PartialEq)]
pub(super) enum Form {
    Plain,
    Entry,
    Any,
    Empty,
    /// Shown as its one value.
    Bare,
    /// A string that the library formats.
    Text(MessageDescriptor),
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) label: String,
    pub(super) number: u32,
    /// Shared by the members of a oneof.
    pub(super) slot: u64,
    pub(super) kind: Type,
    pub(super) wire: WireType,
    /// The place of its message or enum.
    pub(super) target: usize,
    pub(super) is_list: bool,
    pub(super) is_always_shown: bool,
}

impl Field {
    /// A list of numbers may be packed.
    pub(super) fn accepts(&self, kind: WireType) -> bool {
        kind == self.wire || (kind == WireType::LengthDelimited && self.is_list && self.is_number())
    }

    pub(super) fn is_number(&self) -> bool {
        !matches!(self.wire, WireType::LengthDelimited | WireType::StartGroup)
    }
}

impl Tables {
    fn new(file: &prost_reflect::FileDescriptor) -> Box<Self> {
        let (pool, mut all) = (file.parent_pool(), Box::<Self>::default());
        let names = pool.all_messages().map(|one| one.full_name().to_owned());
        all.places = names.zip(0..).collect();
        for (one, place) in pool.all_enums().zip(all.places.len()..) {
            all.places.insert(one.full_name().into(), place);
            let is_named = one.full_name() != "google.protobuf.NullValue";
            for value in one.values().filter_map(|any| one.get_value(any.number())) {
                let name = is_named.then(|| value.name().into());
                all.symbols.insert((place, value.number()), name);
            }
        }
        all.top = Vec::from_iter(file.messages().map(|one| all.places[one.full_name()]));
        all.messages = pool.all_messages().map(|one| all.table(&one)).collect();
        all
    }

    fn table(&self, of: &MessageDescriptor) -> Table {
        let field = |name: &str, raw: &super::Field, kind: Kind, is_always_shown| Field {
            label: format!("\"{name}\":"),
            number: raw.number() as u32,
            slot: raw.oneof_index.map_or(raw.number(), |index| !index) as u64,
            kind: raw.r#type(),
            wire: match raw.r#type() {
                Type::Group => WireType::StartGroup,
                _ => kind.wire_type(),
            },
            target: *(self.places.get(raw.type_name().trim_matches('.'))).unwrap_or(&usize::MAX),
            is_list: raw.label() == Label::Repeated,
            is_always_shown,
        };
        let mut fields = Vec::from_iter(of.fields().map(|one| {
            let raw = one.field_descriptor_proto();
            field(one.name(), raw, one.kind(), !one.supports_presence())
        }));
        for one in of.extensions() {
            let raw = one.field_descriptor_proto();
            fields.push(field(one.json_name(), raw, one.kind(), false));
        }
        fields.sort_by_key(|one| one.number);
        let standard = DescriptorPool::global().get_message_by_name(of.full_name());
        let form = standard.map_or(Form::Plain, |one| match of.name() {
            "Any" => Form::Any,
            "Empty" => Form::Empty,
            "Timestamp" | "Duration" | "FieldMask" => Form::Text(one),
            name if name == "Struct" || name.ends_with("Value") && name != "EnumValue" => {
                Form::Bare
            }
            _ => Form::Plain,
        });
        let is_entry = of.is_map_entry() && matches!(&fields[..], [_, value, ..] if !value.is_list);
        Table {
            form: if is_entry { Form::Entry } else { form },
            fields,
            inner: Vec::from_iter(of.child_messages().map(|one| self.places[one.full_name()])),
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<&Table> {
        self.messages.get(*self.places.get(name)?)
    }
}

impl Protobuf {
    pub(crate) fn decode(&self, mut data: &[u8], of: Message<'_>, out: &mut Vec<u8>) -> Result {
        let tables = self.tables.get_or_init(|| Tables::new(&self.file));
        let table = match (of.name, tables.top.first()) {
            _ if of.is_indexed => self.indexed(tables, &mut data),
            (None, Some(first)) => tables.messages.get(*first),
            _ => tables.get(self.named(of.name)?.full_name()),
        };
        let table = table.ok_or_else(|| invalid("unknown message indexes"))?;
        decode(tables, table, data, out)
    }

    pub(crate) fn encode(&self, json: &str, of: Message<'_>, out: &mut Vec<u8>) -> Result {
        let (kind, json) = (self.named(of.name)?, parse_json(json)?);
        let message = DynamicMessage::deserialize(kind.clone(), json).map_err(invalid)?;
        missing(&message).map_or(Ok(()), |name| Err(invalid(name + " is required")))?;
        // A path alternates tags and indexes. Their count and the indexes are zigzag varints; [0] is written as none.
        if of.is_indexed {
            let path = Some(kind.path()).filter(|path| path[1..] != [0]);
            encode_varint(path.map_or(0, <[_]>::len) as u64, out);
            let mut level = &self.file.file_descriptor_proto().message_type;
            for at in path.unwrap_or(&[]).chunks(2).map(|step| step[1] as usize) {
                let options = level[..at].iter().flat_map(|one| &one.options);
                let unwritten = options.filter(|one| one.map_entry() && !self.has_entries);
                encode_varint(2 * (at - unwritten.count()) as u64, out);
                level = &level[at].nested_type;
            }
        }
        message.encode(out).map_err(invalid)
    }

    fn named(&self, name: Option<&str>) -> Result<MessageDescriptor> {
        let (pool, package) = (self.file.parent_pool(), self.file.package_name());
        let find = |name: &str| pool.get_message_by_name(name);
        let either = |name| find(name).or_else(|| find(&format!("{package}.{name}")));
        let found = name.map_or_else(|| self.file.messages().next(), either);
        let own = found.filter(|one| one.parent_file() == self.file);
        own.ok_or_else(|| invalid(format!("the file has no message {}", name.unwrap_or(""))))
    }

    /// Java counts the messages that the text declares; Python also the entry of each `map<>`. The text decides if both fit.
    fn indexed<'a>(&self, tables: &'a Tables, data: &mut &[u8]) -> Option<&'a Table> {
        let mut next = || Some(decode_varint(data).ok().filter(|n| n % 2 == 0)? as usize / 2);
        let (count, table) = (next()?, |place: &usize| &tables.messages[*place]);
        let first = if count == 0 { 0 } else { next()? };
        (1..count).try_fold(table(tables.top.get(first)?), |outer, _| {
            let (index, is_plain) = (next()?, |one: &&Table| one.form != Form::Entry);
            let with = outer.inner.get(index).map(table).filter(is_plain);
            let without = outer.inner.iter().map(table).filter(is_plain).nth(index);
            with.filter(|_| self.has_entries).or(without).or(with)
        })
    }
}

/// A required field that is not set, at any level.
fn missing(message: &DynamicMessage) -> Option<String> {
    let kind = prost_reflect::ReflectMessage::descriptor(message);
    let own = (kind.fields()).find(|one| one.is_required() && !message.has_field(one));
    let mapped = message.fields().filter_map(|(_, value)| value.as_map());
    let listed = message.fields().flat_map(|(_, value)| items(value));
    let mut inner = listed.chain(mapped.flatten().map(|(_, value)| value));
    (own.map(|one| one.full_name().into())).or(inner.find_map(|one| missing(one.as_message()?)))
}
