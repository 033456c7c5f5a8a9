//! Checks a record as the decoder does, but writes and allocates nothing. A broker runs this on what is produced, so the work is
//! bounded by the size of the record, and not by that of its JSON.

use super::input::{ITEMS_MAX, Input};
use super::{Avro, Kind, Node, Result, decimal, require, within};
use crate::{DEPTH_MAX, Message, invalid};

/// Records of records of nulls take no bytes, and can have exponentially many fields. These limits bound them.
const FIELDS_PER_RECORD: usize = 1 << 16;
const FIELDS_PER_BYTE: usize = 2 * DEPTH_MAX;
/// Two for each byte of the largest batch.
const FIELDS_MAX: usize = 1 << 28;
/// Bounds the stack. The libraries have no other limit than theirs.
const LEVELS_MAX: usize = 256;

impl Avro {
    pub(crate) fn validate(&self, record: &[u8], message: Message<'_>) -> Result {
        if self.omits_length(message) {
            return check_bytes(&self.nodes[self.root], record);
        }
        let mut validator = Validator {
            nodes: &self.nodes,
            input: Input { rest: record },
            fields_left: FIELDS_MAX.min(FIELDS_PER_RECORD + FIELDS_PER_BYTE * record.len()),
            items_left: ITEMS_MAX + record.len() as u64,
        };
        validator.value(self.root, 0)?;
        validator.input.finish()
    }
}

struct Validator<'a> {
    nodes: &'a [Node],
    input: Input<'a>,
    fields_left: usize,
    items_left: u64,
}

impl Validator<'_> {
    #[inline(always)]
    fn value(&mut self, at: usize, depth: usize) -> Result {
        let nodes = self.nodes;
        let mut node = &nodes[at];
        if node.kind == Kind::Union {
            node = &nodes[self.input.choice(node)?.node];
        }
        match node.kind {
            Kind::Null => Ok(()),
            Kind::Boolean => self.input.boolean().map(drop),
            Kind::Int => self.input.int().map(drop),
            Kind::Long => self.input.long().map(drop),
            Kind::Float => self.input.take(size_of::<f32>()).map(drop),
            Kind::Double => self.input.take(size_of::<f64>()).map(drop),
            Kind::String => check_text(self.input.bytes()?),
            Kind::Bytes => check_bytes(node, self.input.bytes()?),
            Kind::Fixed => check_bytes(node, self.input.take(node.size)?),
            Kind::Enum => self.input.choice(node).map(drop),
            _ if depth == LEVELS_MAX => Err(invalid("it has more than 256 levels")),
            Kind::Record => self.record(node, depth + 1),
            _ => self.blocks(node, depth + 1),
        }
    }

    fn record(&mut self, node: &Node, depth: usize) -> Result {
        let left = self.fields_left.checked_sub(node.members.len());
        self.fields_left =
            left.ok_or_else(|| invalid("the record has too many fields that take no bytes"))?;
        for field in &node.members {
            if let failed @ Err(_) = self.value(field.node, depth) {
                return within(&field.name, failed);
            }
        }
        Ok(())
    }

    fn blocks(&mut self, node: &Node, depth: usize) -> Result {
        while let count @ 1.. = self.input.block()? {
            require(count <= self.items_left, "the record has too many items")?;
            self.items_left -= count;
            let bytes_left = self.input.rest.len();
            for _ in 0..count {
                if node.kind == Kind::Map {
                    check_text(self.input.bytes()?)?;
                }
                self.value(node.items(), depth)?;
                // A type that takes no bytes has only one value.
                if self.input.rest.len() == bytes_left {
                    break;
                }
            }
        }
        Ok(())
    }
}

#[inline]
fn check_text(bytes: &[u8]) -> Result {
    require(
        bytes.is_ascii() || str::from_utf8(bytes).is_ok(),
        "a string is not UTF-8",
    )
}

fn check_bytes(node: &Node, bytes: &[u8]) -> Result {
    match node.decimal {
        Some(_) => decimal::check_length(bytes),
        None => Ok(()),
    }
}
