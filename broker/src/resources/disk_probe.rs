//! Measures how long the disk of the data directory takes to sync a small write.
//!
//! It has a thread of its own, which nothing waits for: a disk that hangs never gives it back.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::{Duration, Instant};

use highwater_storage::data_dir::pinned::reach;
use tracing::debug;

/// See the module. The thread ends when this is dropped.
#[derive(Debug)]
pub(crate) struct DiskProbe {
    requests: SyncSender<()>,
}

impl DiskProbe {
    /// Starts the thread, which reports the duration of each sync to `on_synced`.
    pub(crate) fn start(
        dir: PathBuf,
        on_synced: impl Fn(Duration) + Send + 'static,
    ) -> io::Result<Self> {
        let (requests, requested) = sync_channel(1);
        let thread = std::thread::Builder::new().name("hw-disk-probe".to_owned());
        thread.spawn(move || {
            let mut file = None;
            while requested.recv().is_ok() {
                let began = Instant::now();
                if let Err(error) = write_and_sync(&dir, &mut file) {
                    debug!(%error, "the probe of the disk has failed");
                }
                on_synced(began.elapsed());
            }
        })?;
        Ok(Self { requests })
    }

    /// Begins a sync. The last one must have been reported.
    pub(crate) fn sync(&self) {
        // Fails only if the thread has panicked.
        let _ = self.requests.try_send(());
    }
}

/// The file has no name, so no crash leaves it behind. After an error, the next probe creates another one.
fn write_and_sync(dir: &Path, kept: &mut Option<File>) -> io::Result<()> {
    let file = kept
        .take()
        .map_or_else(|| tempfile::tempfile_in(reach(dir)), Ok)?;
    file.write_all_at(&[1], 0)?;
    file.sync_data()?;
    *kept = Some(file);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_probe_reports_every_fsync_attempt_and_leaves_no_file() {
        let dir = tempfile::tempdir().unwrap();
        for path in [dir.path().to_owned(), dir.path().join("missing")] {
            let (synced, reports) = std::sync::mpsc::channel();
            let probe = DiskProbe::start(path, move |took| synced.send(took).unwrap()).unwrap();
            for _ in 0..2 {
                probe.sync();
                reports.recv_timeout(Duration::from_secs(60)).unwrap();
            }
        }
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
