//! `--decode` and `--where`.

use highwater_client::{Client, RecordRef, RecordView};
use highwater_protocol::ids::PartitionId;
use highwater_registry::{Decoder, Part, Where};
use highwater_schemas::Invalid;

use crate::{consume::ConsumeArgs, exit::Failure};

/// Decodes one record at a time.
#[derive(Debug, Clone)]
pub(super) struct Decoding {
    decoder: Decoder,
    conditions: Vec<Where>,
    /// The value, and the key if it is printed: the result and the JSON.
    parts: Vec<(Result<bool, Invalid>, Vec<u8>)>,
    pub(super) has_failed: bool,
}

const PARTS: [(Part, &str); 2] = [(Part::Value, "value"), (Part::Key, "key")];

impl Decoding {
    pub(super) fn of(args: &ConsumeArgs, client: &Client) -> Result<Option<Self>, Failure> {
        let mut decoder = Decoder::new(args.source.registry(client)?);
        decoder.local = args.source.local()?;
        let is_on = args.decode || args.source.registry.is_some() || decoder.local.is_some();
        let has_key = args.reports_json() || args.format.iter().any(super::Format::wants_key);
        Ok((is_on || !args.r#where.is_empty()).then(|| Self {
            decoder,
            conditions: args.r#where.clone(),
            parts: vec![(Ok(false), Vec::new()); 1 + usize::from(has_key)],
            has_failed: false,
        }))
    }

    /// Decodes a record; returns whether it meets the conditions.
    pub(super) async fn take(&mut self, partition: PartitionId, record: &RecordRef<'_>) -> bool {
        for ((result, json), (part, name)) in self.parts.iter_mut().zip(PARTS) {
            json.clear();
            *result = self.decoder.decode(record, part, json).await;
            if let Err(reason) = result {
                self.has_failed = true;
                let at = format!("partition {partition}, offset {}", record.offset);
                crate::output::note(format!("{at}: cannot decode the {name}: {reason}"));
            }
        }
        self.is_wanted(record)
    }

    /// Caches the schemas of a record. [`Self::take`] reports what fails.
    pub(super) async fn load_schemas(&mut self, record: &RecordRef<'_>) {
        for ((_, json), (part, _)) in self.parts.iter_mut().zip(PARTS) {
            json.clear();
            let _ = self.decoder.decode(record, part, json).await;
        }
    }

    /// Like [`Self::take`], if the record can be decoded with cached schemas.
    pub(super) fn take_now(&mut self, record: &RecordRef<'_>) -> Option<bool> {
        for ((result, json), (part, _)) in self.parts.iter_mut().zip(&PARTS) {
            json.clear();
            *result = Ok(self.decoder.decode_now(record, *part, json).ok()?.ok()?);
        }
        Some(self.is_wanted(record))
    }

    /// Appends the JSON of the value, if its schema is cached and there are no conditions.
    #[inline]
    pub(super) fn append_value(&mut self, record: &RecordRef<'_>, out: &mut Vec<u8>) -> bool {
        self.conditions.is_empty()
            && matches!(
                self.decoder.decode_now(record, Part::Value, out),
                Ok(Ok(true))
            )
    }

    fn is_wanted(&self, record: &RecordRef<'_>) -> bool {
        let value = self.json(0).or(record.value).unwrap_or_default();
        self.conditions.iter().all(|one| one.matches(value))
    }

    fn json(&self, index: usize) -> Option<&[u8]> {
        let (result, json) = self.parts.get(index)?;
        matches!(result, Ok(true)).then_some(json)
    }

    /// Replaces the decoded parts with their JSON, or with the nulls that [`Self::fill`] replaces.
    pub(super) fn replace<'a>(&'a self, record: &mut RecordView<'a>, with_null: bool) {
        let new = |index, old| (self.json(index)).map_or(old, |json| (!with_null).then_some(json));
        (record.value, record.key) = (new(0, record.value), new(1, record.key));
    }

    /// Completes the object at `start`. The value comes first, since a decoded key may have a field `value`.
    pub(super) fn fill(&self, out: &mut Vec<u8>, start: usize) {
        for ((result, json), (_, name)) in self.parts.iter().zip(PARTS) {
            let is_null = |at: &usize| out[..*at].ends_with(name.as_bytes());
            let mut nulls = (start..out.len()).filter(|at| out[*at..].starts_with(b"\":null"));
            if let Err(reason) = result {
                out.pop();
                out.extend(format!(",\"{name}_error\":{}}}", serde_json::json!(reason.0)).bytes());
            } else if let Some(at) = json.first().and_then(|_| nulls.find(is_null)) {
                out.splice(at + 2..at + 6, json.iter().copied());
            }
        }
    }
}
