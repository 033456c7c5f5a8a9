//! The parts of Avro's binary encoding, for decoding and for validation.

use super::{Member, Node, Result, require};
use crate::{OUTPUT_BYTES_MAX, invalid, varint};

const SHORT: &str = "the record ends early; is this its schema?";
const WIDE: &str = "a number has over 64 bits";
pub(super) const LARGE: &str = "the record has over 16 MiB as JSON";
/// An item takes at least two bytes as JSON.
pub(super) const ITEMS_MAX: u64 = OUTPUT_BYTES_MAX as u64 / 2;

pub(super) struct Input<'a> {
    pub(super) rest: &'a [u8],
}

impl<'a> Input<'a> {
    #[inline]
    pub(super) fn take(&mut self, count: usize) -> Result<&'a [u8]> {
        self.rest.split_off(..count).ok_or_else(|| invalid(SHORT))
    }

    #[inline]
    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        self.take(N)?.try_into().map_err(invalid)
    }

    #[inline(always)]
    pub(super) fn boolean(&mut self) -> Result<bool> {
        match self.array()? {
            [byte @ ..2] => Ok(byte == 1),
            _ => Err(invalid("a boolean is neither 0 nor 1")),
        }
    }

    #[inline(always)]
    pub(super) fn int(&mut self) -> Result<i32> {
        i32::try_from(self.long()?).map_err(|_| invalid("not an int"))
    }

    /// The lowest bit is the sign.
    #[inline(always)]
    pub(super) fn long(&mut self) -> Result<i64> {
        let is_short = self.rest.len() < 10;
        let bits =
            varint(&mut self.rest).ok_or_else(|| invalid(if is_short { SHORT } else { WIDE }))?;
        Ok((bits >> 1) as i64 ^ -((bits & 1) as i64))
    }

    #[inline(always)]
    pub(super) fn bytes(&mut self) -> Result<&'a [u8]> {
        self.long().and_then(|count| self.take(count as usize))
    }

    /// A symbol of an enum, or a branch of a union.
    #[inline]
    pub(super) fn choice<'n>(&mut self, node: &'n Node) -> Result<&'n Member> {
        let member = node.members.get(self.long()? as usize);
        member.ok_or_else(|| invalid(format!("the index is outside of {node}")))
    }

    /// The number of items in the next block of an array or a map, which is 0 at its end.
    #[inline(always)]
    pub(super) fn block(&mut self) -> Result<u64> {
        let count = self.long()?;
        if count < 0 {
            // A negative count is followed by the size of its block.
            self.long()?;
        }
        Ok(count.unsigned_abs())
    }

    #[inline]
    pub(super) fn finish(self) -> Result {
        require(self.rest.is_empty(), "bytes are left; is this its schema?")
    }
}
