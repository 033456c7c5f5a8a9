//! Protobuf. A descriptor is printed and then parsed, so the libraries link only text that has passed our limits.

mod compare;
mod decode;
mod encode;
mod identity;
mod names;
mod print;
mod record;
mod reduce;
mod rules;
mod tables;
#[cfg(test)]
mod tests;
mod validate;

use crate::{DEPTH_MAX, Invalid, Origin, Referenced, TEXT_BYTES_MAX, check_size, invalid};
use base64::{Engine, prelude::BASE64_STANDARD};
use prost_reflect::prost::Message as _;
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto as Enum};
use prost_reflect::prost_types::{FieldDescriptorProto as Field, FileDescriptorProto};
use prost_reflect::{
    DescriptorPool, DynamicMessage, FileDescriptor, MessageDescriptor, ReflectMessage,
};
use std::{collections::BTreeSet, sync::OnceLock};

/// The file name that Confluent's clients give a schema.
const ROOT: &str = "default";
const DESCRIPTOR: &str = "google/protobuf/descriptor.proto";
const META: &str = "confluent/meta.proto";
const EDITIONS: &str = "Protobuf editions are not supported; use syntax proto2 or proto3";
const NAME_BYTES_MAX: usize = 512;
const BUILT_IN: &str = include_str!("protobuf/built_in.txt");

type Result<T = ()> = std::result::Result<T, Invalid>;

#[derive(Debug)]
pub(crate) struct Protobuf {
    file: FileDescriptor,
    /// How many of the imports of `file` are its own. [`link`] appends the others.
    own_imports: usize,
    /// The full names of the messages that a `map<>` declares, which message indexes do not count.
    implicit_entries: BTreeSet<String>,
    /// If `file` is [reduced](reduce), the text, which tells this schema from others that reduce to the same.
    unreduced_text: Option<String>,
    is_from_descriptor: bool,
    tables: OnceLock<Box<tables::Tables>>,
}

impl Protobuf {
    fn new(pool: &mut DescriptorPool, file: FileDescriptorProto) -> Result<Self> {
        Ok(Self {
            implicit_entries: identity::implicit_entries(file.package(), &file.message_type),
            own_imports: file.dependency.len(),
            file: link(pool, file)?,
            unreduced_text: None,
            is_from_descriptor: false,
            tables: OnceLock::new(),
        })
    }
}

/// Returns the text to store, and the schema.
pub(crate) fn parse(
    text: &str,
    known: &[Referenced<'_>],
    origin: Origin,
) -> Result<(String, Protobuf)> {
    let mut pool = load_references(known)?;
    if origin == Origin::Stored {
        return load_leniently(&mut pool, ROOT, text);
    }
    let (text, schema) = load(&mut pool, ROOT, text, origin)?;
    screen(&text, origin)?;
    rules::check(&schema.file)?;
    Ok((with_maps(&schema, known).unwrap_or(text), schema))
}

/// The same schema with `map<>`, if its text spells out entries of maps. Java's serializer does that, and protoc refuses it.
fn with_maps(schema: &Protobuf, known: &[Referenced<'_>]) -> Option<String> {
    let is_spelled_out = |one: MessageDescriptor| {
        one.is_map_entry()
            && one.parent_file().name() == ROOT
            && !schema.implicit_entries.contains(one.full_name())
    };
    if schema.is_from_descriptor || !schema.file.parent_pool().all_messages().any(is_spelled_out) {
        return None;
    }
    let bytes = schema.served_descriptor().ok()?.encode_to_vec();
    let (text, printed) = load_descriptor(&mut load_references(known).ok()?, ROOT, &bytes).ok()?;
    let is_same = printed.normal_form() == schema.normal_form();
    (is_same && !text.contains("option map_entry")).then_some(text)
}

fn load_references(known: &[Referenced<'_>]) -> Result<DescriptorPool> {
    let standard = DescriptorPool::global();
    let own = known
        .iter()
        .filter(|(name, _)| *name != ROOT && standard.get_file_by_name(name).is_none());
    let mut pool = DescriptorPool::new();
    // Lenient loading copies the pool for each file, so it comes second.
    if own
        .clone()
        .any(|(name, text)| load(&mut pool, name, text, Origin::Stored).is_err())
    {
        pool = DescriptorPool::new();
        for (name, text) in own {
            load_leniently(&mut pool, name, text)?;
        }
    }
    Ok(pool)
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
    let mut files = BUILT_IN.split("# ");
    let (_, body) = files.find_map(|file| file.split_once(' ').filter(|(own, _)| *own == name))?;
    let package = name.rsplit_once('/')?.0.replace('/', ".");
    read(name, &format!("syntax='proto3'; package {package};{body}")).ok()
}

/// A schema that imports every built-in file.
fn all_built_in() -> Option<&'static Protobuf> {
    static ALL: OnceLock<Option<Protobuf>> = OnceLock::new();
    let link_all = || {
        let (standard, mut file) = (
            DescriptorPool::global(),
            read(ROOT, "syntax = 'proto3';").ok()?,
        );
        let others = BUILT_IN.split("# ").filter_map(|one| one.split_once(' '));
        file.dependency = standard.files().map(|one| one.name().to_owned()).collect();
        file.dependency
            .extend(others.map(|(name, _)| name.to_owned()));
        Protobuf::new(&mut DescriptorPool::new(), file).ok()
    };
    ALL.get_or_init(link_all).as_ref()
}

/// Decodes a descriptor, with the custom options that `pool` declares.
fn reflect(pool: &DescriptorPool, bytes: &[u8]) -> Result<DynamicMessage> {
    let plain = FileDescriptorProto::default().descriptor();
    let own = pool.get_message_by_name(plain.full_name());
    let mut file = DynamicMessage::decode(own.unwrap_or(plain), bytes).map_err(invalid)?;
    file.clear_field_by_name("name");
    Ok(file)
}

/// If the reduced file fails too, the error is that of the whole one.
fn load_leniently(pool: &mut DescriptorPool, name: &str, text: &str) -> Result<(String, Protobuf)> {
    // After an error the library leaves extensions of the file in the pool.
    let before = pool.clone();
    load(pool, name, text, Origin::Stored).or_else(|error| {
        *pool = before;
        match load_reduced(pool, name, text) {
            Ok(schema) => Ok((text.to_owned(), schema)),
            Err(_) => Err(error),
        }
    })
}

fn load_reduced(pool: &mut DescriptorPool, name: &str, text: &str) -> Result<Protobuf> {
    check_size(text)?;
    ensure(!text.trim().is_empty(), "the schema is empty")?;
    let file = reduce::reduced(pool, name, &screen(text, Origin::Stored)?)?;
    let mut schema = Protobuf::new(pool, file)?;
    schema.unreduced_text = Some(text.trim().to_owned());
    Ok(schema)
}

fn load(
    pool: &mut DescriptorPool,
    name: &str,
    text: &str,
    origin: Origin,
) -> Result<(String, Protobuf)> {
    if let Ok(bytes) = BASE64_STANDARD.decode(text.trim()) {
        return load_descriptor(pool, name, &bytes);
    }
    let (mut file, mut text) = (read(name, text)?, text.to_owned());
    // Kafka Connect uses Confluent's options without their import, which protoc needs.
    let may_lack = text.contains("(confluent.") && !file.dependency.contains(&META.into());
    if may_lack && link(&mut pool.clone(), file.clone()).is_err() {
        file.dependency.push(META.into());
        if origin == Origin::New {
            text = format!("{}\nimport \"{META}\";\n", text.trim_end());
        }
    }
    Ok((text, Protobuf::new(pool, file)?))
}

fn load_descriptor(
    pool: &mut DescriptorPool,
    name: &str,
    bytes: &[u8],
) -> Result<(String, Protobuf)> {
    ensure(!bytes.is_empty(), "the schema is empty")?;
    let folded = |pool: &DescriptorPool| reflect(pool, bytes).map(identity::folded);
    let (before, mut given, mut lost) = (pool.clone(), folded(pool)?, String::new());
    let syntax = print::text(&given, "syntax");
    ensure(["", "proto2", "proto3"].contains(&syntax), EDITIONS)?;
    // The second round knows the custom options that the first has linked.
    for _ in 0..2 {
        let text = print::print(&given, false).ok_or(invalid("as text it exceeds 1 MiB"))?;
        *pool = before.clone();
        let mut schema = Protobuf::new(pool, read(name, &text)?)?;
        schema.is_from_descriptor = true;
        given = folded(pool)?;
        match print::lost(&given, &schema.descriptor()?) {
            Some(path) => lost = path,
            None => return Ok((text, schema)),
        }
    }
    Err(Invalid(lost + " cannot be printed; send .proto text"))
}

fn read(name: &str, text: &str) -> Result<FileDescriptorProto> {
    let text = check_size(text).and_then(|()| screen(text, Origin::Stored))?;
    ensure(!text.trim_start().starts_with("edition"), EDITIONS)?;
    let file = protox::file::File::from_source(name, &text);
    // The parser has the same words for both mistakes.
    let both = "invalid import path (it may have no '.', '..' or '//' parts) or group name";
    let explain = |error| Invalid(format!("{error:?}").replace("invalid group name", both));
    Ok(file.map_err(explain)?.into())
}

fn link(pool: &mut DescriptorPool, mut file: FileDescriptorProto) -> Result<FileDescriptor> {
    // The library may follow every path of public imports.
    let (mut open, mut paths) = (file.dependency.clone(), 0);
    while let Some(name) = open.pop() {
        paths += 1;
        ensure(paths <= 256, "it has over 256 imports, with public ones")?;
        let missing = Invalid(format!("the import '{name}' is unknown; add a reference"));
        let known = pool.get_file_by_name(&name);
        let import = known.map_or_else(|| link(pool, built_in(&name).ok_or(missing)?), Ok)?;
        open.extend(import.public_dependencies().map(|one| one.name().into()));
        // On its first visit the library follows only one step of `import public`, so each file of a chain becomes an import.
        if import.public_dependencies().next().is_some() && !file.dependency.contains(&name) {
            file.dependency.push(name);
        }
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
    let is_proto3 = file.syntax() == "proto3";
    names::separate_fields(&mut file.message_type, is_proto3);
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
        let fits =
            members <= 10_000 && ranges.len() <= 1000 && scope.len() + name.len() < NAME_BYTES_MAX;
        ensure(fits, format_args!("{name}: {limits}"))?;
        ranges.sort_unstable();
        let are_apart = ranges.is_sorted_by(|(_, end), (start, _)| end < start);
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
fn screen(text: &str, origin: Origin) -> Result<String> {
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
            _ if comment.is_some() && origin == Origin::New => check_comment(token)?,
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
        ensure(name <= NAME_BYTES_MAX, "a name has over 512 bytes")?;
        ensure(copied <= TEXT_BYTES_MAX, "too many ranges share options")?;
    }
    Ok(out)
}

/// Refuses the comments that protoc refuses.
fn check_comment(comment: &str) -> Result {
    ensure(
        !comment.starts_with('#'),
        "a comment must begin with // or /*, not with #",
    )?;
    let is_nested = comment
        .strip_prefix("/*")
        .is_some_and(|rest| rest.contains("/*"));
    ensure(!is_nested, "a /* comment cannot contain another /*")
}
