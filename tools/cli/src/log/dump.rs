//! `highwater log dump`

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use clap::Args;
use highwater_protocol::ids::LeaderEpoch;
use highwater_protocol::record::{BatchRecords, RecordLimits, RecordRef};
use serde_json::{Map, Value, json};

use super::coordinator_record::{WrittenBy, decode};
use super::segment_files::{self, failure};
use super::segment_reader::{Found, FoundBatch, SegmentReader};
use super::{metadata_entry, replay};
use crate::exit::{Exit, Failure, Outcome};
use crate::moment::format_timestamp;
use crate::output::{self, or_dash};

#[derive(Debug, Args)]
#[command(after_help = "\
Files are only read. Damaged batches are shown as such; `highwater log verify` looks for everything
that can be wrong. Records of the metadata log are always decoded, without the keys of passwords.

Examples:
  highwater log dump highwater-data
  highwater log dump highwater-data/6f1c…-0/00000000000000000000.log
  highwater log dump DIR --records -o json | jq .value
  highwater log dump DIR --decode group                # the records of __offsets")]
pub(super) struct DumpArgs {
    /// Segment files, partition directories, or a data directory
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// Print one line per record instead of one per batch
    #[arg(long)]
    records: bool,
    /// Print the records of an internal topic in readable form: group for `__offsets`, transaction for `__transactions`,
    /// schema for `__highwater_schemas`
    #[arg(long, value_name = "KIND")]
    decode: Option<WrittenBy>,
    /// Stop after this many batches
    #[arg(short = 'n', long = "number", value_name = "COUNT")]
    limit: Option<u64>,
}

pub(super) fn run(args: &DumpArgs, json: bool) -> Outcome {
    let files = segment_files::find(&args.paths)?;
    replay::recommend(&files);
    let mut dump = Dump {
        out: io::BufWriter::new(io::stdout().lock()),
        json,
        records: args.records || args.decode.is_some(),
        decode: args.decode,
        is_metadata: false,
        left: args.limit.unwrap_or(u64::MAX),
        is_cut: false,
        damaged: false,
    };
    match dump.files(&files) {
        Err(Trouble::Output(error)) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Failure::error(format!("cannot write to stdout: {error}")))
        }
        Err(Trouble::Input(failure)) => Err(failure),
        _ if dump.damaged => Ok(Exit::Findings),
        _ => Ok(Exit::Ok),
    }
}

enum Trouble {
    Input(Failure),
    Output(io::Error),
}

impl From<io::Error> for Trouble {
    fn from(error: io::Error) -> Self {
        Self::Output(error)
    }
}

struct Dump {
    out: io::BufWriter<io::StdoutLock<'static>>,
    json: bool,
    records: bool,
    decode: Option<WrittenBy>,
    /// The present file belongs to the metadata log.
    is_metadata: bool,
    /// Number of batches that may still be printed.
    left: u64,
    /// Something follows the last batch that may be printed.
    is_cut: bool,
    damaged: bool,
}

impl Dump {
    fn files(&mut self, files: &[PathBuf]) -> Result<(), Trouble> {
        for file in files {
            if !self.is_cut {
                self.file(file)?;
            }
        }
        self.out.flush()?;
        if self.is_cut {
            output::note("there are more batches; -n says how many are printed");
        }
        Ok(())
    }

    fn file(&mut self, path: &Path) -> Result<(), Trouble> {
        let unreadable = |error: io::Error| Trouble::Input(failure(path, &error));
        self.is_metadata = metadata_entry::is_in_metadata_log(path);
        let mut reader = SegmentReader::open(path).map_err(unreadable)?;
        if !self.json {
            writeln!(self.out, "{}", output::printable(&path.to_string_lossy()))?;
            if !self.records {
                writeln!(self.out, "{HEADINGS}")?;
            }
        }
        while !self.is_cut {
            match reader.next().map_err(unreadable)? {
                None => break,
                Some(_) if self.left == 0 => self.is_cut = true,
                Some(Found::Batch(batch)) => {
                    self.left -= 1;
                    self.damaged |= batch.damage.is_some();
                    self.batch(path, &batch)?;
                }
                Some(Found::Garbage { position, problem }) => {
                    self.garbage(path, position, &problem)?;
                }
            }
        }
        if !self.json {
            writeln!(self.out)?;
        }
        Ok(())
    }

    fn batch(&mut self, path: &Path, batch: &FoundBatch) -> Result<(), Trouble> {
        if self.records {
            return self.batch_records(path, batch);
        }
        let header = &batch.header;
        if self.json {
            let line = json!({
                "file": path.display().to_string(),
                "position": batch.position,
                "base_offset": header.base_offset.get(),
                "last_offset": header.last_offset().get(),
                "records": header.record_count,
                "bytes": header.batch_bytes,
                "leader_epoch": header.leader_epoch.map(LeaderEpoch::get),
                "compression": header.compression.to_string(),
                "base_timestamp": header.base_timestamp.millis(),
                "max_timestamp": header.max_timestamp.millis(),
                "crc": format!("{:08x}", header.crc),
                "damage": batch.damage.as_ref().map(ToString::to_string),
            });
            self.json_line(&line)?;
            return Ok(());
        }
        let epoch = or_dash(header.leader_epoch);
        let damage = match &batch.damage {
            Some(damage) => format!("  DAMAGED: {damage}"),
            None => String::new(),
        };
        writeln!(
            self.out,
            "{:>12} {:>12} {:>12} {:>9} {:>10} {:>6}  {:<6}  {:08x}  {}{damage}",
            batch.position,
            header.base_offset,
            header.last_offset(),
            header.record_count,
            header.batch_bytes,
            epoch,
            header.compression.to_string(),
            header.crc,
            format_timestamp(header.max_timestamp),
        )?;
        Ok(())
    }

    fn batch_records(&mut self, path: &Path, batch: &FoundBatch) -> Result<(), Trouble> {
        if let Some(damage) = &batch.damage {
            return self.garbage(path, batch.position, &damage.to_string());
        }
        let records = match BatchRecords::open(batch.bytes.clone(), RecordLimits::default()) {
            Ok(records) => records,
            Err(error) => return self.garbage(path, batch.position, &error.to_string()),
        };
        for record in &records {
            let record = match record {
                Ok(record) => record,
                Err(error) => return self.garbage(path, batch.position, &error.to_string()),
            };
            let decoded = match self.is_metadata {
                true => Some(metadata_entry::describe(record.value.unwrap_or_default())),
                false => self.decode.and_then(|by| decode(by, &record)),
            };
            if let Some(mut decoded) = decoded {
                decoded["offset"] = record.offset.get().into();
                decoded["timestamp"] = record.timestamp.millis().into();
                self.json_line(&decoded)?;
            } else if self.json {
                self.json_line(&record_json(path, &record))?;
            } else {
                let (key, value) = (shown(record.key), shown(record.value));
                let time = format_timestamp(record.timestamp);
                writeln!(self.out, "{:>12}  {time}  {key}  {value}", record.offset)?;
            }
        }
        Ok(())
    }

    fn json_line(&mut self, value: &Value) -> io::Result<()> {
        writeln!(self.out, "{}", output::escaped(&value.to_string()))
    }

    fn garbage(&mut self, path: &Path, position: u64, problem: &str) -> Result<(), Trouble> {
        self.damaged = true;
        if self.json {
            let file = path.display().to_string();
            let line = json!({ "file": file, "position": position, "damage": problem });
            self.json_line(&line)?;
        } else {
            writeln!(self.out, "{position:>12} DAMAGED: {problem}")?;
        }
        Ok(())
    }
}

const HEADINGS: &str =
    "    POSITION         BASE         LAST   RECORDS      BYTES  EPOCH  CODEC   CRC       NEWEST";

/// A record as an object, in the format of `consume --output json`.
fn record_json(path: &Path, record: &RecordRef<'_>) -> Value {
    let mut object = Map::new();
    object.insert("file".to_owned(), path.display().to_string().into());
    object.insert("offset".to_owned(), record.offset.get().into());
    object.insert("timestamp".to_owned(), record.timestamp.millis().into());
    insert_bytes(&mut object, "key", record.key);
    insert_bytes(&mut object, "value", record.value);
    if !record.headers.is_empty() {
        let headers = record.headers.iter().map(|(name, value)| {
            let mut header = Map::new();
            header.insert("name".to_owned(), name.into());
            insert_bytes(&mut header, "value", value);
            Value::Object(header)
        });
        object.insert("headers".to_owned(), headers.collect());
    }
    Value::Object(object)
}

/// Adds bytes as text, or under `NAME_base64` if they are not UTF-8.
pub(crate) fn insert_bytes(object: &mut Map<String, Value>, name: &str, bytes: Option<&[u8]>) {
    match bytes.map(std::str::from_utf8) {
        None => object.insert(name.to_owned(), Value::Null),
        Some(Ok(text)) => object.insert(name.to_owned(), text.into()),
        Some(Err(_)) => {
            let encoded = BASE64_STANDARD.encode(bytes.unwrap_or_default());
            object.insert(format!("{name}_base64"), encoded.into())
        }
    };
}

/// Formats bytes as text in quotes, shortened if it is long.
fn shown(bytes: Option<&[u8]>) -> String {
    const BYTES_MAX: usize = 200;
    let Some(bytes) = bytes else {
        return "null".to_owned();
    };
    let cut = &bytes[..bytes.len().min(BYTES_MAX)];
    let more = if cut.len() < bytes.len() {
        format!("… ({})", output::bytes(bytes.len() as u64))
    } else {
        String::new()
    };
    format!("\"{}\"{more}", cut.escape_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dumped_bytes_are_escaped_and_truncated() {
        assert_eq!(shown(None), "null");
        assert_eq!(shown(Some(b"a\"\x1b\xff")), "\"a\\\"\\x1b\\xff\"");
        assert!(shown(Some(&[b'x'; 500])).ends_with("… (500 B)"));
    }
}
