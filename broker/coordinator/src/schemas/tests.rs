//! Random histories of the registry, checked for C1, C2, C3, C5 and C6 in `schemas`. The text of a
//! schema includes that of its reference, so that equal texts have the same meaning.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use highwater_protocol::random::Random;
use highwater_protocol::schema_record::{SchemaType, StoredReference, VersionKey};

use super::*;

const SUBJECTS: [&str; 3] = ["a", "b", "c"];

/// The level and the texts that a broker compares a schema with.
type Compared = (Option<Level>, Vec<String>);

struct History {
    random: Random,
    machine: Schemas,
    /// A batch for each decision.
    log: Vec<Vec<SchemaRecord>>,
    /// The controller's counter.
    next_id: u32,
    in_flight: Vec<(Registration, Compared)>,
    /// Every id that was ever acknowledged.
    meanings: BTreeMap<u32, String>,
    /// Ids that an unclean election took from the log.
    lost: BTreeSet<u32>,
    events: Vec<String>,
}

impl History {
    fn decide(&mut self, change: Change) -> Result<Done, Refused> {
        let decided = self.machine.change(change);
        if let Err(Refused::Because(code, _)) = &decided {
            self.events.push(code.to_string());
        }
        let (done, records) = decided?;
        for record in &records {
            self.machine.apply(record.clone());
        }
        self.log.extend((!records.is_empty()).then_some(records));
        Ok(done)
    }

    fn text(&self, id: u32) -> String {
        self.machine
            .schema(id)
            .expect("a version has lost its schema")
            .text
            .to_string()
    }

    fn compared(&self, subject: &str) -> Compared {
        let texts = self
            .machine
            .versions(subject, false)
            .map(|one| self.text(one.1.id));
        (self.machine.level(subject), texts.collect())
    }

    fn some_version(&mut self, with_deleted: bool) -> Option<(VersionKey, u32)> {
        let subject = self.random.one_of(&SUBJECTS).to_string();
        let all = Vec::from_iter(self.machine.versions(&subject, with_deleted));
        let (version, value) = (*all.get(self.random.below(all.len()))?).clone();
        Some((VersionKey { subject, version }, value.id))
    }

    /// A broker reads the registry, and checks a schema.
    fn begin(&mut self) {
        let subject = self.random.one_of(&SUBJECTS).to_string();
        let id = 1 + self.random.below(self.next_id as usize + 3) as u32;
        let import = self.random.one_in(4).then(|| Import {
            version: self
                .random
                .one_in(2)
                .then(|| 1 + self.random.below(6) as u32),
            value: VersionValue {
                id,
                is_deleted: self.random.one_in(4),
            },
        });
        let (mut text, mut references) = (self.random.below(6).to_string(), Vec::new());
        if self.random.one_in(3)
            && let Some((at, id)) = self.some_version(import.is_some())
        {
            text = format!("{text} {}/{}={}", at.subject, at.version, self.text(id));
            let name = "other".to_owned();
            references.push(StoredReference { name, at });
        }
        let high = BuildHasherDefault::<DefaultHasher>::new().hash_one(&text);
        let (hash, compared) = (Digest { high, low: 0 }, self.compared(&subject));
        let next = self.machine.next_version(&subject);
        let wanted = match self.random.below(12) {
            _ if import.is_some() => Wanted::Any,
            0 => Wanted::Latest,
            1 | 2 => Wanted::Number(next),
            3 => Wanted::Number(1 + self.random.below(next as usize + 1) as u32),
            _ => Wanted::Any,
        };
        let new = Registration {
            known_id: None,
            wanted,
            basis: self.machine.basis(&subject, &references),
            schema: Arc::new(StoredSchema {
                kind: SchemaType::Avro,
                text: text.into(),
                references,
                guid: hash.clone(),
                hash,
            }),
            subject,
            import,
            is_dry_run: self.random.one_in(12),
        };
        self.in_flight.push((new, compared));
    }

    /// Any registration in flight reaches the machine.
    fn deliver(&mut self) {
        let at = self.random.below(self.in_flight.len());
        let (new, compared) = self.in_flight.swap_remove(at);
        if let Some(Import { value, .. }) = &new.import {
            // The exception to C1: nothing is left that could refuse an import onto a lost id.
            if self.lost.contains(&value.id) {
                return;
            }
            self.next_id = self.next_id.max(value.id + 1);
        }
        let (before, end) = (self.compared(&new.subject), self.log.len());
        let (_, texts) = &before;
        let text = new.schema.text.to_string();
        let is_repeated = match new.wanted {
            Wanted::Any => texts.contains(&text),
            Wanted::Latest => texts.last() == Some(&text),
            Wanted::Number(number) => self
                .machine
                .version(&new.subject, number)
                .is_some_and(|value| !value.is_deleted && self.text(value.id) == text),
        };
        let reply = self.decide(Change::Register(new.clone().into()));
        let has_written = self.log.len() > end;
        assert!(!(has_written && new.is_dry_run), "a dry run writes");
        if new.import.is_none() && is_repeated {
            assert!(
                reply.is_ok() && !has_written,
                "C2: a repetition gets {reply:?}"
            );
            self.events.push("repeated".into());
        } else if new.import.is_none() && has_written {
            assert_eq!(compared, before, "C3: checked against something else");
            if texts.contains(&text) {
                self.events.push("rollback".into());
            }
            let latest = self.compared(&new.subject).1.pop();
            assert_eq!(
                latest.as_ref(),
                Some(&new.schema.text.to_string()),
                "C3: not the latest"
            );
        }
        match reply {
            Ok(Done::Registered(version, id, _)) => {
                self.acknowledge(&new, version, id);
                let is_response_lost = self.random.one_in(3);
                self.in_flight
                    .extend(is_response_lost.then_some((new, compared)));
            }
            Err(Refused::NeedsIds) => {
                self.next_id += 4;
                if !self.random.one_in(5) {
                    self.decide(Change::Grant(self.next_id - 4..self.next_id))
                        .unwrap();
                }
                self.in_flight.push((new, compared));
            }
            Err(Refused::Outdated) => self.events.push("outdated".into()),
            _ => {}
        }
    }

    fn acknowledge(&mut self, new: &Registration, version: u32, id: u32) {
        let text = &new.schema.text.to_string();
        if let Wanted::Number(number) = new.wanted {
            assert_eq!(version, number, "C6: another version was asked for");
        }
        if let Some(import) = &new.import {
            assert_eq!(
                (id, version),
                (import.value.id, import.version.unwrap_or(version))
            );
            self.events.push("imported".into());
        } else if !self.meanings.contains_key(&id) {
            let mut kept = self
                .meanings
                .iter()
                .filter(|one| !self.lost.contains(one.0));
            assert!(kept.all(|one| one.1 != text), "C2: a second id for {text}");
        }
        let meaning = self.meanings.entry(id).or_insert_with(|| text.clone());
        assert_eq!(meaning, text, "C1: id {id} means two schemas");
        assert_eq!(self.machine.version(&new.subject, version).unwrap().id, id);
    }

    fn delete(&mut self) {
        let Some((at, _)) = self.some_version(true) else {
            return;
        };
        let is_permanent = self.random.one_in(2);
        let change = Change::Delete {
            subject: at.subject.clone(),
            version: (!self.random.one_in(3)).then_some(at.version),
            is_permanent,
        };
        if self.decide(change).is_ok() {
            let left = self.machine.version(&at.subject, at.version);
            assert_eq!(
                left.map(|one| one.is_deleted),
                (!is_permanent).then_some(true)
            );
            self.events
                .push(if is_permanent { "removed" } else { "hidden" }.into());
        }
    }

    /// Loads a replica that has dropped some superseded records, and tombstones that hide nothing.
    fn load(&mut self) -> Schemas {
        let records = Vec::from_iter(
            self.log
                .iter()
                .flatten()
                .map(|one| (one.key(), one.value())),
        );
        let last = BTreeMap::from_iter(records.iter().enumerate().map(|(at, one)| (&one.0, at)));
        let (mut machine, mut kept) = (Schemas::new(&BYTES_MAX), BTreeSet::new());
        for (at, (key, value)) in records.iter().enumerate() {
            let may_go = at < last[key] || value.is_none() && !kept.contains(key);
            if !may_go || self.random.one_in(2) {
                kept.insert(key);
                machine.apply(SchemaRecord::decode(key, value.as_ref()).unwrap());
            }
        }
        machine
    }

    fn step(&mut self) {
        match self.random.below(50) {
            0 => {
                let loaded = self.load();
                (self.machine.fresh, self.machine.applied) = (0..0, loaded.applied);
                assert_eq!(
                    format!("{loaded:?}"),
                    format!("{:?}", self.machine),
                    "a load differs"
                );
                self.machine = loaded;
            }
            1 => {
                self.log
                    .truncate(self.log.len().saturating_sub(self.random.below(6)));
                self.machine = self.load();
                self.lost.extend(
                    self.meanings
                        .keys()
                        .filter(|id| !self.machine.schemas.contains_key(id)),
                );
            }
            2..4 => {
                let subject = self.random.one_of(&["", "a", "b"]).to_string();
                let level = *self
                    .random
                    .one_of(&[None, Some(Level::None), Some(Level::Full)]);
                let normalize = *self.random.one_of(&[None, Some(false), Some(true)]);
                let change = match level {
                    Some(_) => Change::Configure {
                        subject,
                        level,
                        normalize,
                    },
                    None => Change::Unconfigure(subject),
                };
                self.decide(change).unwrap();
            }
            4..14 => self.delete(),
            14..36 if !self.in_flight.is_empty() => self.deliver(),
            _ => self.begin(),
        }
        for (_, value) in SUBJECTS
            .iter()
            .flat_map(|one| self.machine.versions(one, true))
        {
            let text = self.text(value.id);
            assert_eq!(text, self.meanings[&value.id], "C1: an id has changed");
            for StoredReference { at, .. } in &self.machine.schemas[&value.id].references {
                let found = self
                    .machine
                    .version(&at.subject, at.version)
                    .map(|one| self.text(one.id));
                let meant = text.split_once('=').map(|one| one.1);
                assert_eq!(found.as_deref(), meant, "C5: a reference has changed");
            }
        }
    }
}

#[test]
fn the_schema_registry_keeps_its_invariants_under_random_operations() {
    let mut events = Vec::new();
    for seed in 0..150 {
        println!("seed {seed}");
        let mut history = History {
            random: Random::new(seed),
            machine: Schemas::new(&BYTES_MAX),
            log: Vec::new(),
            next_id: 1,
            in_flight: Vec::new(),
            meanings: BTreeMap::new(),
            lost: BTreeSet::new(),
            events,
        };
        (0..300).for_each(|_| history.step());
        events = history.events;
        events.extend(history.lost.iter().map(|_| "lost".to_owned()));
    }
    for event in
        "repeated rollback outdated imported hidden removed lost 42201 42205 42206".split(' ')
    {
        let count = events.iter().filter(|one| *one == event).count();
        assert!(count > 50, "{event} happened only {count} times");
    }
}

#[test]
fn a_full_registry_has_capacity_again_after_a_permanent_deletion() {
    fn apply(schemas: &mut Schemas, change: Change) -> Result<(), Refused> {
        for record in schemas.change(change)?.1 {
            schemas.apply(record);
        }
        Ok(())
    }
    let add = |schemas: &mut Schemas, low: u64| {
        let (subject, hash) = (low.to_string(), Digest { high: 0, low });
        let schema = StoredSchema {
            kind: SchemaType::Avro,
            text: "x".repeat(6000).into(),
            references: Vec::new(),
            guid: hash.clone(),
            hash,
        };
        let new = Registration {
            basis: schemas.basis(&subject, &[]),
            subject,
            schema: schema.into(),
            known_id: None,
            wanted: Wanted::Any,
            import: None,
            is_dry_run: false,
        };
        apply(schemas, Change::Register(new.into()))
    };
    let mut schemas = Schemas::new(&10_000);
    apply(&mut schemas, Change::Grant(1..9)).unwrap();
    add(&mut schemas, 1).unwrap();
    for is_permanent in [false, true] {
        assert!(matches!(
            add(&mut schemas, 2),
            Err(Refused::Because(42205, _))
        ));
        apply(
            &mut schemas,
            Change::Delete {
                subject: "1".into(),
                version: None,
                is_permanent,
            },
        )
        .unwrap();
    }
    add(&mut schemas, 2).unwrap();
}

#[test]
fn a_registry_without_normalize_writes_only_records_that_every_build_reads() {
    let mut schemas = Schemas::new(&BYTES_MAX);
    schemas.apply_version(
        "s".into(),
        1,
        Some(VersionValue {
            id: 1,
            is_deleted: false,
        }),
    );
    for change in [
        Change::Configure {
            subject: "s".into(),
            level: Some(Level::Full),
            normalize: None,
        },
        Change::Unconfigure("s".into()),
        Change::Delete {
            subject: "s".into(),
            version: None,
            is_permanent: false,
        },
    ] {
        let (_, records) = schemas.change(change).unwrap();
        assert!(!records.is_empty());
        for record in records {
            assert!(!matches!(record, SchemaRecord::Normalize(..)));
        }
    }
}
