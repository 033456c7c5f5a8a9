use super::*;
use crate::random::Random;
use crate::sample::Sample;

impl Sample for TopicPartition {
    fn sample(source: &mut Random) -> Self {
        Self {
            topic_id: TopicId::sample(source),
            partition: PartitionId::sample(source),
        }
    }
}

/// A random record of every kind.
fn samples(seed: u64) -> [GroupRecord; 5] {
    let source = &mut Random::new(seed);
    let group_id = ["billing", "ö", "x"][source.below(3)].to_owned();
    let member_id = String::sample(source);
    let mut member = Option::<MemberValue>::sample(source).map(Box::new);
    if let Some(member) = &mut member {
        member.assigned.sort_by_key(|owned| owned.at);
        member.revoking.sort_by_key(|owned| owned.at);
    }
    let mut target = Option::<TargetValue>::sample(source);
    if let Some(target) = &mut target {
        target.partitions.sort();
    }
    let at = TopicPartition::sample(source);
    [
        GroupRecord::Group {
            group_id: group_id.clone(),
            value: Sample::sample(source),
        },
        GroupRecord::Member {
            group_id: group_id.clone(),
            member_id: member_id.clone(),
            value: member,
        },
        GroupRecord::Target {
            group_id: group_id.clone(),
            member_id,
            value: target,
        },
        GroupRecord::Offset {
            group_id: group_id.clone(),
            at,
            value: Sample::sample(source),
        },
        GroupRecord::PendingOffset {
            group_id,
            producer_id: ProducerId::sample(source),
            at,
            value: Sample::sample(source),
        },
    ]
}

#[test]
fn group_records_round_trip() {
    for record in (0..200).flat_map(samples) {
        let read = GroupRecord::decode(&record.key(), record.value().as_ref());
        assert_eq!(read, Ok(record));
    }
}

#[test]
fn decoding_distinguishes_unknown_kinds_and_versions_from_corrupt_records() {
    let newer = |bytes: &Bytes| Bytes::from([&[0, 9], &bytes[2..]].concat());
    for record in (0..50).flat_map(samples) {
        let key = record.key();
        let read =
            |key: &Bytes, value: Option<&Bytes>| GroupRecord::decode(key, value).unwrap_err();
        assert_eq!(read(&newer(&key), None), UnreadableRecord::Kind(9));
        for cut in 0..key.len() {
            let read = read(&key.slice(..cut), None);
            assert!(matches!(read, UnreadableRecord::Damaged(_)), "{read:?}");
        }
        let Some(value) = record.value() else {
            continue;
        };
        let read = |value: Bytes| read(&key, Some(&value));
        let unknown = read(newer(&value));
        assert!(matches!(
            unknown,
            UnreadableRecord::Version { version: 9, .. }
        ));
        for cut in 0..value.len().min(300) {
            let read = read(value.slice(..cut));
            assert!(matches!(read, UnreadableRecord::Damaged(_)), "{read:?}");
        }
    }
}

/// Every change of a single byte: what can still be read is encoded to the same bytes.
#[test]
fn a_record_with_a_changed_byte_fails_to_decode_or_reencodes_to_the_same_bytes() {
    for record in (0..30).flat_map(samples) {
        let (key, value) = (record.key(), record.value().unwrap_or_default());
        for at in 0..key.len() + value.len().min(400) {
            for flip in [1, 0x80, 0xff] {
                let (mut key, mut value) = (key.to_vec(), value.to_vec());
                match key.get_mut(at) {
                    Some(byte) => *byte ^= flip,
                    None => value[at - key.len()] ^= flip,
                }
                let (key, value) = (Bytes::from(key), Bytes::from(value));
                if let Ok(read) = GroupRecord::decode(&key, Some(&value)) {
                    assert_eq!((read.key(), read.value()), (key, Some(value)));
                }
            }
        }
    }
}

#[test]
fn a_record_with_unsorted_or_duplicate_partitions_decodes_as_damaged() {
    let at = |partition| TopicPartition {
        topic_id: TopicId::from_bytes([1; 16]),
        partition: PartitionId::new(partition),
    };
    for partitions in [vec![at(2), at(1)], vec![at(1), at(1)]] {
        let record = GroupRecord::Target {
            group_id: "billing".to_owned(),
            member_id: "a".to_owned(),
            value: Some(TargetValue { partitions }),
        };
        let read = GroupRecord::decode(&record.key(), record.value().as_ref());
        assert!(matches!(read, Err(UnreadableRecord::Damaged(_))));
    }
}

/// The format of the keys never changes: compaction compares them.
#[test]
fn the_encoding_of_an_offset_key_is_stable() {
    let at = TopicPartition {
        topic_id: TopicId::from_bytes([7; 16]),
        partition: PartitionId::new(3),
    };
    let record = GroupRecord::Offset {
        group_id: "ab".to_owned(),
        at,
        value: None,
    };
    let expected = [&[0, 4, 0, 2, b'a', b'b'][..], &[7; 16], &[0, 0, 0, 3]];
    assert_eq!(record.key(), expected.concat());
}

/// Older builds have to read every offset that is not negative.
#[test]
fn offset_records_use_format_version_2_only_for_negative_offsets() {
    let source = &mut Random::new(1);
    for (number, version) in [
        (0_i64, 1_u8),
        (i64::MAX, 1),
        (-1, 2),
        (-2, 2),
        (i64::MIN, 2),
    ] {
        let record = GroupRecord::Offset {
            group_id: "billing".to_owned(),
            at: TopicPartition::sample(source),
            value: Some(OffsetValue {
                offset: Offset::new(number.cast_unsigned()),
                ..OffsetValue::sample(source)
            }),
        };
        let value = record.value().unwrap();
        assert_eq!(value[1], version);
        assert_eq!(GroupRecord::decode(&record.key(), Some(&value)), Ok(record));
    }
}
