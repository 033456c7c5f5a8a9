//! Reads the file of a client, and tells its format.

use std::ffi::OsStr;
use std::fs::File;
use std::path::Path;

use highwater_protocol::text::{self, TextError, syntax};
use highwater_security::{Secret, SecretFileError};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::{ClientConfigError, ClientSettings, KEYS, kafka};

const FILE_BYTES_MAX: u64 = 1 << 20;

/// The name of a table is copied for each of its keys.
const KEY_BYTES_MAX: usize = 200;

pub(super) fn read_text(path: &Path) -> Result<String, ClientConfigError> {
    let file = File::open(path).map_err(TextError::from);
    let text = file.and_then(|file| text::read(file, FILE_BYTES_MAX));
    text.map_err(|error| ClientConfigError::of_file(path, error))
}

impl ClientSettings {
    /// Reads a `client.toml`, or Kafka's `client.properties`, of at most 1 MiB. The latter is recognized by its extension
    /// or by Kafka's settings, unless the name ends in `.toml`.
    ///
    /// # Errors
    /// [`ClientConfigError::Invalid`]; [`ClientConfigError::Secret`] if all users can read a password in it.
    pub fn read(path: &Path) -> Result<Self, ClientConfigError> {
        let invalid = |problem: String| ClientConfigError::of_file(path, problem);
        let text = read_text(path)?;
        let toml = from_toml(path, &text);
        let is_own = toml.as_ref().is_ok_and(|own| own.unknown_key().is_none());
        let extension = path.extension().and_then(OsStr::to_str);
        if is_own || !(extension == Some("properties") || kafka::is_recognized(&text)) {
            return toml.map_err(invalid);
        }
        if extension == Some("toml") {
            let advice = "a file with Kafka's settings must not be named .toml";
            return toml.map_err(|problem| invalid(format!("{problem}; {advice}")));
        }
        let settings = kafka::convert(path, &text).map_err(invalid)?;
        if settings.kafka.password.is_some() {
            check_private(path)?;
        }
        Ok(settings)
    }
}

/// Applies the rule for files of passwords. A pipe cannot be opened again, and holds nothing afterwards.
fn check_private(path: &Path) -> Result<(), SecretFileError> {
    use SecretFileError::{Exposed, ExposedByOwner};
    match path.is_file().then(|| Secret::read(path)) {
        Some(Err(error @ (Exposed { .. } | ExposedByOwner { .. }))) => Err(error),
        _ => Ok(()),
    }
}

fn line_at(text: &str, at: usize) -> usize {
    1 + text.bytes().take(at).filter(|byte| *byte == b'\n').count()
}

/// Never quotes a line: the path may lead to a secret by mistake.
fn from_toml(path: &Path, text: &str) -> Result<ClientSettings, String> {
    // Not a `toml::Table`, whose conversion overflows the stack on deeply nested keys.
    let table = DeTable::parse(text).map_err(|error| {
        let (at, problem) = syntax::explain(text, error.span(), error.message());
        format!("line {}: {problem}", line_at(text, at))
    })?;
    let settings = flatten(path, text, table.get_ref());
    dismantle(DeValue::Table(table.into_inner()));
    settings
}

/// Drops a value without recursion, which deeply nested keys would make overflow the stack.
fn dismantle(value: DeValue<'_>) {
    let mut left = vec![value];
    while let Some(value) = left.pop() {
        match value {
            DeValue::Table(table) => {
                left.extend(table.into_iter().map(|(_, one)| one.into_inner()));
            }
            DeValue::Array(items) => left.extend(items.into_iter().map(Spanned::into_inner)),
            _ => {}
        }
    }
}

fn flatten(path: &Path, text: &str, table: &DeTable<'_>) -> Result<ClientSettings, String> {
    let mut settings = ClientSettings::default();
    let mut left: Vec<_> = (table.iter())
        .map(|(name, value)| (name.to_string(), value))
        .collect();
    while let Some((key, value)) = left.pop() {
        let at = value.span().start;
        if key.len() > KEY_BYTES_MAX {
            return Err(format!("line {}: the key is too long", line_at(text, at)));
        }
        let value = match value.get_ref() {
            DeValue::Table(inner) => {
                let inner = inner.iter();
                left.extend(inner.map(|(name, value)| (format!("{key}.{name}"), value)));
                continue;
            }
            DeValue::String(file) if key.ends_with(".file") => {
                let dir = path.parent().unwrap_or(Path::new(""));
                Some(dir.join(&**file).to_string_lossy().into_owned())
            }
            DeValue::String(value) => Some(String::from(&**value)),
            DeValue::Array(items) => {
                let items: Option<Vec<_>> =
                    items.iter().map(|item| item.get_ref().as_str()).collect();
                items.map(|items| items.join(","))
            }
            _ => None,
        };
        let value =
            value.ok_or_else(|| format!("line {}: {key} must be text", line_at(text, at)))?;
        // Counting lines for any number of unknown keys would take quadratic time.
        let origin = match KEYS.contains(&key.as_str()) {
            true => format!("{}, line {}", path.display(), line_at(text, at)),
            false => path.display().to_string(),
        };
        settings.set_from(&key, value, origin);
    }
    Ok(settings)
}
