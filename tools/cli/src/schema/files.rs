//! Schemas in files, and the options by which other subcommands find schemas.

use std::path::{Path, PathBuf};

use highwater_client::Client;
use highwater_registry::{Local, Registry};
use highwater_schemas::rest::Entry;
use highwater_schemas::transfer::input;
use highwater_schemas::{Invalid, REFERENCES_MAX, Schema, SchemaType, proto_imports};

use crate::exit::Failure;
use crate::registry_failure::refused;

const FILE_BYTES_MAX: u64 = 4 << 20;

#[derive(Debug, clap::Args)]
pub(crate) struct SchemaSource {
    /// Another registry than the cluster's. USER:PASSWORD goes in the URL, or in HIGHWATER_CLI_REGISTRY_LOGIN
    #[arg(long, value_name = "URL")]
    pub(crate) registry: Option<String>,
    /// The schema of all values: a .avsc, .proto or .json file
    #[arg(long, value_name = "FILE")]
    pub(crate) schema_file: Option<PathBuf>,
    /// The Protobuf message, unless the record names one [default: the first]
    #[arg(long, value_name = "NAME")]
    pub(crate) message: Option<String>,
}

impl SchemaSource {
    pub(crate) fn registry(&self, client: &Client) -> Result<Registry, Failure> {
        let other = self.registry.as_deref().map(Registry::at).transpose();
        Ok((other.map_err(refused)?).unwrap_or(Registry::of(client)))
    }

    pub(crate) fn local(&self) -> Result<Option<Local>, Failure> {
        let Some(path) = &self.schema_file else {
            return Ok(None);
        };
        let entry = read(path, None)?;
        let mut imports = Imports::default();
        imports.add(&path.with_file_name("."), &entry.schema)?;
        let files = imports.files.iter();
        let references: Vec<_> = files
            .map(|(name, text)| (name.as_str(), text.as_str()))
            .collect();
        let schema = Schema::parse(entry.kind().map_err(refused)?, &entry.schema, &references);
        let schema = schema.map_err(|why| unusable(path, &why))?;
        Ok(Some((schema, self.message.clone()).into()))
    }
}

/// Reads a schema, or a version that a registry has exported. Without a `stated` type, the export or the extension tells it.
pub(super) fn read(path: &Path, stated: Option<SchemaType>) -> Result<Entry, Failure> {
    let text = read_text(path)?;
    if let Some(mut entry) = input::exported(&text).map_err(|why| unusable(path, &why))? {
        let own = entry.kind().map_err(refused)?;
        let kind = stated.unwrap_or(own);
        if entry.schema_type.is_some() && kind != own {
            let why = format!(
                "it is an exported {} schema, but --type says {}",
                own.name(),
                kind.name()
            );
            return Err(unusable(path, &Invalid(why)));
        }
        entry.schema_type = Some(kind.name().to_owned());
        return Ok(entry);
    }
    let kind = stated.unwrap_or_else(|| type_by_extension(path));
    if stated.is_none() {
        let hint = "the extension tells the type: .avsc, .proto or .json; `schema add --type` overrides it";
        input::check_meant_as(kind, &text).map_err(|why| unusable(path, &why).hint(hint))?;
    }
    Ok(Entry {
        schema: text,
        schema_type: Some(kind.name().to_owned()),
        ..Entry::default()
    })
}

fn type_by_extension(path: &Path) -> SchemaType {
    let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
    match extension.to_str() {
        Some("proto") => SchemaType::Protobuf,
        Some("json") => SchemaType::Json,
        _ => SchemaType::Avro,
    }
}

fn read_text(path: &Path) -> Result<String, Failure> {
    let read = |file| Ok(highwater_protocol::text::read(file, FILE_BYTES_MAX)?);
    let text = std::fs::File::open(path).and_then(read);
    text.map_err(|error| Failure::unreadable("unreadable_schema", path, &error))
}

fn unusable(path: &Path, why: &Invalid) -> Failure {
    Failure::error(format!("{}: {why}", path.display()))
}

/// What a Protobuf file imports, directly or not.
#[derive(Default)]
struct Imports {
    /// The names whose reading has begun, so that a cycle ends.
    seen: Vec<String>,
    /// Names and texts, each after those that it imports.
    files: Vec<(String, String)>,
}

impl Imports {
    /// Adds the imports that are below `dir`. The others are built in, or the parser reports them.
    fn add(&mut self, dir: &Path, text: &str) -> Result<(), Failure> {
        for name in proto_imports(text) {
            let path = dir.join(&name).canonicalize().unwrap_or_default();
            let is_below = dir.canonicalize().is_ok_and(|dir| path.starts_with(dir));
            if is_below && !self.seen.contains(&name) && self.seen.len() <= REFERENCES_MAX {
                self.seen.push(name.clone());
                let text = read_text(&path)?;
                self.add(dir, &text)?;
                self.files.push((name, text));
            }
        }
        Ok(())
    }
}
