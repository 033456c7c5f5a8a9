//! The normal form and the descriptor of a schema, which must both keep the meaning of message indexes.
//!
//! A map has a nested message for its entries. Clients that work with a descriptor count it in message indexes. Those that work
//! with text count it only if it is spelled out, as a `message`. Here indexes count what the stored text declares. So the text of
//! a descriptor has an empty message, a *placeholder*, for each entry that precedes a message, and the descriptor of a text has the
//! entry of each `map<>` last, or in the place of its placeholder.

use super::print::{self, is_entry, nodes, nodes_mut, text};
use super::{Protobuf, Result, names, reflect};
use base64::{Engine, prelude::BASE64_STANDARD};
use prost_reflect::prost::Message as _;
use prost_reflect::prost_types::{DescriptorProto, MessageOptions};
use prost_reflect::{DynamicMessage, Value};
use std::collections::{BTreeMap, BTreeSet};

/// Follows the name of an entry in that of its placeholder.
pub(super) const PLACEHOLDER: &str = "_placeholder";

/// Without this line, a stored hash stands for both ways to count.
const COUNTS_ENTRIES: &str = "// Message indexes count the entries of maps.\n";

impl Protobuf {
    pub(crate) fn normal_form(&self) -> Vec<u8> {
        let file = self.served_descriptor().ok();
        let mut form = self.sorted_text(file.as_ref());
        if file.as_ref().is_some_and(has_entry_before_message) {
            form.extend_from_slice(COUNTS_ENTRIES.as_bytes());
        }
        if let Some(text) = &self.unreduced_text {
            form.extend_from_slice(text.as_bytes());
        }
        form
    }

    pub(crate) fn earlier_normal_form(&self) -> Option<Vec<u8>> {
        let file = self.descriptor().ok()?;
        let differs = self.unreduced_text.is_none() && has_entry_before_message(&file);
        differs.then(|| self.sorted_text(Some(&file)))
    }

    pub(crate) fn serialized(&self) -> String {
        BASE64_STANDARD.encode(match self.served_descriptor() {
            Ok(mut file) => {
                file.set_field_by_name("name", Value::String(super::ROOT.into()));
                file.encode_to_vec()
            }
            Err(_) => self.file.encode_to_vec(),
        })
    }

    /// The text that a request with `normalize=true` means, if its indexes differ. Java's serializer then sends text with entries
    /// spelled out, but does not count them. Clients that send a descriptor always count them.
    pub(crate) fn normalized_text(&self) -> Option<String> {
        let mut file = self.ordered_descriptor().ok()?;
        if self.is_from_descriptor
            || self.unreduced_text.is_some()
            || !has_entry_before_message(&file)
        {
            return None;
        }
        move_entries_last(&mut file, self.file.package_name(), &|_| true);
        print::print(&file, false)
    }

    pub(super) fn descriptor(&self) -> Result<DynamicMessage> {
        self.compiled_descriptor().map(folded)
    }

    pub(super) fn served_descriptor(&self) -> Result<DynamicMessage> {
        self.ordered_descriptor().map(folded)
    }

    /// The descriptor as protoc makes it, without the file's name.
    fn compiled_descriptor(&self) -> Result<DynamicMessage> {
        let mut file = reflect(self.file.parent_pool(), &self.file.encode_to_vec())?;
        names::restore(&mut file);
        if let Some(Value::List(imports)) = file.get_field_by_name_mut("dependency") {
            imports.truncate(self.own_imports);
        }
        Ok(file)
    }

    fn ordered_descriptor(&self) -> Result<DynamicMessage> {
        let mut file = self.compiled_descriptor()?;
        let is_implicit = |name: &str| self.implicit_entries.contains(name);
        move_entries_last(&mut file, self.file.package_name(), &is_implicit);
        Ok(file)
    }

    fn sorted_text(&self, file: Option<&DynamicMessage>) -> Vec<u8> {
        let printed = file.and_then(|file| print::print(file, true));
        printed.map_or_else(|| self.file.encode_to_vec(), String::into_bytes)
    }
}

/// The full names of the entries that `map<>` declares. Until a file is linked, only these have `map_entry` set.
pub(super) fn implicit_entries(scope: &str, messages: &[DescriptorProto]) -> BTreeSet<String> {
    let mut entries = BTreeSet::new();
    for message in messages {
        let name = names::qualified(scope, message.name());
        if message
            .options
            .as_ref()
            .is_some_and(MessageOptions::map_entry)
        {
            entries.insert(name);
        } else if name.len() <= super::NAME_BYTES_MAX {
            entries.extend(implicit_entries(&name, &message.nested_type));
        }
    }
    entries
}

/// `is_moved` chooses entries by their full names. The other messages keep their order.
fn move_entries_last(node: &mut DynamicMessage, scope: &str, is_moved: &dyn Fn(&str) -> bool) {
    let full_name = |child: &DynamicMessage| names::qualified(scope, text(child, "name"));
    if let Some(Value::List(nested)) = node.get_field_by_name_mut("nested_type") {
        nested.sort_by_cached_key(|child| {
            child
                .as_message()
                .is_some_and(|child| is_entry(child) && is_moved(&full_name(child)))
        });
    }
    for key in ["message_type", "nested_type"] {
        for child in nodes_mut(node, key) {
            let scope = full_name(child);
            move_entries_last(child, &scope, is_moved);
        }
    }
}

/// The file with entries in the places of their placeholders. Every message keeps its index.
pub(super) fn folded(mut file: DynamicMessage) -> DynamicMessage {
    nodes_mut(&mut file, "message_type").for_each(fold);
    file
}

fn fold(message: &mut DynamicMessage) {
    nodes_mut(message, "nested_type").for_each(fold);
    let Some(Value::List(nested)) = message.get_field_by_name_mut("nested_type") else {
        return;
    };
    let last = nested
        .iter()
        .rposition(|one| !one.as_message().is_some_and(is_entry));
    let entries = nested.split_off(last.map_or(0, |at| at + 1));
    let mut places = BTreeMap::new();
    for (at, one) in nested.iter().filter_map(Value::as_message).enumerate() {
        let is_empty = ["field", "nested_type", "enum_type"]
            .iter()
            .all(|key| nodes(one, key).next().is_none());
        if is_empty && let Some(name) = text(one, "name").strip_suffix(PLACEHOLDER) {
            places.insert(name.to_owned(), at);
        }
    }
    for entry in entries {
        match entry
            .as_message()
            .and_then(|one| places.remove(text(one, "name")))
        {
            Some(at) => nested[at] = entry,
            None => nested.push(entry),
        }
    }
}

fn has_entry_before_message(node: &DynamicMessage) -> bool {
    let mut children = nodes(node, "message_type").chain(nodes(node, "nested_type"));
    !nodes(node, "nested_type").map(is_entry).is_sorted() || children.any(has_entry_before_message)
}
