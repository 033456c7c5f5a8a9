//! Protobuf. A descriptor is printed and then parsed, so the libraries link only text that has passed our limits.

mod compare;
mod decode;
mod print;
mod record;
#[cfg(test)]
mod tests;

use crate::{DEPTH_MAX, Invalid, Referenced, TEXT_BYTES_MAX, check_size, invalid};
use base64::{Engine, prelude::BASE64_STANDARD};
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto as Enum};
use prost_reflect::prost_types::{FieldDescriptorProto as Field, FileDescriptorProto};
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor, ReflectMessage};

/// The file name that Confluent's clients give a schema.
const ROOT: &str = "default";
const DESCRIPTOR: &str = "google/protobuf/descriptor.proto";
const META: &str = "confluent/meta.proto";
const EDITIONS: &str = "Protobuf editions are not supported; use syntax proto2 or proto3";

type Result<T = ()> = std::result::Result<T, Invalid>;

#[derive(Debug)]
pub(crate) struct Protobuf {
    file: FileDescriptor,
    /// Whether the text spells map entries out, as `message`.
    has_entries: bool,
    tables: std::sync::OnceLock<Box<record::Tables>>,
}

impl Protobuf {
    pub(crate) fn normal_form(&self) -> Vec<u8> {
        let bytes = self.file.encode_to_vec();
        let file = reflect(self.file.parent_pool(), &bytes).ok();
        let printed = file.and_then(|file| print::print(&file, true));
        printed.map_or(bytes, String::into_bytes)
    }

    pub(crate) fn serialized(&self) -> String {
        BASE64_STANDARD.encode(self.file.encode_to_vec())
    }
}

pub(crate) fn parse(text: &str, known: &[Referenced<'_>]) -> Result<(String, Protobuf)> {
    let (mut pool, standard) = (DescriptorPool::new(), DescriptorPool::global());
    let is_own = |name| name != ROOT && standard.get_file_by_name(name).is_none();
    for (name, text) in known.iter().filter(|one| is_own(one.0)) {
        load(&mut pool, name, text)?;
    }
    let (text, file) = load(&mut pool, ROOT, text)?;
    let has_entries = text.contains("map_entry")
        && String::from_iter(screen(&text)?.split_whitespace()).contains("optionmap_entry=true");
    let parsed = Protobuf {
        file,
        has_entries,
        tables: Default::default(),
    };
    Ok((text, parsed))
}

/// The imports of a `.proto` text that are not built in; none if it cannot be parsed.
pub fn imports(text: &str) -> Vec<String> {
    let all = read(ROOT, text).unwrap_or_default().dependency.into_iter();
    all.filter(|name| built_in(name).is_none()).collect()
}

fn ensure(holds: bool, otherwise: impl std::fmt::Display) -> Result {
    holds.then_some(()).ok_or_else(|| invalid(otherwise))
}

/// In `built_in.txt` a file is `# NAME DECLARATIONS`, and its folder is its package.
fn built_in(name: &str) -> Option<FileDescriptorProto> {
    if let Some(file) = DescriptorPool::global().get_file_by_name(name) {
        return Some(file.file_descriptor_proto().clone());
    }
    let mut files = include_str!("protobuf/built_in.txt").split("# ");
    let (_, body) = files.find_map(|file| file.split_once(' ').filter(|one| one.0 == name))?;
    let package = name.rsplit_once('/')?.0.replace('/', ".");
    read(name, &format!("syntax='proto3'; package {package};{body}")).ok()
}

/// Decodes a descriptor, with the custom options that `pool` declares.
fn reflect(pool: &DescriptorPool, bytes: &[u8]) -> Result<DynamicMessage> {
    let plain = FileDescriptorProto::default().descriptor();
    let own = pool.get_message_by_name(plain.full_name());
    let mut file = DynamicMessage::decode(own.unwrap_or(plain), bytes).map_err(invalid)?;
    file.clear_field_by_name("name");
    Ok(file)
}

fn load(pool: &mut DescriptorPool, name: &str, text: &str) -> Result<(String, FileDescriptor)> {
    let Ok(bytes) = BASE64_STANDARD.decode(text.trim()) else {
        let mut file = read(name, text)?;
        // Kafka Connect uses Confluent's options without their import.
        let may_lack = text.contains("(confluent.") && !file.dependency.contains(&META.into());
        if may_lack && link(&mut pool.clone(), file.clone()).is_err() {
            file.dependency.push(META.into());
        }
        return Ok((text.to_owned(), link(pool, file)?));
    };
    ensure(!bytes.is_empty(), "the schema is empty")?;
    let (before, mut given, mut lost) = (pool.clone(), reflect(pool, &bytes)?, String::new());
    let syntax = print::text(&given, "syntax");
    ensure(["", "proto2", "proto3"].contains(&syntax), EDITIONS)?;
    // The second round knows the custom options that the first has linked.
    for _ in 0..2 {
        let text = print::print(&given, false).ok_or(invalid("as text it exceeds 1 MiB"))?;
        *pool = before.clone();
        let file = link(pool, read(name, &text)?)?;
        given = reflect(pool, &bytes)?;
        match print::lost(&given, &reflect(pool, &file.encode_to_vec())?) {
            Some(path) => lost = path,
            None => return Ok((text, file)),
        }
    }
    Err(Invalid(lost + " cannot be printed; send .proto text"))
}

fn read(name: &str, text: &str) -> Result<FileDescriptorProto> {
    let text = check_size(text).and_then(|()| screen(text))?;
    ensure(!text.trim_start().starts_with("edition"), EDITIONS)?;
    let file = protox::file::File::from_source(name, &text);
    // The parser has the same words for both mistakes.
    let both = "invalid import path (it may have no '.', '..' or '//' parts) or group name";
    let explain = |error| Invalid(format!("{error:?}").replace("invalid group name", both));
    Ok(file.map_err(explain)?.into())
}

fn link(pool: &mut DescriptorPool, mut file: FileDescriptorProto) -> Result<FileDescriptor> {
    // The library follows every path of public imports.
    let (mut open, mut paths) = (file.dependency.clone(), 0);
    while let Some(name) = open.pop() {
        paths += 1;
        ensure(paths <= 256, "it has over 256 imports, with public ones")?;
        let missing = Invalid(format!("the import '{name}' is unknown; add a reference"));
        let known = pool.get_file_by_name(&name);
        let import = known.map_or_else(|| link(pool, built_in(&name).ok_or(missing)?), Ok)?;
        open.extend(import.public_dependencies().map(|one| one.name().into()));
    }
    let known = pool.all_extensions();
    let mut all = Vec::from_iter(known.map(|one| slot(one.field_descriptor_proto())));
    all.extend(file.extension.iter().map(slot));
    if file.name() != DESCRIPTOR {
        all.extend(check(file.package(), &file.message_type, &file.enum_type)?);
    }
    ensure(all.len() <= 1000, "it has over 1,000 extensions")?;
    all.sort();
    ensure(all.is_sorted_by(|a, b| a < b), "extensions share a number")?;
    // The library searches all positions for each option and error, so only small files get errors with lines.
    let (name, explain) = (file.name().to_owned(), |why| Invalid(format!("{why:?}")));
    if name == ROOT && (file.source_code_info.iter()).all(|all| all.location.len() < 2000) {
        (pool.clone().add_file_descriptor_proto(file.clone())).map_err(explain)?;
    }
    file.source_code_info = None;
    pool.add_file_descriptor_proto(file).map_err(explain)?;
    pool.get_file_by_name(&name).ok_or(Invalid(name))
}

/// What an extension occupies. Before linking, only the last part of its message's name is certain.
fn slot(extension: &Field) -> String {
    let message = extension.extendee().rsplit('.').next();
    format!("{message:?} {}", extension.number())
}

/// Refuses what the library would panic on, or link in quadratic time. Returns the slots of extensions.
fn check(scope: &str, messages: &[DescriptorProto], enums: &[Enum]) -> Result<Vec<String>> {
    let numbers = |name: &str, members: usize, mut ranges: Vec<(i32, i32)>| {
        let limits = "the limits are 10,000 members, 1,000 ranges and a full name of 512 bytes";
        let fits = members <= 10_000 && ranges.len() <= 1000 && scope.len() + name.len() < 512;
        ensure(fits, format_args!("{name}: {limits}"))?;
        ranges.sort_unstable();
        let are_apart = ranges.is_sorted_by(|a, b| a.1 < b.0);
        ensure(are_apart, format_args!("{name}: reserved ranges overlap"))
    };
    for one in enums {
        let ranges = one.reserved_range.iter().map(|at| (at.start(), at.end()));
        numbers(one.name(), one.value.len(), ranges.collect())?;
    }
    messages.iter().try_fold(Vec::new(), |mut slots, one| {
        let reserved = one.reserved_range.iter().map(|at| (at.start(), at.end()));
        let all = reserved.chain(one.extension_range.iter().map(|at| (at.start(), at.end())));
        let (name, ranges) = (one.name(), all.map(|(start, end)| (start, end - 1)));
        numbers(name, one.field.len(), ranges.collect())?;
        // Java spells maps out.
        let options = one.options.iter().flat_map(|all| &all.uninterpreted_option);
        let mut flags = options.filter(|one| one.identifier_value() == "true");
        if flags.any(|one| one.name[0].name_part == "map_entry") {
            let shape = one.field.iter().map(|field| (field.number(), field.label));
            let is_pair = shape.eq([(1, Some(1)), (2, Some(1))]);
            // Integers, bool and string.
            let is_map = is_pair && matches!(one.field[0].r#type, Some(3..=9 | 13 | 15..));
            ensure(is_map, format_args!("{name} is no map entry; use map<>"))?;
        }
        let full = format!("{scope}.{name}");
        let standard = DescriptorPool::global().get_message_by_name(&full);
        let is_free = standard.is_none_or(|one| one.parent_file().name() != DESCRIPTOR);
        ensure(is_free, format_args!("{full} is built in; import it"))?;
        slots.extend(check(&full, &one.nested_type, &one.enum_type)?);
        slots.extend(one.extension.iter().map(slot));
        Ok(slots)
    })
}

/// Bounds nesting and names. Returns ASCII without comments, because an unoptimized lexer recurses on other characters.
fn screen(text: &str) -> Result<String> {
    let mut rest = text.trim_start_matches('\u{feff}');
    // For each open bracket, how often the parser copies its content: `extensions 1, 2 [options]`.
    let (mut out, mut copies, mut copied) = (String::new(), Vec::new(), 0);
    let (mut quote, mut is_escaped, mut name, mut dots, mut commas) = (None, false, 0, 0, 0);
    while let Some(next) = rest.chars().next() {
        let comment = match rest.as_bytes() {
            _ if quote.is_some() => None,
            [b'/', b'/', ..] | [b'#', ..] => rest.find('\n').or(Some(rest.len())),
            [b'/', b'*', ..] => Some(rest[2..].find("*/").ok_or(invalid("a /* has no */"))? + 4),
            _ => None,
        };
        let token = &rest[..comment.unwrap_or(next.len_utf8())];
        (rest, copied) = (&rest[token.len()..], copied + copies.last().unwrap_or(&0));
        match next {
            _ if comment.is_some() => {}
            _ if quote.is_some() => quote = quote.filter(|end| is_escaped || next != *end),
            '"' | '\'' => quote = Some(next),
            '{' | '<' | '[' => copies.push(commas + copies.last().unwrap_or(&0)),
            '}' | '>' | ']' => _ = copies.pop(),
            ',' => (name, dots, commas) = (0, 0, commas + 1),
            '.' => dots += 1,
            _ => name += usize::from(!next.is_whitespace()),
        }
        if quote.is_none() && ";:={}<>[]".contains(next) {
            (name, dots, commas) = (0, 0, 0);
        }
        is_escaped = next == '\\' && !is_escaped;
        match comment {
            Some(_) => out.push_str(&token.replace(|one| one != '\n', " ")),
            None if next.is_ascii() => out.push(next),
            None => out.extend(token.as_bytes().escape_ascii().map(char::from)),
        }
        ensure(copies.len() + dots <= DEPTH_MAX, "it has over 64 levels")?;
        ensure(name <= 512, "a name has over 512 bytes")?;
        ensure(copied <= TEXT_BYTES_MAX, "too many ranges share options")?;
    }
    Ok(out)
}
