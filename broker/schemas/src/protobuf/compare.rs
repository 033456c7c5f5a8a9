//! Compatibility: messages match by name, and fields and extensions by number.

use super::Protobuf;
use super::tables::{Field, Table, Tables};
use crate::Findings;
use prost_reflect::prost_types::field_descriptor_proto::Type;
use std::collections::{HashMap, HashSet};

struct Comparison<'a> {
    reader: &'a Tables,
    writer: &'a Tables,
    /// The places of the writer's messages that are still to be compared.
    open: Vec<usize>,
    found: &'a mut Findings,
}

impl Protobuf {
    pub(crate) fn can_read(&self, writer: &Self, found: &mut Findings) {
        let (ours, theirs) = (self.file.package_name(), writer.file.package_name());
        if ours != theirs {
            let reason = format!("the reader has '{ours}' and the writer '{theirs}'");
            return found.add("package", &reason, "keep the package");
        }
        let (reader, writer) = (self.tables(), writer.tables());
        let mut comparison = Comparison {
            reader,
            writer,
            open: writer.top.clone(),
            found,
        };
        let mut seen = HashSet::new();
        while let Some(place) = comparison.open.pop().filter(|_| comparison.found.step()) {
            let written = &writer.messages[place];
            // An entry is named after its field, which may be renamed, so it is compared with the field.
            if !seen.insert(place) || written.is_of_map() {
                continue;
            }
            match reader.get(written.name()) {
                Some(read) => comparison.messages(read, written),
                None => comparison.found.add(
                    written.name(),
                    "the reader lacks this message",
                    "keep it in both",
                ),
            }
            comparison.open.extend(&written.nested);
        }
    }
}

impl Comparison<'_> {
    fn refuse(&mut self, table: &Table, field: &Field, reason: &str, remedy: &str) {
        self.found
            .add(&format!("{}.{}", table.name(), field.name), reason, remedy);
    }

    fn messages(&mut self, reader: &Table, writer: &Table) {
        for (one, other) in [(reader, writer), (writer, reader)] {
            for field in one.fields.iter().filter(|field| field.is_required) {
                if !other
                    .field(field.number)
                    .is_some_and(|twin| twin.is_required)
                {
                    let remedy = "keep required fields, and make new ones optional";
                    self.refuse(one, field, "only one schema requires it", remedy);
                }
            }
        }
        self.oneofs(reader, writer);
        for written in &writer.fields {
            if let Some(read) = reader.field(written.number) {
                self.fields(read, written, writer);
            }
        }
    }

    fn oneofs(&mut self, reader: &Table, writer: &Table) {
        // A oneof remains if its name or one of its fields does.
        let mut remaining: HashSet<&str> = HashSet::new();
        for read in &reader.fields {
            remaining.extend(reader.oneof_name(read));
            remaining.extend(
                writer
                    .field(read.number)
                    .and_then(|written| writer.oneof_name(written)),
            );
        }
        let mut origins = HashMap::new();
        for written in &writer.fields {
            if let Some(read) = reader.field(written.number) {
                // Of fields that the writer can set together, the reader would keep only the last.
                if *origins.entry(read.slot()).or_insert(written.slot()) != written.slot() {
                    self.refuse(
                        writer,
                        written,
                        "it joins other fields in a oneof",
                        "use a new number",
                    );
                }
            } else if writer
                .oneof_name(written)
                .is_some_and(|name| remaining.contains(name))
            {
                // The reader could not tell this choice from none.
                self.refuse(
                    writer,
                    written,
                    "the reader lacks it in its oneof",
                    "keep the field",
                );
            }
        }
    }

    fn fields(&mut self, read: &Field, written: &Field, owner: &Table) {
        let (reader, writer) = (self.reader, self.writer);
        if let (Some(ours), Some(theirs)) = (reader.entry(read), writer.entry(written)) {
            // Only key and value: an extension of a spelled-out entry could lead back to it.
            for (read, written) in ours.fields.iter().zip(&theirs.fields).take(2) {
                self.fields(read, written, theirs);
            }
            return;
        }
        let is_same_message = reader.of(read).map(Table::name)
            == writer.of(written).map(Table::name)
            && reader.entry(read).is_none()
            && writer.entry(written).is_none();
        if !is_same_message || !reads(read.kind, written.kind) {
            let (ours, theirs) = (type_name(reader, read), type_name(writer, written));
            let reason = format!("the reader's {ours} cannot read the writer's {theirs}");
            self.refuse(
                owner,
                written,
                &reason,
                "keep the type, or use a new number",
            );
        } else if written.is_packed && !read.is_list {
            // A single field skips a packed list as unknown.
            self.refuse(
                owner,
                written,
                "only the writer repeats it",
                "use a new number",
            );
        } else if read.is_required && !self.knows_all_values(read, written) {
            // An unknown value leaves the field unset, so the whole record is refused.
            let reason = "it is required, and the reader's enum lacks a value of the writer";
            self.refuse(owner, written, reason, "keep the values of the enum");
        } else {
            self.open.extend(written.message);
        }
    }

    fn knows_all_values(&mut self, read: &Field, written: &Field) -> bool {
        let Some(ours) = read.symbols.as_ref().filter(|ours| ours.is_closed) else {
            return true;
        };
        match &written.symbols {
            Some(theirs) => {
                theirs.is_closed
                    && theirs
                        .names
                        .keys()
                        .all(|number| self.found.step() && ours.allows(*number))
            }
            None => written.kind == Type::Bool && ours.allows(0) && ours.allows(1),
        }
    }
}

/// Types with the same encoding read each other, except that a string refuses bytes that are not UTF-8.
fn reads(reader: Type, writer: Type) -> bool {
    let encoding = |kind| match kind {
        Type::Int32 | Type::Uint32 | Type::Uint64 | Type::Bool | Type::Enum => Type::Int64,
        Type::Sint32 => Type::Sint64,
        Type::Sfixed32 => Type::Fixed32,
        Type::Sfixed64 => Type::Fixed64,
        other => other,
    };
    encoding(reader) == encoding(writer) || (reader == Type::Bytes && writer == Type::String)
}

fn type_name(tables: &Tables, field: &Field) -> String {
    match (tables.of(field), &field.symbols) {
        (Some(table), _) => table.name().to_owned(),
        (_, Some(symbols)) => symbols.full_name.clone(),
        _ => super::print::keyword(field.kind),
    }
}
