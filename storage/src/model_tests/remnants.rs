//! Records that a trim leaves in a segment whose copy frees next to nothing.

use highwater_protocol::ids::{LeaderEpoch, Offset};

use crate::compaction::reclaim;
use crate::io::sim_disk::SimDisk;
use crate::testing::{meta, ms, one_record, start};
use crate::{CompactionStep, LogOptions};

#[test]
fn trimmed_batches_leave_the_disk_after_a_review_unless_retention_is_about_to_remove_them() {
    for (retention_ms, is_erased) in [(None, true), (Some(1000), true), (Some(10), false)] {
        let disk = SimDisk::new();
        let engine = start(&disk);
        engine.allow_compaction().unwrap();
        let options = LogOptions {
            retention_ms,
            ..LogOptions::default()
        };
        let log = engine.create_log(meta(), options).unwrap();
        for value in [b"secret", b"public", b"public"] {
            let batch = one_record(1, None, Some(&value[..]));
            log.append(&batch, LeaderEpoch::new(1), ms(1)).unwrap();
        }
        log.flush().unwrap();
        log.trim_prefix(Offset::new(1)).unwrap();
        assert!(reclaim::reclaimable(&log).is_none());

        let now = ms(100);
        reclaim::review_trimmed(&log, now);
        if let Some(mut pass) = reclaim::begin(&log, now).unwrap() {
            while matches!(pass.step(1000, now).unwrap(), CompactionStep::Working(_)) {}
        }
        engine.run_pending();
        let copies_of = |value: &[u8]| -> usize {
            let contents = disk
                .files()
                .into_iter()
                .map(|path| disk.content(&path).unwrap());
            contents
                .map(|bytes| bytes.windows(6).filter(|found| *found == value).count())
                .sum()
        };
        let copies = (copies_of(b"secret"), copies_of(b"public"));
        assert_eq!(copies, (usize::from(!is_erased), 2), "{retention_ms:?}");
        reclaim::review_trimmed(&log, now);
        assert!(
            reclaim::reclaimable(&log).is_none(),
            "fillers are not copied again"
        );
    }
}
