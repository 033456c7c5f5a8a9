//! The benchmark's directory, on the same file system as the brokers' data; removed at the end.

use std::fs::{self, File, OpenOptions};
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
    tls: Option<PathBuf>,
}

impl Scratch {
    /// Makes a directory inside `parent`, or inside the current directory.
    pub(crate) fn create(parent: Option<&Path>, cleanup: &Cleanup) -> Result<Scratch> {
        let parent = parent.unwrap_or(Path::new("."));
        fs::create_dir_all(parent).with_context(|| format!("creating {}", parent.display()))?;
        let directory = tempfile::Builder::new()
            .prefix("highwater-bench-")
            .tempdir_in(parent)
            .with_context(|| format!("making a directory in {}", parent.display()))?;
        cleanup.add_directory(directory.path().to_owned());
        Ok(Scratch {
            directory,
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

    /// The path of a file in the directory.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// A new directory. Each cluster needs one: a run may start several.
    pub(crate) fn new_directory(&self) -> Result<PathBuf> {
        let parent = self.directory.path();
        let made = tempfile::Builder::new()
            .prefix("brokers-")
            .tempdir_in(parent)
            .with_context(|| format!("making a directory in {}", parent.display()))?;
        // Removed with its parent.
        Ok(made.keep())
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
