//! The fuzz targets of this crate over the checked-in corpus and mutations of it, without nightly
//! tools. The same bytes in every run: a failure is reproduced by running the test again.

use std::panic::catch_unwind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::control_batch::Marker;
use highwater_protocol::ids::{BrokerEpoch, ProducerEpoch, ProducerId, Sequence};
use highwater_protocol::record_batch::{ProducerStamp, set_transactional};
use highwater_protocol::transaction_record::TransactionResult;
use highwater_storage::data_dir::layout;
use highwater_storage::fuzzing::{TARGETS, Target};
use highwater_storage::io::durable_file;
use highwater_storage::io::sim_disk::{Dice, SimDisk};
use highwater_storage::{Background, Engine, EngineOptions, LogOptions};

use crate::support::{at, batch, epoch, meta, ms};

const MUTATIONS: u64 = 1500;

fn fuzz() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fuzz")
}

fn corpus(target: &str) -> Vec<(PathBuf, Vec<u8>)> {
    let directory = fuzz().join("corpus").join(target);
    let mut files: Vec<_> = std::fs::read_dir(&directory)
        .unwrap_or_else(|error| panic!("{}: {error}", directory.display()))
        .map(|entry| entry.unwrap().path())
        .collect();
    files.sort();
    assert!(!files.is_empty(), "no corpus in {}", directory.display());
    let read = |path: PathBuf| (path.clone(), std::fs::read(path).unwrap());
    files.into_iter().map(read).collect()
}

/// One to four small damages.
fn mutate(bytes: &mut Vec<u8>, dice: &mut Dice) {
    let below =
        |dice: &mut Dice, end: usize| usize::try_from(dice.below(end.max(1) as u64)).unwrap();
    for _ in 0..=below(dice, 4) {
        let place = below(dice, bytes.len());
        match below(dice, 6) {
            0 | 1 if !bytes.is_empty() => bytes[place] ^= 1 << below(dice, 8),
            2 if !bytes.is_empty() => bytes[place] = [0, 1, 0x7f, 0x80, 0xff][below(dice, 5)],
            3 => bytes.truncate(place),
            4 => {
                let end = place + below(dice, bytes.len() - place + 1).min(64);
                let piece = bytes[place..end].to_vec();
                bytes.splice(place..place, piece);
            }
            _ => bytes.extend((0..below(dice, 100)).map(|_| 0)),
        }
    }
}

fn run_all(target: &Target) {
    let (name, run) = target;
    let corpus = corpus(name);
    for (path, bytes) in &corpus {
        assert!(catch_unwind(|| run(bytes)).is_ok(), "{}", path.display());
    }
    for seed in 0..MUTATIONS {
        let mut dice = Dice::new(seed);
        let (path, bytes) = &corpus[usize::try_from(seed).unwrap() % corpus.len()];
        let mut bytes = bytes.clone();
        mutate(&mut bytes, &mut dice);
        let holds = catch_unwind(|| run(&bytes)).is_ok();
        assert!(holds, "{name}: mutation {seed} of {}", path.display());
    }
}

#[test]
fn every_fuzz_target_passes_on_its_corpus() {
    if std::env::var_os("HIGHWATER_TEST_BLESS").is_some() {
        write_corpus();
        write_journal_corpus();
    }
    let manifest = std::fs::read_to_string(fuzz().join("Cargo.toml")).unwrap();
    for target in TARGETS {
        let name = target.0;
        let is_listed = manifest.contains(&format!("\nname = \"{name}\"\n"));
        assert!(is_listed, "{name} is no [[bin]]");
        let wrapper = fuzz().join("fuzz_targets").join(format!("{name}.rs"));
        let wrapper = std::fs::read_to_string(wrapper).unwrap();
        let is_called = wrapper.contains(&format!("fuzzing::{name}(data)"));
        assert!(is_called, "{name}");
        run_all(target);
    }
}

/// The files of a log by extension or name, and how the target `segment_recovery` selects them.
const FILES: [(&str, u8); 8] = [
    ("log", 1),
    ("index", 2),
    ("timeindex", 3),
    ("seal", 4),
    ("checkpoint", 5),
    ("leader-epochs", 6),
    ("cleaned", 16),
    ("aborted", 17),
];

/// The files of a log, as input of `segment_recovery`.
fn files_of(disk: &SimDisk, dir: &Path, kinds: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for path in disk.files() {
        let name = path.file_name().unwrap().to_str().unwrap().to_owned();
        let base = u8::from(name.contains('3')) * 8;
        let extension = name.rsplit('.').next().unwrap();
        let which = FILES.iter().find(|(known, _)| *known == extension);
        let is_wanted = path.starts_with(dir) && kinds.contains(&extension);
        let Some((_, which)) = which.filter(|_| is_wanted) else {
            continue;
        };
        let mut content = disk.content(&path).unwrap();
        let last = content.iter().rposition(|byte| *byte != 0);
        let used = last.map_or(0, |last| last + 1);
        content.truncate(used.next_multiple_of(8).min(content.len()));
        bytes.push(which | base);
        bytes.extend_from_slice(&u16::try_from(content.len()).unwrap().to_be_bytes());
        bytes.extend_from_slice(&content);
    }
    bytes
}

fn write(target: &str, name: &str, bytes: &[u8]) {
    let directory = fuzz().join("corpus").join(target);
    std::fs::create_dir_all(&directory).unwrap();
    std::fs::write(directory.join(name), bytes).unwrap();
}

/// Writes the inputs of `storage_journal`. Each block has one entry for the first segment of its log.
fn write_journal_corpus() {
    let block = |page_back_flags: [u8; 3], position: u32, length: u16| {
        let mut bytes = page_back_flags.to_vec();
        bytes.extend((36 + length).to_be_bytes());
        // Topic, partition and segment.
        bytes.extend([1u8; 16]);
        bytes.extend([0u8; 12]);
        bytes.extend(position.to_le_bytes());
        bytes.extend(u32::from(length).to_le_bytes());
        bytes.resize(bytes.len() + usize::from(length), b'v');
        bytes
    };
    for (name, first, second) in [
        (
            "whole",
            block([1, 0, 0], 900, 100),
            block([2, 1, 0], 1000, 20),
        ),
        ("torn", block([1, 0, 0], 900, 20), block([2, 1, 1], 920, 20)),
        (
            "fenced",
            block([1, 0, 0], 900, 20),
            block([2, 1, 2], 10, 20),
        ),
        ("gap", block([1, 0, 0], 900, 20), block([3, 2, 0], 5000, 20)),
        (
            "wrapped",
            block([6, 0, 0], 900, 20),
            block([7, 1, 0], 920, 4100),
        ),
    ] {
        write("storage_journal", name, &[first, second].concat());
    }
}

/// Writes the corpus anew: `HIGHWATER_TEST_BLESS=1 cargo test -p highwater-storage --test storage corpus::`.
fn write_corpus() {
    let disk = SimDisk::new();
    let options = EngineOptions {
        disk: Arc::new(disk.clone()),
        background: Background::Manual,
        ..EngineOptions::default()
    };
    let engine = Engine::open(Path::new("/data"), options).unwrap();
    let log_options = LogOptions {
        index_interval_bytes: 100,
        ..LogOptions::default()
    };
    let log = engine.create_log(meta(0), log_options.clone()).unwrap();
    log.append(&batch(3, 40, 5, 1), epoch(1), ms(5)).unwrap();
    let save = |name: &str, kinds: &[&str]| {
        write("segment_recovery", name, &files_of(&disk, log.dir(), kinds));
    };
    let all = FILES.map(|(kind, _)| kind);
    save("one_unsynced", &all);
    log.flush().unwrap();
    save("one_synced", &all);
    log.roll().unwrap();
    engine.run_pending();
    for n in 0..6 {
        log.append(&batch(2, 60, 10 + n, 2), epoch(2), ms(10 + n))
            .unwrap();
    }
    save("sealed_and_unsynced", &all);
    log.flush().unwrap();
    log.append(&batch(1, 60, 30, 3), epoch(4), ms(30)).unwrap();
    save("sealed_and_half_synced", &all);
    save("only_batches", &["log"]);
    save("no_epochs", &all[..5]);
    save("no_seal", &["log", "checkpoint", "leader-epochs"]);
    write("segment_recovery", "empty", b"");
    log.trim_prefix(at(3)).unwrap();
    save("trimmed", &all);
    engine.begin_life(BrokerEpoch::new(3)).unwrap();
    engine.begin_known_logs([]);
    let restart = Path::new("/data/restart");
    durable_file::replace(&disk, restart, *b"HWrs", 1, &9u64.to_le_bytes()).unwrap();
    for path in disk.files() {
        let name = path.file_name().unwrap().to_str().unwrap();
        let content = disk.content(&path).unwrap();
        if name.ends_with("index") {
            let bytes = [&7u32.to_le_bytes()[..], &content].concat();
            write("storage_index", name, &bytes);
        } else if !name.ends_with(".log") && !content.is_empty() {
            write("storage_small_file", name, &content);
        }
    }
    let stamp = |id, sequence| ProducerStamp {
        id: ProducerId::new(id),
        epoch: ProducerEpoch::new(1),
        base_sequence: Some(Sequence::new(sequence)),
    };
    let mut producer = BatchBuilder::new(Compression::None, None);
    for sequence in 0..6 {
        producer.set_producer(Some(stamp(4000, sequence)));
        producer.push(ms(40), None, Some(b"once"), &[]);
        let batch = producer.build();
        log.append(&batch, epoch(4), ms(40)).unwrap();
    }
    log.roll().unwrap();
    log.flush().unwrap();
    let path = layout::producer_snapshot_path(log.dir(), log.end());
    let snapshot = disk.content(&path).unwrap();
    write("storage_small_file", "producers", &snapshot);

    // One transaction was aborted, and another one is open.
    engine.allow_compaction().unwrap();
    let log = engine.create_log(meta(1), log_options).unwrap();
    let transactional = |producer| {
        let mut batch = BatchBuilder::new(Compression::None, None);
        batch.set_producer(Some(stamp(producer, 0)));
        batch.push(ms(50), None, Some(b"one"), &[]);
        batch.push(ms(50), None, Some(b"two"), &[]);
        let mut batch = batch.build().to_vec();
        set_transactional(&mut batch);
        batch
    };
    let marker = Marker {
        producer: ProducerId::new(4001),
        epoch: ProducerEpoch::new(2),
        result: TransactionResult::Abort,
        coordinator_epoch: epoch(7),
    };
    for batch in [transactional(4001), marker.to_batch(ms(51))] {
        log.append(&batch, epoch(1), ms(51)).unwrap();
    }
    log.roll().unwrap();
    engine.run_pending();
    log.append(&transactional(4002), epoch(1), ms(52)).unwrap();
    log.flush().unwrap();
    let mut cleaned = [2u64; 2].map(u64::to_le_bytes).concat();
    cleaned.extend(1u32.to_le_bytes());
    cleaned.extend([2u64, 50].map(u64::to_le_bytes).as_flattened());
    let path = log.dir().join("cleaned");
    durable_file::replace(&disk, &path, *b"HWcl", 1, &cleaned).unwrap();
    let all = files_of(&disk, log.dir(), &all);
    write("segment_recovery", "transactions", &all);
    let files = disk.files();
    for path in files.iter().filter(|path| path.starts_with(log.dir())) {
        let name = path.file_name().unwrap().to_str().unwrap();
        if name == "cleaned" || name.ends_with(".aborted") {
            write("storage_small_file", name, &disk.content(path).unwrap());
        }
    }
    engine.close().unwrap();
    let marker = disk.content(Path::new("/data/clean-shutdown")).unwrap();
    write("storage_small_file", "clean-shutdown", &marker);
}
