//! `protocol/schema.json`: everything that is in the tables of `docs/reference/MESSAGES.md`, for programs that make clients.
//! Made from the code here, and compared with the file that is checked in.

use std::path::PathBuf;

use serde_json::{Value, json};

use super::numbered_table_tests::written_prose;
use super::{document, table};
use crate::api::{Api, ApiVisitor, Request};
use crate::error_code::ErrorCode;
use crate::limits;
use crate::messages::HELLO_MAGIC;
use crate::metadata_record::MetadataRecord;
use crate::schema::{Schema, Type};

/// Compares a file of this crate with what it should be. With `HIGHWATER_TEST_BLESS` set it is written anew.
pub(crate) fn assert_checked_in(name: &str, made: &Value) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(name);
    let text = format!("{made:#}\n");
    if std::env::var_os("HIGHWATER_TEST_BLESS").is_some() {
        std::fs::write(&path, &text).unwrap();
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        found == text,
        "{name} is out of date: HIGHWATER_TEST_BLESS=1 cargo test -p highwater-protocol --lib"
    );
}

/// Names of the types of a request and of its response.
struct TypeNames;

impl ApiVisitor for TypeNames {
    type Output = (&'static str, &'static str);
    fn visit<R: Request>(self) -> Self::Output {
        let last = |path: &'static str| path.rsplit("::").next().unwrap();
        let response = std::any::type_name::<R::Response>();
        (last(std::any::type_name::<R>()), last(response))
    }
}

/// A field with its type on the wire, and the name of what it is where that says more: `NodeId` for `u32`.
fn field(name: &str, ty: &Type, since: u16, meaning: &str) -> Value {
    let mut field = json!({"name": name, "type": ty.wire()});
    if ty.to_string() != ty.wire() {
        field["is"] = ty.to_string().into();
    }
    if since > 1 {
        field["since"] = since.into();
    }
    if !meaning.is_empty() {
        // The brackets of links in the code's documentation.
        field["meaning"] = meaning.replace("[`", "`").replace("`]", "`").into();
    }
    field
}

fn structs(schema: &Schema) -> Vec<Value> {
    let structs = schema.structs().map(|layout| {
        let fields = layout.fields.iter();
        let fields = fields.map(|f| field(f.name, &f.ty, f.since, f.doc));
        json!({
            "name": layout.name,
            "meaning": layout.doc,
            "fields": fields.collect::<Vec<_>>(),
        })
    });
    structs.collect()
}

/// Enums are one byte on the wire, and in some of them a value `holds` something that follows.
fn enums(schema: &Schema) -> Vec<Value> {
    let enums = schema.enums().map(|layout| {
        let values = layout.values.iter().map(|value| {
            json!({
                "number": value.number,
                "name": value.name,
                "holds": value.holds.as_ref().map(Type::wire),
                "meaning": value.doc,
            })
        });
        json!({
            "name": layout.name,
            "meaning": layout.doc,
            "values": values.collect::<Vec<_>>(),
        })
    });
    enums.collect()
}

fn apis(document: &str) -> Vec<Value> {
    let rows = table(document, "## APIs");
    let apis = Api::ALL.iter().map(|api| {
        let (lowest, highest) = api.versions();
        let (request, response) = api.visit(TypeNames);
        json!({
            "api": api.code(),
            "name": api.name(),
            "version_min": lowest.0,
            "version_max": highest.0,
            "request": request,
            "response": response,
            "asked_by": format!("{:?}", api.asked_by()),
            "answered_by": format!("{:?}", api.answered_by()),
            "repeat": format!("{:?}", api.repeat()),
            "needs": format!("{:?}", api.needs()),
            "meaning": written_prose(&rows, &api.code().to_string()),
        })
    });
    apis.collect()
}

fn errors(document: &str) -> Vec<Value> {
    let rows = table(document, "## Error codes");
    let errors = ErrorCode::ALL.iter().map(|error| {
        json!({
            "code": error.code(),
            "name": error.name(),
            "remedy": format!("{:?}", error.remedy()),
            "meaning": written_prose(&rows, &error.code().to_string()),
        })
    });
    errors.collect()
}

fn metadata_records() -> Vec<Value> {
    let records = MetadataRecord::LAYOUTS.iter();
    let records = records.map(|(kind, name, version, fields)| {
        let fields = fields.iter().map(|(name, ty)| field(name, &ty(), 1, ""));
        json!({
            "kind": kind,
            "name": name,
            "version": version,
            "fields": fields.collect::<Vec<_>>(),
        })
    });
    records.collect()
}

/// The whole schema.
pub(crate) fn schema() -> Value {
    let document = document();
    let messages = Schema::of_messages();
    json!({
        "about": "The protocol of Highwater, as docs/reference/PROTOCOL.md describes it, made from the code of the broker. \
                  `type` is one of section 2, a struct, or an enum that holds something; `is` says what a number \
                  or string stands for. A field with `since` is absent in lower versions of its API. `needs` says what \
                  must come before a request: `Hello`, or for clients also a broker that has recovered (`Recovery`; \
                  before, it responds with `Busy`). `repeat` says whether a request may be sent again when its \
                  response was lost; `Never` means that only the sender can make that harmless, as idempotent \
                  producers do with sequence numbers.",
        "port": limits::PORT_DEFAULT,
        "hello_magic": HELLO_MAGIC,
        "apis": apis(&document),
        "structs": structs(&messages),
        "enums": enums(&messages),
        "errors": errors(&document),
        "metadata_records": metadata_records(),
    })
}

#[test]
fn the_checked_in_schema_json_matches_the_code() {
    assert_checked_in("schema.json", &schema());
}
