//! Compatibility: messages match by name, and fields by number.

use super::Protobuf;
use crate::Findings;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor as Message};
use std::collections::{HashMap, HashSet};

impl Protobuf {
    pub(crate) fn can_read(&self, writer: &Self, found: &mut Findings) {
        let (ours, theirs) = (self.file.package_name(), writer.file.package_name());
        if ours != theirs {
            let reason = format!("the reader has '{ours}' and the writer '{theirs}'");
            return found.add("package", &reason, "keep the package");
        }
        let (mut open, mut seen) = (Vec::from_iter(writer.file.messages()), HashSet::new());
        while let Some(written) = open.pop().filter(|_| found.step()) {
            let name = written.full_name();
            if !seen.insert(name.to_owned()) {
                continue;
            }
            match self.file.parent_pool().get_message_by_name(name) {
                _ if written.is_map_entry() => {}
                Some(read) => open.extend(compare(&read, &written, found)),
                None => found.add(name, "the reader lacks this message", "keep it in both"),
            }
            open.extend(written.child_messages());
        }
    }
}

/// Returns the writer's message types that both use, which may be imported.
fn compare(reader: &Message, writer: &Message, found: &mut Findings) -> Vec<Message> {
    // A oneof remains if its name or one of its fields does.
    let kept = (reader.fields()).filter_map(|one| writer.get_field(one.number()));
    let oneofs: HashSet<_> = (kept.chain(reader.fields()).filter_map(|one| oneof(&one))).collect();
    let (mut origins, mut used) = (HashMap::new(), Vec::new());
    for (one, other) in [(reader, writer), (writer, reader)] {
        for field in one.fields().filter(FieldDescriptor::is_required) {
            let twin = other.get_field(field.number());
            if !twin.is_some_and(|twin| twin.is_required()) {
                let remedy = "keep required fields, and make new ones optional";
                found.add(field.full_name(), "only one schema requires it", remedy);
            }
        }
    }
    for written in writer.fields() {
        let (path, read) = (written.full_name(), reader.get_field(written.number()));
        let (was, is) = (oneof(&written), read.as_ref().and_then(oneof));
        if read.is_none() && was.as_ref().is_some_and(|name| oneofs.contains(name)) {
            found.add(path, "the reader lacks it in its oneof", "keep the field");
        }
        let Some(read) = read else { continue };
        let origin = was.ok_or(written.number());
        if is.is_some_and(|name| *origins.entry(name).or_insert(origin.clone()) != origin) {
            found.add(path, "it joins other fields in a oneof", "use a new number");
        }
        if wire_group(&read) != wire_group(&written) {
            let (ours, theirs) = (read.kind(), written.kind());
            let reason = format!("the reader's {ours:?} cannot read the writer's {theirs:?}");
            found.add(path, &reason, "keep the type, or use a new number");
        } else if written.is_packed() && !read.is_list() {
            found.add(path, "only the writer repeats it", "use a new number");
        } else if let (Kind::Message(ours), Kind::Message(theirs)) = (read.kind(), written.kind()) {
            match written.is_map() {
                true => used.extend(compare(&ours, &theirs, found)),
                false => used.push(theirs),
            }
        }
    }
    used
}

fn oneof(field: &FieldDescriptor) -> Option<String> {
    let declared = field.containing_oneof().filter(|one| !one.is_synthetic());
    declared.map(|oneof| oneof.name().to_owned())
}

/// The same for types that read each other's values.
fn wire_group(field: &FieldDescriptor) -> (String, bool) {
    let kind = match field.kind() {
        Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => Kind::Int64,
        Kind::Sint32 => Kind::Sint64,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        Kind::String => Kind::Bytes,
        _ if field.is_map() => return Default::default(),
        other => other,
    };
    (format!("{kind:?}"), field.is_group())
}
