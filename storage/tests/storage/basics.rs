//! A log on the real file system: what it is asked for and what it leaves behind.

use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use highwater_protocol::expiry_time::ExpiryTime;
use highwater_storage::log::cold_read;
use highwater_storage::log::retention;
use highwater_storage::{
    Background, Engine, EngineOptions, Log, LogOptions, OpenError, ReadError, ReadSlice,
};

use crate::support::{at, batch, epoch, meta, ms, open, ranges, reopen};

fn small_segments() -> LogOptions {
    LogOptions {
        segment_bytes: 16 << 10,
        index_interval_bytes: 500,
        ..LogOptions::default()
    }
}

fn new_log(options: LogOptions) -> (tempfile::TempDir, Arc<Engine>, Arc<Log>) {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let log = engine.create_log(meta(0), options).unwrap();
    (dir, engine, log)
}

/// Reads all offsets from the start, in steps of about `bytes_max`.
fn read_all(log: &Log, bytes_max: usize) -> Vec<(u64, u64)> {
    let mut found = Vec::new();
    let mut from = log.log_start();
    loop {
        let slice = log.read(from, log.end(), bytes_max).unwrap();
        if slice.records.is_empty() {
            return found;
        }
        cold_read::bring_in(log, &slice).unwrap();
        found.extend(ranges(&slice.records));
        assert_eq!(found.last().unwrap().1, slice.next.get());
        from = slice.next;
    }
}

fn fill(log: &Log, batches: u64) {
    for n in 0..batches {
        let now = i64::try_from(n).unwrap();
        let batch = batch(3, 100, now, n);
        let appended = log.append(&batch, epoch(1), ms(now)).unwrap();
        assert_eq!(appended.base_offset, at(n * 3));
        assert_eq!(log.end(), at(n * 3 + 3));
    }
}

#[test]
fn appended_records_are_read_back_before_and_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let expected: Vec<_> = (0..300u64).map(|n| (n * 3, n * 3 + 3)).collect();
    let options = small_segments();
    {
        let engine = open(dir.path());
        assert!(!engine.was_clean());
        let log = engine.create_log(meta(0), options.clone()).unwrap();
        fill(&log, 300);
        assert!(log.segment_count() > 5, "{log:?}");
        for bytes_max in [1, 1000, 5000, 1 << 20] {
            assert_eq!(read_all(&log, bytes_max), expected, "{bytes_max}");
        }
        assert_eq!(log.flush().unwrap(), at(900));
        assert_eq!(log.durable_end(), at(900));
        // No close: as after a kill.
    }
    {
        let (engine, log) = reopen(dir.path(), &options);
        assert!(!engine.was_clean());
        assert_eq!(read_all(&log, 1 << 20), expected);
        log.append(&batch(1, 10, 5, 5), epoch(2), ms(5)).unwrap();
        engine.close().unwrap();
        assert!(log.append(&batch(1, 10, 5, 5), epoch(2), ms(5)).is_err());
    }
    let (engine, log) = reopen(dir.path(), &options);
    assert!(engine.was_clean());
    assert_eq!(log.end(), at(901));
    assert_eq!(log.durable_end(), at(901));
    assert_eq!(log.latest_epoch(), Some(epoch(2)));
    assert_eq!(read_all(&log, 5000).len(), 301);
}

#[test]
fn a_read_returns_whole_batches_from_the_start_offset_to_the_upper_bound() {
    let (_dir, _engine, log) = new_log(small_segments());
    fill(&log, 40);
    for from in 0..120 {
        let slice = log.read(at(from), at(120), 1).unwrap();
        let base = from / 3 * 3;
        assert_eq!(ranges(&slice.records), [(base, base + 3)], "{from}");
    }
    for bound in 1..120 {
        let slice = log.read(at(0), at(bound), 4000).unwrap();
        assert!(slice.next.get() <= bound.next_multiple_of(3), "{bound}");
        assert_eq!(ranges(&slice.records).last().unwrap().1, slice.next.get());
    }
    let empty = log.read(at(60), at(60), 100).unwrap();
    assert!(empty.records.is_empty() && empty.next == at(60) && empty.resident);
    let beyond = log.read(at(121), at(200), 1);
    assert!(matches!(beyond, Err(ReadError::OutOfRange { .. })));
}

#[test]
fn a_flush_request_advances_the_synced_offset_and_calls_the_listener() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let (told, hear) = std::sync::mpsc::channel();
    engine.on_durable(Box::new(move |log| {
        let _ = told.send(log.durable_end());
    }));
    let log = engine.create_log(meta(0), LogOptions::default()).unwrap();
    fill(&log, 10);
    log.request_flush();
    let deadline = Instant::now() + Duration::from_secs(20);
    while log.durable_end() < at(30) {
        hear.recv_timeout(deadline - Instant::now())
            .expect("the flusher tells");
    }
    assert!(engine.stats().syncs >= 1);
}

#[test]
fn records_are_found_by_time() {
    let (_dir, _engine, log) = new_log(small_segments());
    fill(&log, 300);
    let found = |time, bound| log.offset_at_time(ms(time), bound).unwrap();
    for time in [0, 1, 57, 123, 299] {
        let offset = u64::try_from(time).unwrap() * 3;
        assert_eq!(found(time, log.end()), Some((at(offset), ms(time))));
    }
    assert_eq!(found(300, log.end()), None);
    assert_eq!(found(200, at(600)), None, "after the bound");
    let newest = log.max_timestamp(log.end()).unwrap();
    assert_eq!(newest, Some((at(897), ms(299))));
    log.trim_prefix(at(301)).unwrap();
    assert_eq!(found(0, log.end()), Some((at(301), ms(100))));
}

/// Headers that promise a timestamp which no record has, on batches that decompress to a lot. The look-up must not
/// decompress all of them.
#[test]
fn a_look_up_by_time_reads_a_limited_number_of_bytes() {
    use highwater_protocol::batch_builder::BatchBuilder;
    use highwater_protocol::compression::Compression;
    use highwater_protocol::record_batch::set_producer;
    const MAX_TIMESTAMP: std::ops::Range<usize> = 35..43;
    let (_dir, _engine, log) = new_log(LogOptions::default());
    let zeros = vec![0; 12 << 20];
    let mut builder = BatchBuilder::new(Compression::Zstd, None);
    builder.push(ms(5), None, Some(&zeros), &[]);
    let mut lying = builder.build().to_vec();
    lying[MAX_TIMESTAMP].copy_from_slice(&100_i64.to_be_bytes());
    set_producer(&mut lying, None);
    log.append(&lying, epoch(1), ms(0)).unwrap();
    log.append(&batch(1, 10, 50, 0), epoch(1), ms(0)).unwrap();
    let found = log.offset_at_time(ms(50), log.end()).unwrap();
    assert_eq!(found, Some((at(1), ms(50))), "few bytes are read");
    log.append(&lying.repeat(3), epoch(1), ms(0)).unwrap();
    log.append(&batch(1, 10, 100, 0), epoch(1), ms(0)).unwrap();
    let found = log.offset_at_time(ms(60), log.end()).unwrap();
    assert_eq!(found, Some((at(3), ms(100))), "a header decides");
}

#[test]
fn first_batch_from_returns_the_batch_that_contains_the_offset() {
    let (_dir, _engine, log) = new_log(small_segments());
    let base = |from, bound| {
        let found = log.first_batch_from(at(from), at(bound)).unwrap();
        found.map(|header| (header.base_offset.get(), header.base_timestamp.millis()))
    };
    assert_eq!(base(0, 10), None);
    fill(&log, 300);
    for (from, first) in [(0, 0), (2, 0), (3, 3), (449, 447), (897, 897), (899, 897)] {
        let time = i64::try_from(first / 3).unwrap();
        assert_eq!(base(from, 900), Some((first, time)), "{from}");
    }
    assert_eq!(base(900, 900), None);
    assert_eq!(base(5000, 9000), None);
    assert_eq!(base(600, 600), None, "behind the bound");
    log.trim_prefix(at(301)).unwrap();
    assert_eq!(base(0, 900), Some((300, 100)));
}

#[test]
fn a_second_engine_cannot_open_a_locked_data_directory() {
    let dir = tempfile::tempdir().unwrap();
    let first = open(dir.path());
    let error = Engine::open(dir.path(), EngineOptions::default()).unwrap_err();
    assert!(matches!(error, OpenError::Locked { .. }), "{error}");
    drop(first);
    open(dir.path());
}

#[test]
fn a_deleted_log_refuses_requests_but_slices_already_read_stay_valid() {
    let (_dir, engine, log) = new_log(small_segments());
    fill(&log, 100);
    let slice = log.read(at(0), log.end(), 1 << 20).unwrap();
    let before = slice.records.to_vec();
    engine.delete_log(&meta(0)).unwrap();
    assert!(log.append(&batch(1, 1, 1, 1), epoch(1), ms(1)).is_err());
    let refused = log.read(at(0), at(1), 1);
    assert!(matches!(refused, Err(ReadError::Offline(_))));
    assert_eq!(slice.records, before);
    let log = engine.create_log(meta(0), small_segments()).unwrap();
    assert_eq!(log.end(), at(0));
}

#[test]
fn slices_already_read_stay_valid_after_truncation_and_trimming() {
    let (dir, engine, log) = new_log(small_segments());
    fill(&log, 100);
    let tail = log.read(at(270), log.end(), 1 << 20).unwrap();
    let head = log.read(at(0), log.end(), 1 << 20).unwrap();
    let (tail_before, head_before) = (tail.records.to_vec(), head.records.to_vec());
    let end = log.truncate_suffix(at(275)).unwrap();
    assert_eq!(end, at(273), "whole batches");
    assert_eq!(log.trim_prefix(at(150)).unwrap(), at(150));
    log.append(&batch(2, 3000, 7, 7), epoch(3), ms(7)).unwrap();
    assert_eq!(tail.records, tail_before);
    assert_eq!(head.records, head_before);
    let now = read_all(&log, 1 << 20);
    assert_eq!(now.first().unwrap().0, 150);
    assert_eq!(now.last().unwrap(), &(273, 275));
    drop((tail, head, log, engine));
    let (_engine, log) = reopen(dir.path(), &small_segments());
    assert_eq!(read_all(&log, 1 << 20), now);
    assert_eq!(log.log_start(), at(150));
    assert_eq!(log.end_offset_for(epoch(1)).unwrap().end_offset, at(273));
}

#[test]
fn retention_deletes_old_segments_and_nothing_past_the_high_watermark() {
    let (_dir, _engine, log) = new_log(LogOptions {
        retention_ms: Some(100),
        segment_ms: 1000,
        ..small_segments()
    });
    fill(&log, 300);
    let kept = retention::apply(&log, ExpiryTime::exact(ms(10_000)), at(0)).unwrap();
    assert_eq!((kept.segments, kept.log_start), (0, at(0)));
    let outcome = retention::apply(&log, ExpiryTime::exact(ms(10_000)), at(450)).unwrap();
    assert!(outcome.segments > 1, "{outcome:?}");
    assert!(outcome.log_start <= at(450), "{outcome:?}");
    assert_eq!(log.log_start(), outcome.log_start);
    retention::apply(&log, ExpiryTime::exact(ms(10_000)), log.end()).unwrap();
    let why = "the aged active segment was finished and deleted";
    assert_eq!(log.log_start(), log.end(), "{why}");
    log.append(&batch(1, 1, 1, 1), epoch(1), ms(10_001))
        .unwrap();
    assert_eq!(read_all(&log, 10), [(900, 901)]);
}

#[test]
fn many_idle_logs_take_no_space_and_open_quickly() {
    let dir = tempfile::tempdir().unwrap();
    {
        let engine = open(dir.path());
        let metas = (0..500).map(|n| (meta(n), LogOptions::default())).collect();
        assert_eq!(engine.create_logs(metas).unwrap().len(), 500);
        engine.close().unwrap();
    }
    let engine = open(dir.path());
    let opened = engine.open_logs(&|_| Some(LogOptions::default()), &|_| {});
    assert_eq!(opened.len(), 500);
    let mut reports = opened.iter().map(|log| log.result.as_ref().unwrap().1);
    assert!(reports.all(|report| report.clean || report.segments == 0));
    let files = std::fs::read_dir(&opened[0].path).unwrap();
    let with_content = files.filter(|file| file.as_ref().unwrap().metadata().unwrap().len() > 0);
    assert_eq!(with_content.count(), 1, "the file that names the partition");
}

#[test]
fn records_stay_readable_when_segments_are_unmapped_to_respect_the_mmap_limit() {
    let (dir, engine, log) = new_log(small_segments());
    fill(&log, 600);
    engine.close().unwrap();
    drop((log, engine));
    let engine_options = EngineOptions {
        mapped_segments_max: 3,
        ..EngineOptions::default()
    };
    let engine = Engine::open(dir.path(), engine_options).unwrap();
    let opened = engine.open_logs(&|_| Some(small_segments()), &|_| {});
    let log = &opened[0].result.as_ref().unwrap().0;
    assert!(log.segment_count() > 10);
    let first = log.read(at(0), log.end(), 1 << 20).unwrap();
    let before = first.records.to_vec();
    assert_eq!(read_all(log, 1 << 20).len(), 600);
    assert!(engine.stats().mapped_segments <= 3, "{:?}", engine.stats());
    assert_eq!(first.records, before);
    let again = read_all(log, 5000).len();
    assert_eq!(again, 600, "and what was let go is mapped again");
}

/// A log with tiny segments waits until they are sealed, before they use up all file descriptors. Others need not wait.
#[test]
fn an_append_gets_a_transient_error_while_too_many_rolled_segments_are_open() {
    let dir = tempfile::tempdir().unwrap();
    let engine_options = EngineOptions {
        background: Background::Manual,
        open_segments_max: 5,
        ..EngineOptions::default()
    };
    let engine = Engine::open(dir.path(), engine_options).unwrap();
    let options = LogOptions {
        segment_bytes: 4096,
        segment_ms: 1000,
        ..LogOptions::default()
    };
    let greedy = engine.create_log(meta(0), options.clone()).unwrap();
    let modest = engine.create_log(meta(1), options).unwrap();
    let full = batch(1, 3000, 0, 0);
    let append = |log: &Log, batch: &[u8], now| log.append(batch, epoch(1), ms(now));
    for _ in 0..5 {
        append(&greedy, &full, 0).unwrap();
    }
    let refused = append(&greedy, &full, 0).unwrap_err();
    assert!(refused.is_transient(), "{refused}");
    assert_eq!((greedy.segment_count(), greedy.end()), (5, at(5)));
    // An old segment is used for longer instead.
    append(&greedy, &batch(1, 10, 0, 0), 5000).unwrap();
    assert_eq!(greedy.segment_count(), 5);
    for _ in 0..2 {
        append(&modest, &full, 0).unwrap();
    }
    engine.run_pending();
    append(&greedy, &full, 0).unwrap();
    assert_eq!(greedy.segment_count(), 6);
}

#[test]
fn an_append_rolls_a_segment_that_has_reached_segment_ms() {
    let (_dir, _engine, log) = new_log(LogOptions {
        segment_ms: 1000,
        ..LogOptions::default()
    });
    for (now, segments) in [(5000, 1), (5999, 1), (6000, 2), (6999, 2), (7000, 3)] {
        log.append(&batch(1, 10, now, 0), epoch(1), ms(now))
            .unwrap();
        assert_eq!(log.segment_count(), segments, "at {now}");
    }
}

#[test]
fn a_follower_appends_only_contiguous_batches_whose_epoch_does_not_go_back() {
    use highwater_protocol::record_batch::stamp;
    use highwater_storage::AppendError;
    let (_dir, _engine, log) = new_log(small_segments());
    let stamped = |base, of| {
        let mut bytes = batch(2, 100, 1, base);
        stamp(&mut bytes, at(base), epoch(of));
        bytes
    };
    let two = [stamped(0, 3), stamped(2, 4)].concat();
    let appended = log.append_replicated(&two, ms(1)).unwrap();
    assert_eq!(appended.end_offset, at(4));
    let refused = |bytes: &[u8]| log.append_replicated(bytes, ms(1)).unwrap_err();
    let out_of_place = |bytes: &[u8]| matches!(refused(bytes), AppendError::NotContiguous { .. });
    assert!(out_of_place(&stamped(5, 4)));
    let earlier = refused(&stamped(4, 3));
    assert!(matches!(earlier, AppendError::EpochWentBack { .. }));
    assert!(out_of_place(&batch(2, 100, 1, 1)));
    let half = [stamped(4, 4), stamped(7, 4)].concat();
    assert!(out_of_place(&half), "all or none");
    assert!(out_of_place(&two[..two.len() - 1]));
    assert!(matches!(refused(&[]), AppendError::Empty));
    assert_eq!(log.end(), at(4));
    assert_eq!(log.end_offset_for(epoch(3)).unwrap().end_offset, at(2));
    let bytes = log.read(at(0), log.end(), 1 << 20).unwrap().records;
    assert_eq!(bytes, two, "stored exactly as received");
}

/// Reads the bytes of a slice as `sendfile` would.
fn from_file(slice: &ReadSlice) -> Option<Vec<u8>> {
    let source = slice.source.as_ref()?;
    let mut bytes = vec![0; slice.records.len()];
    let start = source.end() - bytes.len() as u64;
    source.open()?.read_exact_at(&mut bytes, start).unwrap();
    Some(bytes)
}

#[test]
fn a_zero_copy_read_of_a_deleted_log_never_uses_the_files_of_the_recreated_log() {
    let (_dir, engine, log) = new_log(small_segments());
    fill(&log, 100);
    let slice = log.read(at(6), log.end(), 1 << 20).unwrap();
    assert_eq!(from_file(&slice).unwrap(), slice.records);
    engine.delete_log(&meta(0)).unwrap();
    assert_eq!(from_file(&slice), None);
    let log = engine.create_log(meta(0), small_segments()).unwrap();
    fill(&log, 100);
    assert_eq!(from_file(&slice), None);
}

#[test]
fn truncation_does_not_shorten_a_file_that_was_opened_for_sending() {
    for is_sent in [false, true] {
        let (_dir, _engine, log) = new_log(small_segments());
        fill(&log, 100);
        let source = log.read(at(0), log.end(), 1 << 20).unwrap().source.unwrap();
        let (end, _) = (source.end(), is_sent.then(|| source.open().unwrap()));
        drop(source);
        log.truncate_suffix(at(6)).unwrap();
        let path = log.dir().join(format!("{:020}.log", 0));
        assert_eq!(std::fs::metadata(path).unwrap().len() >= end, is_sent);
    }
}
