//! Descriptors as `.proto` text. They are read by reflection, which keeps custom options, and may be invalid.

use super::identity::PLACEHOLDER;
use super::names::camel_case;
use crate::TEXT_BYTES_MAX as BYTES_MAX;
use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::{DynamicMessage as Node, Kind, Value};
use std::{cell::Cell, collections::BTreeMap};

#[derive(Default)]
struct Printer {
    /// The normal form is sorted, and never parsed.
    is_normal: bool,
    is_proto3: bool,
    /// Bytes of options so far: one byte of a descriptor may print a long name.
    spent: Cell<usize>,
}

/// `None` if the text is far too long.
pub(super) fn print(file: &Node, is_normal: bool) -> Option<String> {
    let (mut printer, is_proto3) = (Printer::default(), text(file, "syntax") == "proto3");
    (printer.is_normal, printer.is_proto3) = (is_normal, is_proto3);
    let mut flat = format!("syntax = \"proto{}\";\n", 2 + u8::from(is_proto3));
    let mut scope = text(file, "package").to_owned();
    if !scope.is_empty() {
        flat += &format!("package {scope};\n");
        scope.insert(0, '.');
    }
    let has = |key, at| (list(file, key).iter().take(300)).any(|one| *one == Value::I32(at));
    flat += &printer.join((0..300).zip(list(file, "dependency")).map(|(at, name)| {
        let weak = has("weak_dependency", at).then_some("weak ");
        let kind = has("public_dependency", at).then_some("public ").or(weak);
        format!("import {}{name};\n", kind.unwrap_or_default())
    }));
    flat += &printer.body(file, &scope);
    let mut depth = 0usize;
    let indented = flat.lines().map(|line| {
        let level = depth.saturating_sub(usize::from(line == "}")).min(32);
        depth = level + usize::from(line.ends_with('{'));
        format!("{}{line}\n", "  ".repeat(level))
    });
    (flat.len().max(printer.spent.get()) < 4 * BYTES_MAX).then(|| indented.collect())
}

impl Printer {
    fn join(&self, statements: impl IntoIterator<Item = String>) -> String {
        let mut statements = Vec::from_iter(statements);
        if self.is_normal {
            statements.sort();
        }
        statements.concat()
    }

    fn block(&self, keyword: &str, node: &Node, scope: &str) -> String {
        let name = text(node, "name");
        let body = self.body(node, &format!("{scope:.600}.{name:.600}"));
        format!("{keyword} {name} {{\n{body}}}\n")
    }

    /// What is within a file, message, enum, service or method; of a oneof, the options.
    fn body(&self, node: &Node, scope: &str) -> String {
        let options = self.options(node).into_iter();
        let mut out = String::from_iter(options.map(|one| format!("option {one};\n")));
        let ranges = |key, keyword| {
            self.join(nodes(node, key).map(|range| {
                // Only the ranges of an enum include their end.
                let end = number(range, "end") - i64::from(get(node, "value").is_none());
                let (start, options) = (number(range, "start"), bracket(&self.options(range)));
                format!("{keyword} {start} to {end}{options};\n")
            }))
        };
        out += &(ranges("reserved_range", "reserved") + &ranges("extension_range", "extensions"));
        let names = list(node, "reserved_name").iter();
        out += &self.join(names.map(|name| format!("reserved {name};\n")));
        for value in nodes(node, "value") {
            let (name, options) = (text(value, "name"), bracket(&self.options(value)));
            out += &format!("{name} = {}{options};\n", number(value, "number"));
        }
        for method in nodes(node, "method") {
            let stream = |flag| if is_set(method, flag) { "stream " } else { "" };
            let input = [stream("client_streaming"), text(method, "input_type")].concat();
            let output = [stream("server_streaming"), text(method, "output_type")].concat();
            let (name, body) = (text(method, "name"), self.body(method, ""));
            out += &format!("rpc {name}({input}) returns ({output}) {{\n{body}}}\n");
        }
        out += &self.members(node, scope);
        out += &self.join(nodes(node, "enum_type").map(|one| self.block("enum", one, "")));
        out + &self.join(nodes(node, "service").map(|one| self.block("service", one, "")))
    }

    /// Fields and messages. A map or a group declares a message, so it stands where that keeps its index.
    fn members(&self, node: &Node, scope: &str) -> String {
        let all = Vec::from_iter(nodes(node, "message_type").chain(nodes(node, "nested_type")));
        let full_name = |one| format!("{scope:.600}.{}", text(one, "name"));
        let mut nested: BTreeMap<String, (usize, &Node)> = all
            .iter()
            .enumerate()
            .map(|(at, &one)| (full_name(one), (at, one)))
            .collect();
        // Message indexes do not count a `map<>`, so an entry before the last message needs a placeholder to become one.
        let last = all.iter().rposition(|one| !is_entry(one));
        // Entries are also spelled out if their places would change the order of the fields.
        let declared_by_fields = nodes(node, "field").filter_map(|field| {
            let (at, _) = nested.get(text(field, "type_name"))?;
            (Some(*at) > last || kind(field) == Some(Type::Group)).then_some(*at)
        });
        let has_maps = declared_by_fields.is_sorted() || self.is_normal;
        let mut oneofs: BTreeMap<_, _> = (0..).zip(nodes(node, "oneof_decl")).collect();
        let mut places = BTreeMap::<usize, Vec<String>>::new();
        // With placeholders all fields come last, so that protoc's descriptor has the same indexes. A group cannot move there.
        let mut members = nodes(node, "field").chain(nodes(node, "extension"));
        if has_maps
            && !self.is_normal
            && members.all(|field| kind(field) != Some(Type::Group))
            && all
                .iter()
                .all(|one| !text(one, "name").ends_with(PLACEHOLDER))
        {
            let early = all.iter().enumerate().take(last.unwrap_or(0));
            for (index, entry) in early.filter(|(_, one)| is_entry(one)) {
                let (name, why) = (
                    text(entry, "name"),
                    "It keeps the indexes of later messages.",
                );
                let block = format!("// {why}\nmessage {name}{PLACEHOLDER} {{}}\n");
                places.insert(2 * index + 1, vec![block]);
            }
        }
        let has_placeholders = !places.is_empty();
        for key in ["field", "extension"] {
            let (fields, mut place) = (Vec::from_iter(nodes(node, key)), 0);
            for run in fields.chunk_by(|a, b| oneof(a).is_some() && oneof(a) == oneof(b)) {
                let mut lines = self.join(run.iter().map(|field| {
                    let name = text(field, "type_name");
                    let is_inline = nested.get(name).is_some_and(|(at, one)| {
                        (has_maps && Some(*at) > last) || (has_placeholders && is_entry(one))
                    }) || kind(field) == Some(Type::Group) && !self.is_normal;
                    let inline = is_inline.then(|| nested.remove(name)).flatten();
                    place = inline.map_or(place, |(at, _)| if self.is_normal { 0 } else { at });
                    self.field(field, inline.map(|(_, message)| message))
                }));
                if let Some(one) = oneof(run[0]).and_then(|index| oneofs.remove(&index)) {
                    let (name, options) = (text(one, "name"), self.body(one, ""));
                    lines = format!("oneof {name} {{\n{options}{lines}}}\n");
                } else if key == "extension" {
                    lines = format!("extend {} {{\n{lines}}}\n", text(run[0], "extendee"));
                }
                let own = if has_placeholders { all.len() } else { place };
                places.entry(2 * own).or_default().push(lines);
            }
        }
        for (index, message) in nested.into_values() {
            places.insert(2 * index + 1, vec![self.block("message", message, scope)]);
        }
        places.into_values().map(|one| self.join(one)).collect()
    }

    fn field(&self, field: &Node, inline: Option<&Node>) -> String {
        let (name, mut options) = (text(field, "name"), self.options(field));
        options.extend(get(field, "default_value").map(|value| match kind(field) {
            Some(Type::String) => format!("default = {value}"),
            Some(Type::Bytes) => format!("default = \"{}\"", text(field, "default_value")),
            _ => format!("default = {}", text(field, "default_value")),
        }));
        let usual = Value::String(camel_case(name));
        let json_name = get(field, "json_name").filter(|name| **name != usual);
        options.extend(json_name.map(|name| format!("json_name = {name}")));
        let label = match get(field, "label").and_then(Value::as_enum_number) {
            Some(2) => "required ",
            Some(3) => "repeated ",
            _ if oneof(field).is_some() => "",
            _ if self.is_proto3 && !is_set(field, "proto3_optional") => "",
            _ => "optional ",
        };
        let tail = format!("= {}{}", number(field, "number"), bracket(&options));
        match (inline, kind(field)) {
            (Some(group), Some(Type::Group)) => {
                let body = self.body(group, text(field, "type_name"));
                format!("{label}group {} {tail} {{\n{body}}}\n", text(group, "name"))
            }
            (Some(entry), _) => {
                let types = Vec::from_iter(nodes(entry, "field").map(type_name));
                format!("map<{}> {name} {tail};\n", types.join(", "))
            }
            (None, _) => format!("{label}{} {name} {tail};\n", type_name(field)),
        }
    }

    fn options(&self, node: &Node) -> Vec<String> {
        Vec::from_iter(nodes(node, "options").flat_map(|one| self.entries(one, ["(", ")", " ="])))
    }

    /// A `name: value` for each value. The library would print maps in random order.
    fn entries(&self, node: &Node, [open, close, is]: [&str; 3]) -> Vec<String> {
        let mut out = Vec::new();
        let mut add = |name: &str, kind: Kind, value: &Value| {
            let mut items = items(value).to_vec();
            if let (Value::Map(map), Kind::Message(entry)) = (value, &kind) {
                items = Vec::from_iter(BTreeMap::from_iter(map).into_iter().map(|(key, value)| {
                    let mut pair = Node::new(entry.clone());
                    pair.set_field_by_number(1, key.clone().into());
                    pair.set_field_by_number(2, value.clone());
                    Value::Message(pair)
                }));
            }
            for item in (items.iter()).take_while(|_| self.spent.get() < 4 * BYTES_MAX) {
                let symbol = || kind.as_enum()?.get_value(item.as_enum_number()?);
                let value = match item.as_message() {
                    Some(one) => format!("{{ {} }}", self.entries(one, ["[", "]", ":"]).join(", ")),
                    None => symbol().map_or_else(|| item.to_string(), |one| one.name().into()),
                };
                self.spent.update(|bytes| bytes + name.len() + value.len());
                out.push(format!("{name}{is} {value}"));
            }
        };
        for (field, value) in node.fields() {
            add(field.name(), field.kind(), value);
        }
        for (field, value) in node.extensions() {
            let name = [open, field.full_name(), close].concat();
            add(&name, field.kind(), value);
        }
        out
    }
}

/// The path of something in `given` that `parsed` lacks.
pub(super) fn lost(given: &Node, parsed: &Node) -> Option<String> {
    let mut unknown = given.unknown_fields().map(|one| one.number().to_string());
    let changed = given.fields().find_map(|(field, value)| {
        let (key, other) = (field.name(), parsed.get_field(&field));
        let is_list = field.is_list() && field.kind().as_message().is_some();
        let mut pairs = nodes(given, key).zip(nodes(parsed, key));
        match (key, is_list && items(value).len() == items(&other).len()) {
            // Comments, and what is printed as given but may be spelled otherwise once parsed.
            ("source_code_info" | "syntax" | "default_value" | "type_name", _) => None,
            (_, true) => pairs.find_map(|(given, parsed)| lost(given, parsed)),
            (_, false) => (*value != *other).then(|| key.into()),
        }
    });
    Some([text(given, "name"), &unknown.next().or(changed)?].join("/"))
}

fn bracket(options: &[String]) -> String {
    (options.first()).map_or(String::new(), |_| format!(" [{}]", options.join(", ")))
}

fn kind(field: &Node) -> Option<Type> {
    get(field, "type")?.as_enum_number()?.try_into().ok()
}

fn type_name(field: &Node) -> String {
    match kind(field) {
        None | Some(Type::Message | Type::Enum) => text(field, "type_name").to_owned(),
        Some(other) => keyword(other),
    }
}

/// A scalar type as the text spells it.
pub(super) fn keyword(kind: Type) -> String {
    kind.as_str_name()["TYPE_".len()..].to_lowercase()
}

pub(super) fn is_entry(message: &Node) -> bool {
    nodes(message, "options").any(|options| is_set(options, "map_entry"))
}

fn oneof(field: &Node) -> Option<i32> {
    let index = get(field, "oneof_index")?.as_i32();
    index.filter(|_| !is_set(field, "proto3_optional"))
}

fn get<'a>(node: &'a Node, key: &str) -> Option<&'a Value> {
    Some(node.fields().find(|(field, _)| field.name() == key)?.1)
}

pub(super) fn text<'a>(node: &'a Node, key: &str) -> &'a str {
    get(node, key).and_then(Value::as_str).unwrap_or_default()
}

fn number(node: &Node, key: &str) -> i64 {
    get(node, key).and_then(Value::as_i32).map_or(0, i64::from)
}

fn is_set(node: &Node, key: &str) -> bool {
    get(node, key) == Some(&Value::Bool(true))
}

fn items(value: &Value) -> &[Value] {
    value.as_list().unwrap_or(std::slice::from_ref(value))
}

fn list<'a>(node: &'a Node, key: &str) -> &'a [Value] {
    get(node, key).map_or(&[], items)
}

pub(super) fn nodes<'a>(node: &'a Node, key: &str) -> impl Iterator<Item = &'a Node> + use<'a> {
    list(node, key).iter().filter_map(Value::as_message)
}

pub(super) fn nodes_mut<'a>(
    node: &'a mut Node,
    key: &str,
) -> impl Iterator<Item = &'a mut Node> + use<'a> {
    let list = node.get_field_by_name_mut(key).and_then(Value::as_list_mut);
    list.into_iter().flatten().filter_map(Value::as_message_mut)
}
