//! The benchmark's directory, which is removed at the end. It has the brokers' data too, unless they have disks of their own.

use std::fs::{self, File, OpenOptions, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use highwater_rig::Cleanup;
use rustix::fs::{FallocateFlags, fallocate};
use tempfile::TempDir;

use crate::args::WorkloadArgs;
use crate::warm::warm_memory;

/// A new directory that is removed when this is dropped.
#[derive(Debug)]
pub(crate) struct Scratch {
    directory: TempDir,
    /// A directory on each disk for brokers.
    disks: Vec<TempDir>,
    tls: Option<PathBuf>,
}

impl Scratch {
    /// Makes a directory inside `parent`, or inside the current directory. If that has the directories `disk-1`, `disk-2` and so
    /// on, the brokers take these in turn.
    pub(crate) fn create(parent: Option<&Path>, cleanup: &Cleanup) -> Result<Scratch> {
        let parent = parent.unwrap_or(Path::new("."));
        fs::create_dir_all(parent).with_context(|| format!("creating {}", parent.display()))?;
        let inside = |parent: &Path| {
            let directory = directory_in(parent, "highwater-bench-")?;
            cleanup.add_directory(directory.path().to_owned());
            Ok(directory)
        };
        let disks = (1_u32..).map(|number| parent.join(format!("disk-{number}")));
        let disks = disks.take_while(|disk| disk.is_dir());
        Ok(Scratch {
            directory: inside(parent)?,
            disks: disks.map(|disk| inside(&disk)).collect::<Result<_>>()?,
            tls: None,
        })
    }

    /// Prepares a workload: its directory, certificates if it uses TLS, and warm memory.
    pub(crate) fn of(args: &WorkloadArgs, cleanup: &Cleanup) -> Result<Scratch> {
        if args.warm {
            warm_memory();
        }
        let mut scratch = Scratch::create(args.data_dir.as_deref(), cleanup)?;
        scratch.tls = args.tls.then(|| scratch.path("pki"));
        scratch.tls().map(crate::tls::set_up).transpose()?;
        Ok(scratch)
    }

    /// The directory of the certificates, if brokers and limits use TLS.
    pub(crate) fn tls(&self) -> Option<&Path> {
        self.tls.as_deref()
    }

    /// The path of a file on the first broker's disk, so that a limit measures the same device as its workload.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.disks()[0].join(name)
    }

    /// The path for what stands for another machine, such as a store. It is on no disk that is meant for brokers.
    pub(crate) fn remote_path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// A directory on each disk that brokers use. There is at least one.
    pub(crate) fn disks(&self) -> Vec<&Path> {
        if self.disks.is_empty() {
            return vec![self.directory.path()];
        }
        self.disks.iter().map(TempDir::path).collect()
    }

    /// A new directory on the disk of the broker with this number, from 0. A run may start several clusters.
    pub(crate) fn new_directory(&self, broker: usize) -> Result<PathBuf> {
        let disks = self.disks();
        // Removed with its parent.
        Ok(directory_in(disks[broker % disks.len()], "broker-")?.keep())
    }

    /// A new file with its blocks allocated, as a broker prepares its segments.
    pub(crate) fn allocated_file(&self, name: &str, bytes: u64) -> Result<File> {
        let path = self.path(name);
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .open(&path)
            .with_context(|| format!("creating {}", path.display()))?;
        fallocate(&file, FallocateFlags::empty(), 0, bytes)
            .with_context(|| format!("allocating {bytes} bytes for {}", path.display()))?;
        Ok(file)
    }

    /// Removes a file and with it its pages in the cache.
    pub(crate) fn remove_file(&self, name: &str) -> Result<()> {
        let path = self.path(name);
        fs::remove_file(&path).with_context(|| format!("removing {}", path.display()))
    }
}

fn directory_in(parent: &Path, prefix: &str) -> Result<TempDir> {
    let made = tempfile::Builder::new()
        .prefix(prefix)
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(parent);
    made.with_context(|| format!("making a directory in {}", parent.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_take_the_numbered_disks_in_turn_and_leave_nothing_on_them() {
        let parent = tempfile::tempdir().unwrap();
        let create = || Scratch::create(Some(parent.path()), &Cleanup::default()).unwrap();
        let shared = create();
        assert!(
            shared
                .new_directory(2)
                .unwrap()
                .starts_with(shared.path(""))
        );

        let disks = ["disk-1", "disk-2"].map(|name| parent.path().join(name));
        for disk in &disks {
            fs::create_dir(disk).unwrap();
        }
        let scratch = create();
        for (broker, disk) in [(0, &disks[0]), (1, &disks[1]), (2, &disks[0])] {
            assert!(scratch.new_directory(broker).unwrap().starts_with(disk));
        }
        assert!(scratch.path("limit").starts_with(&disks[0]));
        assert!(!scratch.remote_path("store").starts_with(&disks[0]));
        drop(scratch);
        for disk in &disks {
            assert_eq!(fs::read_dir(disk).unwrap().count(), 0);
        }
    }
}
