//! Records the journal of `metadata.version` 12, whose commits overlap, and checks that a start needs those blocks.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use highwater_protocol::ids::{Offset, PartitionId, TopicId};
use highwater_rig::{Cleanup, Cluster};
use highwater_storage::data_dir::layout::{SegmentFileKind, partition_dir_name, segment_path};
use highwater_tests::cluster_process::free_addresses;
use serde_json::{Value, json};

use super::{Fixture, SETTINGS, Story, Workdir, releases_dir, until};

const NAME: &str = "overlap";
const NODE: &str = "node-1";
const PARTITIONS: u32 = 4;
/// What each producer sends in one round, which takes a second.
const RECORDS_EACH: usize = 50;

/// Commits overlap only on a disk that is slow and steady, and this delay hides the real one. It also postpones the write-back,
/// after which no start reads the blocks. With `-D`, the broker is still our child.
const DISTANT_DISK: &str = "strace -D -f -qq -o /dev/null --seccomp-bpf --trace=msync,fdatasync \
                            --inject=msync,fdatasync:delay_enter=50ms";

const PAGE_BYTES: usize = 4096;
const HEADER_BYTES: usize = 56;
const ENTRY_HEADER_BYTES: usize = 36;

/// The bytes of a segment that an entry of the journal has.
struct Entry {
    segment: PathBuf,
    position: u64,
    length: usize,
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap())
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap())
}

/// The entries of the blocks `HWjo` from the tail of the newest block on. This follows docs/internals/DISK-FORMATS.md and does not
/// use the engine's reader, which is under test.
fn overlapping_entries(node: &Path) -> Vec<Entry> {
    let ring = std::fs::read(node.join("journal")).unwrap_or_default();
    // A block may wrap around the end.
    let twice = ring.repeat(2);
    let pages = (0..ring.len()).step_by(PAGE_BYTES).map(|at| &twice[at..]);
    let blocks: Vec<&[u8]> = pages.filter(|page| page.starts_with(b"HWj")).collect();
    let newest = blocks.iter().max_by_key(|block| u64_at(block, 24));
    let tail = newest.map_or(0, |block| u64_at(block, 32));
    let mut entries = Vec::new();
    for block in blocks {
        if !block.starts_with(b"HWjo") || u64_at(block, 24) < tail {
            continue;
        }
        let mut rest = &block[HEADER_BYTES..HEADER_BYTES + u32_at(block, 4) as usize];
        while !rest.is_empty() {
            let topic = TopicId::from_bytes(rest[..16].try_into().unwrap());
            let partition = PartitionId::new(u32_at(rest, 16));
            let dir = node.join(partition_dir_name(topic, partition));
            let base = Offset::new(u64_at(rest, 20));
            let length = u32_at(rest, 32) as usize;
            entries.push(Entry {
                segment: segment_path(&dir, base, SegmentFileKind::Log),
                position: u64::from(u32_at(rest, 28)),
                length,
            });
            rest = &rest[ENTRY_HEADER_BYTES + length..];
        }
    }
    entries
}

/// The lines with these numbers.
fn lines(numbers: std::ops::Range<usize>) -> String {
    let lines: Vec<String> = numbers.map(|number| number.to_string()).collect();
    lines.join("\n") + "\n"
}

fn start_on_distant_disk() -> Story {
    let work = Workdir::new();
    let prefix: Vec<String> = DISTANT_DISK.split_whitespace().map(str::to_owned).collect();
    let launch = work
        .launch(NODE, &free_addresses(1)[0])
        .settings(SETTINGS)
        .settings(["storage.journal.bytes=1MiB"])
        .behind(&prefix);
    let cluster = Cluster::start(vec![launch], &Cleanup::default());
    let cluster = cluster.unwrap_or_else(|error| panic!("behind strace: {error}"));
    work.await_health(&cluster);
    Story {
        cluster,
        nodes: vec![NODE.to_owned()],
        work,
    }
}

pub(super) fn record(release: &Path) {
    let mut story = start_on_distant_disk();
    story.create("orders", &format!("-p {PARTITIONS}"));
    let node = story.work.path().join(NODE);
    let mut sent = 0;
    until("the journal has overlapping blocks", || {
        let input = lines(sent..sent + RECORDS_EACH);
        std::thread::scope(|scope| {
            for partition in 0..PARTITIONS {
                let (story, input) = (&story, &input);
                let line = format!("produce orders -p {partition} --rate {RECORDS_EACH}/s");
                scope.spawn(move || story.feed(&line, input));
            }
        });
        sent += RECORDS_EACH;
        overlapping_entries(&node).len() >= 10
    });
    // All records are acknowledged, so none of their blocks is torn.
    story.cluster.kill(0).unwrap();
    let is_in_time = !overlapping_entries(&node).is_empty();
    assert!(is_in_time, "the write-back came first: record again");

    let read = |partition: u32| {
        let line = format!("consume orders -p {partition} -e");
        json!({"run": line, "text": lines(0..sent)})
    };
    let checks: Vec<Value> = (0..PARTITIONS).map(read).collect();
    let next = format!("consume orders -p 0 -o {sent} -e -n 1 -f %o:%v");
    // No `log replay` among the checks, because it would do the work of the start.
    let expected = json!({
        "about": "One broker, killed while its journal has entries in blocks that overlapped.",
        "nodes": story.nodes,
        "settings": SETTINGS,
        "checks": checks,
        "then": [
            {"run": "produce orders -p 0", "stdin": "later\n"},
            {"run": next, "text": format!("{sent}:later")},
        ],
    });
    story.pack(release, NAME, &story.nodes, &expected);
    assert_restored_from_overlapping_blocks(release);
}

/// Unpacks the fixture, and erases from its segments what the overlapping blocks have: unlike a loss of power, a kill leaves
/// those bytes in place. Also returns their number.
fn unpack_with_loss(release: &Path) -> (Fixture, usize) {
    let fixture = Fixture::unpack(release, NAME);
    let node = fixture.work.path().join(NODE);
    let identity = std::fs::read(node.join("data-dir")).unwrap();
    assert!(identity.starts_with(b"HWid\x04\x00"), "not of version 4");
    let mut lost_bytes = 0;
    for entry in overlapping_entries(&node) {
        let file = OpenOptions::new().write(true).open(&entry.segment).unwrap();
        let zeros = vec![0_u8; entry.length];
        file.write_all_at(&zeros, entry.position).unwrap();
        lost_bytes += entry.length;
    }
    assert!(lost_bytes > 0, "no start reads an overlapping block");
    (fixture, lost_bytes)
}

fn assert_restored_from_overlapping_blocks(release: &Path) {
    let (fixture, lost_bytes) = unpack_with_loss(release);
    let replayed = fixture.work.json(&format!("log replay {NODE}"));
    assert_eq!(replayed["restored_bytes"], json!(lost_bytes), "{replayed}");
    assert!(replayed["damage"].is_null(), "{replayed}");

    let (fixture, _) = unpack_with_loss(release);
    fixture.check();
}

#[test]
fn records_that_only_overlapping_blocks_of_a_recorded_journal_have_are_restored() {
    assert_restored_from_overlapping_blocks(&releases_dir().join("metadata-12"));
}
