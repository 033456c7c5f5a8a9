//! Tests of metadata records.

use proptest::prelude::*;

use super::*;
use crate::random::Random;

proptest! {
    #[test]
    fn every_kind_of_record_round_trips(seed: u64) {
        let mut source = Random::new(seed);
        for (kind, name) in MetadataRecord::KINDS {
            let record = MetadataRecord::sample(*kind, &mut source);
            let bytes = record.encode(MetadataVersions::KNOWN.highest).unwrap();
            prop_assert_eq!(&bytes[..4], &[0, *kind as u8, 0, 1][..], "{}", name);
            prop_assert_eq!(MetadataRecord::decode(bytes.clone()), Ok(record));
            for end in 0..bytes.len() {
                prop_assert!(MetadataRecord::decode(bytes.slice(..end)).is_err());
            }
        }
    }
}

mod next_build {
    //! What a later build may declare: a kind with one field more, and a new kind.
    #![expect(unreachable_pub, reason = "the macro declares a public type")]
    #![expect(dead_code, reason = "no test needs samples of it")]

    use super::super::*;

    metadata_records! {
        /// Has got a field.
        Grown = 1, since [1, 3] {
            /// From the beginning.
            old: u32,
            /// Came later.
            new: Option<u32> [from 2],
        }
        /// Came later.
        Fresh = 2, since [2] {
            /// Anything.
            value: u32,
        }
    }
}

/// The controller of a cluster that is being upgraded knows more than the other brokers can read.
#[test]
fn records_are_encoded_for_the_active_metadata_version() {
    use next_build::MetadataRecord as Next;
    let in_force = MetadataVersion::new;
    let grown = |new| Next::Grown { old: 7, new };
    for version in [1, 2] {
        let bytes = grown(Some(8)).encode(in_force(version)).unwrap();
        let old = [0, 1, 0, 1, 0, 0, 0, 7];
        assert_eq!(&bytes[..], old, "as the old build reads it");
        assert_eq!(Next::decode(bytes), Ok(grown(None)));
    }
    let bytes = grown(Some(8)).encode(in_force(3)).unwrap();
    assert_eq!(bytes[..4], [0, 1, 0, 2]);
    assert_eq!(Next::decode(bytes), Ok(grown(Some(8))));

    let fresh = Next::Fresh { value: 1 };
    let refused = fresh.encode(in_force(1)).unwrap_err();
    assert!(refused.to_string().contains("cluster upgrade"), "{refused}");
    assert_eq!(Next::decode(fresh.encode(in_force(2)).unwrap()), Ok(fresh));
    assert_eq!(Next::KINDS.len(), Next::LAYOUTS.len());
}

/// Whatever a new build writes while the first version is in force, the first build reads.
#[test]
fn every_record_kind_encodes_at_the_newest_metadata_version_but_not_at_zero() {
    for (kind, name) in MetadataRecord::KINDS {
        let record = MetadataRecord::sample(*kind, &mut Random::new(1));
        let newest = record.encode(MetadataVersions::KNOWN.highest);
        assert!(newest.is_ok(), "{name}");
        let none = record.encode(MetadataVersion::new(0));
        assert!(matches!(none, Err(MetadataRecordError::NotInForce { .. })));
    }
}

#[test]
fn decoding_distinguishes_unknown_kinds_and_versions_from_corrupt_records() {
    let decode = |bytes: &'static [u8]| MetadataRecord::decode(Bytes::from_static(bytes));
    let unknown = MetadataRecordError::UnknownKind { kind: 256 };
    assert_eq!(decode(&[1, 0, 0, 1]), Err(unknown));
    for version in [0, 2] {
        let mut value = vec![0, 2, 0, version];
        value.extend([0; 16]);
        let unknown = MetadataRecordError::UnknownVersion {
            name: "TopicDeleted",
            version: version.into(),
            version_max: 1,
        };
        assert_eq!(MetadataRecord::decode(value.into()), Err(unknown));
    }
    let cut = decode(&[0, 2, 0, 1, 7]);
    assert!(matches!(cut, Err(MetadataRecordError::Damaged(_))));
    assert!(matches!(decode(&[]), Err(MetadataRecordError::Damaged(_))));
}
