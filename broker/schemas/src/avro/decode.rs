//! From a record straight to the text of JSON. Bytes are the characters up to U+00FF, as in Avro's own JSON.

use super::{Avro, DEEP, Kind, Member, Node, Result, decimal, require, within};
use crate::{DEPTH_MAX, OUTPUT_BYTES_MAX, invalid, text::quote, varint};

const SHORT: &str = "the record ends early; is this its schema?";
const WIDE: &str = "a number has over 64 bits";
const LARGE: &str = "the record has over 16 MiB as JSON";

impl Avro {
    pub(crate) fn decode(&self, record: &[u8], out: &mut Vec<u8>) -> Result {
        let (avro, mut input, end) = (self, Input(record), out.len() + OUTPUT_BYTES_MAX);
        Decoder { avro, out, end }.value(&mut input, self.root, 0)?;
        require(input.0.is_empty(), "bytes are left; is this its schema?")
    }
}

struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8]> {
        self.0.split_off(..count).ok_or_else(|| invalid(SHORT))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        self.take(N)?.try_into().map_err(invalid)
    }

    #[inline(always)]
    fn long(&mut self) -> Result<i64> {
        let is_short = self.0.len() < 10;
        let bits =
            varint(&mut self.0).ok_or_else(|| invalid(if is_short { SHORT } else { WIDE }))?;
        Ok((bits >> 1) as i64 ^ -((bits & 1) as i64))
    }

    #[inline(always)]
    fn bytes(&mut self) -> Result<&'a [u8]> {
        self.long().and_then(|count| self.take(count as usize))
    }

    fn choice<'n>(&mut self, node: &'n Node) -> Result<&'n Member> {
        let member = node.members.get(self.long()? as usize);
        member.ok_or_else(|| invalid(format!("the index is outside of {node}")))
    }
}

struct Decoder<'a> {
    avro: &'a Avro,
    out: &'a mut Vec<u8>,
    end: usize,
}

impl Decoder<'_> {
    /// Every value prints something, so the limit of the output also bounds the time.
    #[inline(always)]
    fn value(&mut self, input: &mut Input<'_>, at: usize, depth: usize) -> Result {
        let mut node = &self.avro.nodes[at];
        if node.kind == Kind::Union {
            node = &self.avro.nodes[input.choice(node)?.node];
        }
        let int = |long| i32::try_from(long).map_err(|_| invalid("not an int"));
        match node.kind {
            Kind::Boolean => match input.array()? {
                [byte @ ..2] => self.print(byte == 1)?,
                _ => return Err(invalid("a boolean is neither 0 nor 1")),
            },
            Kind::Int => self.print(int(input.long()?)?)?,
            Kind::Long => self.print(input.long()?)?,
            Kind::Float => self.real(f32::from_le_bytes(input.array()?))?,
            Kind::Double => self.real(f64::from_le_bytes(input.array()?))?,
            Kind::String => self.text(input.bytes()?)?,
            Kind::Bytes => self.bytes(node, input.bytes()?)?,
            Kind::Fixed => self.bytes(node, input.take(node.size)?)?,
            Kind::Enum => self.print(&*input.choice(node)?.name)?,
            Kind::Null => self.print(())?,
            _ if depth == DEPTH_MAX => return Err(invalid(DEEP)),
            _ => self.container(input, node, depth + 1)?,
        }
        require(self.out.len() <= self.end, LARGE)
    }

    fn container(&mut self, input: &mut Input<'_>, node: &Node, depth: usize) -> Result {
        let is_array = node.kind == Kind::Array;
        self.out.push(if is_array { b'[' } else { b'{' });
        if node.kind == Kind::Record {
            for field in &node.members {
                self.out.push(b'"');
                self.out.extend_from_slice(field.name.as_bytes());
                self.out.extend_from_slice(b"\":");
                if let failed @ Err(_) = self.value(input, field.node, depth) {
                    return within(&field.name, failed);
                }
                self.out.push(b',');
            }
        } else {
            while let count @ (..=-1 | 1..) = input.long()? {
                require(count.unsigned_abs() <= OUTPUT_BYTES_MAX as u64 / 2, LARGE)?;
                // A negative count is followed by the size of its block.
                (count < 0).then(|| input.long()).transpose()?;
                for _ in 0..count.abs() {
                    if !is_array {
                        self.text(input.bytes()?)?;
                        self.out.push(b':');
                    }
                    self.value(input, node.members[0].node, depth)?;
                    self.out.push(b',');
                }
            }
        }
        self.out.pop_if(|last| *last == b',');
        self.out.push(if is_array { b']' } else { b'}' });
        Ok(())
    }

    fn print(&mut self, value: impl serde::Serialize) -> Result {
        serde_json::to_writer(&mut *self.out, &value).map_err(invalid)
    }

    fn real(&mut self, number: impl serde::Serialize + Into<f64> + Copy) -> Result {
        match number.into() {
            wide if wide.is_finite() => self.print(number),
            wide => self.print(wide.to_string().replace("inf", "Infinity")),
        }
    }

    #[inline(always)]
    fn text(&mut self, bytes: &[u8]) -> Result {
        require(self.out.len() + bytes.len() <= self.end, LARGE)?;
        quote(bytes, self.out)
    }

    fn bytes(&mut self, node: &Node, bytes: &[u8]) -> Result {
        require(self.out.len() + bytes.len() <= self.end, LARGE)?;
        match node.decimal.map(|digits| decimal::text(digits, bytes)) {
            Some(text) => self.print(text.ok_or_else(|| invalid("a decimal has 1 to 512 bytes"))?),
            None => self.print(String::from_iter(bytes.iter().copied().map(char::from))),
        }
    }
}
