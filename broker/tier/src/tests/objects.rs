//! Objects are untrusted input.

use bytes::Bytes;
use highwater_protocol::ids::PartitionId;
use highwater_protocol::messages::TierObject;
use highwater_protocol::random::Random;

use super::queues::{catalog_with, saved};
use super::*;
use crate::envelope::{Flaw, open, seal, with_checksum};
use crate::fuzzing::{self, KEY, OBJECT};
use crate::{Manifest, load_index};

#[test]
fn a_changed_byte_or_a_truncation_of_an_object_is_detected() {
    let it = Fixture::uploaded(4);
    let (name, pointer) = (it.head(), it.pointer());
    let whole = it.host.world().objects[&name].clone();
    for at in 0..whole.len() {
        // Only a search without a pointer reads the footer.
        let is_read = at < whole.len() - 8;
        it.host.damage(&name, at);
        assert_eq!(
            it.stored().is_err_and(|error| error.is_damage()),
            is_read,
            "byte {at}"
        );
        match run(newest_manifest(&*it.host, key())) {
            Ok(found) => assert_eq!(found.unwrap().0, pointer),
            Err(error) => assert!(error.is_damage()),
        }
        it.host
            .world()
            .objects
            .insert(name.clone(), whole.slice(..at));
        assert_eq!(it.stored().is_err(), is_read);
        assert!(run(newest_manifest(&*it.host, key())).is_err());
        it.host.world().objects.insert(name.clone(), whole.clone());
    }
}

#[test]
fn bytes_corrupted_in_transit_do_not_count_as_damage_in_the_store() {
    let it = Fixture::uploaded(4);
    it.host.world().flips = 2;
    it.assert_stores_log();
    it.host.world().flips = 100;
    assert!(matches!(it.stored(), Err(TierError::Store(_))));
}

#[test]
fn a_remote_manifest_fails_to_decode_if_it_was_renamed_or_has_an_unknown_format_version() {
    let sealed = seal(KEY, OBJECT, &Manifest::default());
    assert_eq!(open(KEY, OBJECT, &sealed), Ok(Manifest::default()));
    assert!(open::<Manifest>((KEY.0, PartitionId::new(1)), OBJECT, &sealed).is_err());
    assert!(open::<Manifest>(KEY, TierObject { nonce: 2, ..OBJECT }, &sealed).is_err());
    let mut later = sealed[..sealed.len() - 4].to_vec();
    later[5] = 2;
    assert_eq!(
        open::<Manifest>(KEY, OBJECT, &with_checksum(&later)),
        Err(Flaw::Version(2))
    );
}

/// The corpus of the fuzz target also holds the format still: stores keep it for years.
#[test]
#[allow(clippy::disallowed_methods, reason = "only tests read the environment")]
fn encoded_objects_match_the_golden_files_and_corrupt_ones_cause_no_panic() {
    let it = Fixture::uploaded(60);
    let manifest = it.manifest();
    let head = Manifest {
        entries: manifest.unpaged().to_vec(),
        ..Manifest::clone(&manifest)
    };
    let mut index = run(load_index(&*it.host, key(), &manifest.entries[0])).unwrap();
    index.aborted.push(crate::AbortedRange {
        first: Offset::new(1),
        marker: Offset::new(2),
        producer: highwater_protocol::ids::ProducerId::new(3),
    });
    let mut counted = catalog_with(Vec::new());
    counted.schema_id_next = Some(101);
    let registry = Bytes::from(r#"{"state":{"nextId":101},"versions":[]}"#);
    let samples: [(&str, Bytes); 7] = [
        ("manifest", seal(KEY, OBJECT, &head)),
        ("page", seal(KEY, OBJECT, &manifest.entries)),
        ("index", seal(KEY, OBJECT, &index)),
        ("catalog", seal(KEY, OBJECT, &catalog_with(Vec::new()))),
        (
            "catalog_with_queues",
            seal(KEY, OBJECT, &catalog_with(vec![saved(2, 9, 20)])),
        ),
        ("catalog_with_schemas", seal(KEY, OBJECT, &counted)),
        ("schemas", seal(KEY, OBJECT, &registry)),
    ];
    let corpus = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tests/fuzz/corpus/tier_object"
    );
    let mut random = Random::new(1);
    for (name, sealed) in samples {
        let (path, body) = (format!("{corpus}/{name}"), &sealed[..sealed.len() - 4]);
        if std::env::var("HIGHWATER_TEST_BLESS").is_ok() {
            std::fs::create_dir_all(corpus).unwrap();
            std::fs::write(&path, body).unwrap();
        }
        assert_eq!(std::fs::read(&path).unwrap(), body, "{name}");
        for _ in 0..3000 {
            let mut bytes = body.to_vec();
            for _ in 0..=random.below(3) {
                let at = random.below(body.len());
                let end = body.len().min(at + 1 + random.below(8));
                bytes[at..end].fill(*random.one_of(&[0, 1, 0x7f, 0x80, 0xff]));
            }
            fuzzing::object(&bytes);
        }
    }
}
