//! Which stored schema a request means, however it is spelled.
//!
//! These spellings are tried in order:
//!
//! 1. The text as it came, parsed leniently. This finds a stored schema that would be refused as a new one. An import stops here.
//! 2. The text as `Schema::parse_new` respells it. A new schema is stored in this spelling.
//! 3. For Avro, and only within the subject: the normal form with references written out, if exactly one side has references.
//!
//! Different schemas can share a stored hash: that of Protobuf from release 0.2.0, and up to 0.4.0 that of a JSON Schema with
//! integers beyond 64 bits. So a schema of these types counts only if its normal form is the request's. A new schema whose hash is
//! taken gets a second one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use highwater_coordinator::schemas::Schemas;
use highwater_protocol::schema_record::{
    Digest, SchemaType, StoredReference, StoredSchema, VersionValue,
};
use highwater_schemas::rest::Failure;
use highwater_schemas::{REFERENCES_MAX, Referenced, Schema};
use ring::digest::{Context, SHA256};
use serde_json::json;

use super::check::{COMPARE_MAX, changed_meanwhile, invalid};
use super::fields::Format;
use super::reads;
use super::routes::RegistryRequest;

/// Hashed before a normal form whose plain hash belongs to another schema. It must never change.
const SECOND_HASH_PREFIX: &[u8] = b"\0second\0";

/// The number of a version, and its schema.
type Version = (u32, VersionValue);

/// A schema with all that it refers to, each after its own references.
pub(super) struct Source {
    pub(super) schema: Arc<StoredSchema>,
    referenced: Vec<(String, Arc<StoredSchema>)>,
}

impl Source {
    pub(super) fn stored(schemas: &Schemas, id: u32) -> Result<Self, Failure> {
        Self::new(schemas, schemas.schema(id).ok_or_else(reads::no_schema)?)
    }

    pub(super) fn new(schemas: &Schemas, schema: &Arc<StoredSchema>) -> Result<Self, Failure> {
        let mut source = Self {
            schema: Arc::clone(schema),
            referenced: Vec::new(),
        };
        source.add(schemas, schema, &mut Vec::new())?;
        Ok(source)
    }

    /// Of several versions with one name, the schema's own reference counts, or else the first.
    fn add<'a>(
        &mut self,
        schemas: &'a Schemas,
        from: &'a StoredSchema,
        seen: &mut Vec<&'a str>,
    ) -> Result<(), Failure> {
        for StoredReference { name, at } in &from.references {
            if seen.contains(&name.as_str()) {
                continue;
            }
            seen.push(name);
            if seen.len() > REFERENCES_MAX {
                return Err(invalid("it refers to more than 100 schemas"));
            }
            let own = self.schema.references.iter().find(|one| one.name == *name);
            let at = own.map_or(at, |own| &own.at);
            let found = schemas
                .version(&at.subject, at.version)
                .and_then(|one| schemas.schema(one.id));
            let found = found.filter(|one| one.kind == from.kind);
            let found = found.ok_or_else(|| {
                invalid(format!(
                    "the reference {name} is no {} schema",
                    from.kind.name()
                ))
            })?;
            self.add(schemas, found, seen)?;
            self.referenced.push((name.clone(), Arc::clone(found)));
        }
        Ok(())
    }

    fn with_text(&self, text: &str) -> Self {
        let mut schema = StoredSchema::clone(&self.schema);
        schema.text = text.into();
        Self {
            schema: Arc::new(schema),
            referenced: self.referenced.clone(),
        }
    }

    fn texts(&self) -> Vec<Referenced<'_>> {
        let all = self.referenced.iter();
        all.map(|(name, one)| (name.as_str(), &*one.text)).collect()
    }

    /// The size of all texts.
    pub(super) fn bytes(&self) -> usize {
        let referenced = self.referenced.iter().map(|(_, one)| one.text.len());
        self.schema.text.len() + referenced.sum::<usize>()
    }

    pub(super) fn parse(&self) -> Result<Schema, Failure> {
        Schema::parse(self.schema.kind, &self.schema.text, &self.texts()).map_err(invalid)
    }

    fn parse_new(&self, memory_bytes: usize) -> Result<Schema, Failure> {
        let parsed = Schema::parse_new(self.schema.kind, &self.schema.text, &self.texts());
        let parsed = parsed.map_err(invalid)?;
        parsed.compile(memory_bytes).map_err(invalid)?;
        Ok(parsed)
    }

    pub(super) fn has_references(&self) -> bool {
        !self.referenced.is_empty()
    }

    pub(super) fn text_in(&self, format: Format) -> Result<String, Failure> {
        let parsed = self.parse()?;
        match format {
            Format::Resolved => parsed.resolved(&self.texts()).map_err(invalid),
            Format::Serialized => Ok(parsed.serialized()),
        }
    }

    /// The normal form with the references written out. `None` if that exceeds the limits of one schema.
    fn resolved_form(&self) -> Option<Vec<u8>> {
        let text = self.text_in(Format::Resolved).ok()?;
        Some(
            Schema::parse(self.schema.kind, &text, &[])
                .ok()?
                .normal_form(),
        )
    }

    /// Stored, so it must never change. It covers what the references mean: a removed version's number can come again.
    fn hash(&self, form: &[u8]) -> Digest {
        let direct = self
            .schema
            .references
            .iter()
            .map(|one| json!([one.name, one.at.subject, one.at.version]));
        let all = self
            .referenced
            .iter()
            .map(|(name, one)| json!([name, one.hash.high, one.hash.low]));
        let mut references: Vec<_> = direct.chain(all).map(|one| one.to_string()).collect();
        references.sort();
        let mut hash = Context::new(&SHA256);
        hash.update(format!("{}{}\n", self.schema.kind.name(), references.concat()).as_bytes());
        hash.update(form);
        let hash = hash.finish();
        let [high, low] = [0, 1].map(|at| u64::from_be_bytes(hash.as_ref().as_chunks().0[at]));
        Digest { high, low }
    }
}

/// What the registry knows of the schema in a request.
pub(super) struct Identity {
    pub(super) parsed: Schema,
    /// The ids that mean it. Imports can make them several.
    pub(super) ids: Vec<u32>,
    /// Those of `ids` that have the hash of its earlier normal form. They are preferred, because release 0.2.0 gave them to this
    /// spelling, and may have given the others to another one.
    earlier_ids: Vec<u32>,
    /// The ids that earlier releases took for this schema, although nested messages have other indexes, or integers other digits.
    mistaken_ids: Vec<u32>,
    /// Those of its hashes that no other schema has, the preferred one first.
    hashes: Vec<Digest>,
    /// Why it cannot be stored as a new schema.
    objection: Option<Failure>,
}

impl Identity {
    /// Refuses a schema that the clients' libraries refuse, unless it is stored already.
    pub(super) fn admit(mut self) -> Result<Self, Failure> {
        match self.objection.take() {
            Some(objection) if self.ids.is_empty() => Err(objection),
            _ => Ok(self),
        }
    }

    /// The last of these versions that has one of the earlier ids, or else any of the ids.
    pub(super) fn last_in<'a>(&self, versions: &'a [Version]) -> Option<&'a Version> {
        last_with(&self.earlier_ids, versions).or_else(|| last_with(&self.ids, versions))
    }

    pub(super) fn preferred_id(&self) -> Option<u32> {
        self.earlier_ids.first().or(self.ids.first()).copied()
    }

    /// What a look-up found in an earlier release. A producer that may not register its own spelling would stop without it.
    pub(super) fn found_earlier_in<'a>(&self, versions: &'a [Version]) -> Option<&'a Version> {
        last_with(&self.mistaken_ids, versions)
    }

    /// The record for a new id. A GUID that is one of the schema's hashes was its hash in the registry that it comes from,
    /// and stays so: the hashes of its referrers depend on it.
    pub(super) fn record(
        &self,
        source: &Source,
        guid: Option<Digest>,
    ) -> Result<StoredSchema, Failure> {
        let kept = guid.as_ref().filter(|guid| self.hashes.contains(guid));
        let hash = kept.or(self.hashes.first()).cloned();
        let hash =
            hash.ok_or_else(|| invalid("another schema was imported with its hash as the GUID"))?;
        Ok(StoredSchema {
            kind: source.schema.kind,
            text: self.parsed.text().into(),
            references: source.schema.references.clone(),
            guid: guid.unwrap_or_else(|| hash.clone()),
            hash,
        })
    }
}

fn last_with<'a>(ids: &[u32], versions: &'a [Version]) -> Option<&'a Version> {
    versions.iter().rfind(|(_, value)| ids.contains(&value.id))
}

impl RegistryRequest<'_> {
    /// Identifies the schema of a request. With `normalize=true`, Java's serializer leaves the entries of maps out of its message
    /// indexes, so it means another text than it sends. A version that release 0.2.0 stored for the sent text is still found.
    pub(super) fn identify(
        &self,
        source: &Source,
        versions: &[Version],
    ) -> Result<Identity, Failure> {
        let sent = self.identify_parsed(source, source.parse()?)?;
        if self.flag("normalize")
            && last_with(&sent.earlier_ids, versions).is_none()
            && let Some(text) = sent.parsed.normalized_text()
        {
            let source = source.with_text(&text);
            let meant = self.search(&source, source.parse()?, sent.parsed.earlier_normal_form())?;
            return self.identify_as_new(&source, meant, versions);
        }
        self.identify_as_new(source, sent, versions)
    }

    /// Unless one of `versions` has the schema as it is spelled, it is also parsed as a new one, which can refuse or respell it.
    fn identify_as_new(
        &self,
        source: &Source,
        lenient: Identity,
        versions: &[Version],
    ) -> Result<Identity, Failure> {
        if lenient.last_in(versions).is_some() {
            return Ok(lenient);
        }
        match source.parse_new(self.shared.resources.limits.memory.piece_bytes_max) {
            Ok(parsed) => {
                let mut strict = self.identify_parsed(source, parsed)?;
                strict.ids = [lenient.ids, strict.ids].concat();
                strict.earlier_ids = [lenient.earlier_ids, strict.earlier_ids].concat();
                Ok(strict)
            }
            Err(objection) => Ok(Identity {
                objection: Some(objection),
                ..lenient
            }),
        }
    }

    /// Searches under every hash that a schema may have been stored with.
    pub(super) fn identify_parsed(
        &self,
        source: &Source,
        parsed: Schema,
    ) -> Result<Identity, Failure> {
        let earlier_form = parsed.earlier_normal_form();
        self.search(source, parsed, earlier_form)
    }

    fn search(
        &self,
        source: &Source,
        parsed: Schema,
        earlier_form: Option<Vec<u8>>,
    ) -> Result<Identity, Failure> {
        let form = parsed.normal_form();
        let mut candidates = vec![
            source.hash(&form),
            source.hash(&[SECOND_HASH_PREFIX, form.as_slice()].concat()),
        ];
        let earlier_hash = earlier_form.map(|earlier| source.hash(&earlier));
        candidates.extend(earlier_hash.clone());
        let (mut ids, mut earlier_ids, mut hashes) = (Vec::new(), Vec::new(), Vec::new());
        let mut mistaken_ids = Vec::new();
        for hash in candidates {
            let holders: Vec<(u32, Source)> = self.look(|schemas| {
                let stored = |id| Some((id, Source::stored(schemas, id).ok()?));
                Ok(schemas.ids_of(&hash).filter_map(stored).collect())
            })?;
            let mut is_taken = false;
            for (id, holder) in holders {
                // Except with Avro, a stored hash may be that of the earlier normal form, which different schemas share.
                let is_same = holder.schema.hash == hash
                    && (holder.schema.kind == SchemaType::Avro
                        || *holder.schema.text == *parsed.text()
                        || holder.parse()?.normal_form() == form);
                if is_same {
                    ids.push(id);
                    if earlier_hash.as_ref() == Some(&hash) {
                        earlier_ids.push(id);
                    }
                } else {
                    is_taken = true;
                    if earlier_hash.as_ref() == Some(&holder.schema.hash) {
                        mistaken_ids.push(id);
                    }
                }
            }
            if !is_taken {
                hashes.push(hash);
            }
        }
        Ok(Identity {
            parsed,
            ids,
            earlier_ids,
            mistaken_ids,
            hashes,
            objection: None,
        })
    }

    /// The last of `versions` that has the schema, or else its twin.
    pub(super) fn find<'a>(
        &self,
        source: &Source,
        identity: &Identity,
        versions: &'a [Version],
    ) -> Result<Option<&'a Version>, Failure> {
        match identity.last_in(versions) {
            None if source.schema.kind == SchemaType::Avro => self.find_twin(source, versions),
            found => Ok(found),
        }
    }

    /// Two Avro schemas are twins if one has references, and the other is the same with them written out. Java's serializer
    /// knows only the second. Two that both have references are no twins, because they depend on different versions.
    fn find_twin<'a>(
        &self,
        source: &Source,
        versions: &'a [Version],
    ) -> Result<Option<&'a Version>, Failure> {
        let candidates: Vec<&Version> = self.look(|schemas| {
            let mut seen = BTreeSet::new();
            let candidates = versions.iter().rev().filter(|(_, value)| {
                let may_be_twin = schemas.schema(value.id).is_some_and(|one| {
                    one.kind == SchemaType::Avro
                        && one.references.is_empty() == source.has_references()
                });
                may_be_twin && seen.insert(value.id)
            });
            Ok(candidates.collect())
        })?;
        if candidates.is_empty() {
            return Ok(None);
        }
        let began = Instant::now();
        let Some(form) = source.resolved_form() else {
            return Ok(None);
        };
        for version in candidates {
            if began.elapsed() > COMPARE_MAX {
                return Err(invalid(
                    "the subject has too much to compare with references written out: delete old versions",
                ));
            }
            let (_, value) = version;
            let stored = self.look(|schemas| Source::stored(schemas, value.id));
            let stored = stored.map_err(|_| changed_meanwhile())?;
            if stored.resolved_form().as_ref() == Some(&form) {
                return Ok(Some(version));
            }
        }
        Ok(None)
    }
}
