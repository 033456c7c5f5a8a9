//! Records as JSON.

use super::{Protobuf, Result, ensure, print::items};
use crate::{DEPTH_MAX, Message, OUTPUT_BYTES_MAX, invalid, parse_json};
use prost_reflect::prost::encoding::{WireType, decode_key, decode_varint, encode_varint};
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions, prost::Message as _};
use std::io;

const COST_MAX: usize = 64 << 20;

impl Protobuf {
    pub(crate) fn decode(&self, mut data: &[u8], of: Message<'_>, out: &mut Vec<u8>) -> Result {
        let kind = match of.is_indexed {
            true => (self.indexed(&mut data)).ok_or_else(|| invalid("unknown message indexes"))?,
            false => self.named(of.name)?,
        };
        let mut cost = data.len() * 16;
        self.weigh(data, 1, &mut cost);
        ensure(cost <= COST_MAX, "it is too large, or has over 64 levels")?;
        let message = DynamicMessage::decode(kind, data).map_err(invalid)?;
        let style = SerializeOptions::new().use_proto_field_name(true);
        let mut json = serde_json::Serializer::new(Bounded(out, OUTPUT_BYTES_MAX));
        let shown = message.serialize_with_options(&mut json, &style.skip_default_fields(false));
        shown.map_err(invalid)
    }

    pub(crate) fn encode(&self, json: &str, of: Message<'_>, out: &mut Vec<u8>) -> Result {
        let (kind, json) = (self.named(of.name)?, parse_json(json)?);
        let message = DynamicMessage::deserialize(kind.clone(), json).map_err(invalid)?;
        missing(&message).map_or(Ok(()), |name| Err(invalid(name + " is required")))?;
        // A path alternates tags and indexes. Their count and the indexes are zigzag varints; [0] is written as none.
        if of.is_indexed {
            let path = Some(kind.path()).filter(|path| path[1..] != [0]);
            encode_varint(path.map_or(0, <[_]>::len) as u64, out);
            (path.unwrap_or(&[]).chunks(2)).for_each(|at| encode_varint(2 * at[1] as u64, out));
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

    fn indexed(&self, data: &mut &[u8]) -> Option<MessageDescriptor> {
        let mut next = || Some(decode_varint(data).ok().filter(|n| n % 2 == 0)? as usize / 2);
        let count = next()?;
        let first = if count == 0 { 0 } else { next()? };
        (1..count).try_fold(self.file.messages().nth(first)?, |outer, _| {
            // Python counts the entry of a `map<>`, and Java does not.
            let (index, is_plain) = (next()?, |one: &MessageDescriptor| !one.is_map_entry());
            let counted = outer.child_messages().nth(index).filter(is_plain);
            counted.or_else(|| outer.child_messages().filter(is_plain).nth(index))
        })
    }

    /// Adds up the library's work and memory. All that reads as a message counts as one, so an `Any` hides nothing.
    fn weigh(&self, mut data: &[u8], depth: usize, cost: &mut usize) -> Option<()> {
        let (mut groups, each) = (0usize, self.message_cost);
        while !data.is_empty() && *cost <= COST_MAX && groups <= 100 {
            match decode_key(&mut data).ok()?.1 {
                WireType::Varint => _ = decode_varint(&mut data).ok()?,
                WireType::ThirtyTwoBit => data = data.get(4..)?,
                WireType::SixtyFourBit => data = data.get(8..)?,
                // Text may read as deep groups, so these are left to the library, which stops at 100.
                WireType::StartGroup => (groups, *cost) = (groups + 1, *cost + each),
                WireType::EndGroup => groups = groups.checked_sub(1)?,
                WireType::LengthDelimited => {
                    let (length, level) = (decode_varint(&mut data).ok()?, depth + groups);
                    let inner = data.split_off(..length as usize)?;
                    *cost += inner.len() + if level > DEPTH_MAX { COST_MAX } else { each };
                    self.weigh(inner, level + 1, cost);
                }
            }
        }
        None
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

/// The output, and the bytes that it may still take.
struct Bounded<'a>(&'a mut Vec<u8>, usize);

impl io::Write for Bounded<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let room = self.1.checked_sub(bytes.len());
        self.1 = room.ok_or_else(|| io::Error::other("as JSON it exceeds 16 MiB"))?;
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
