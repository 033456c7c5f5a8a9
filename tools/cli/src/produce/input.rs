//! Reads the files, or stdin, as a stream of blocks of whole records, on a separate thread.

use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use tokio::sync::mpsc;

use super::blocks::{BlockError, BlockReader};
use crate::exit::{Exit, Failure};

/// Blocks that may be read ahead.
const BLOCKS_AHEAD: usize = 4;

/// The sources.
#[derive(Debug)]
pub(crate) struct Input {
    sources: Vec<Source>,
}

#[derive(Debug)]
struct Source {
    /// For messages.
    name: String,
    file: File,
}

/// A block and its source.
#[derive(Debug)]
pub(crate) struct Block {
    /// Index into [`Input::names`].
    pub(crate) source: usize,
    /// Whole records.
    pub(crate) bytes: Bytes,
}

impl Input {
    /// Opens all files first, so that a wrong name is reported before anything is sent.
    pub(crate) fn open(files: &[PathBuf]) -> Result<Self, Failure> {
        let stdin = [PathBuf::from("-")];
        let files = if files.is_empty() { &stdin[..] } else { files };
        let sources = files.iter().map(|path| open_one(path));
        let sources = sources.collect::<Result<_, _>>()?;
        Ok(Self { sources })
    }

    /// Total size, if all sources are regular files.
    pub(crate) fn bytes_total(&self) -> Option<u64> {
        let sources = self.sources.iter();
        sources.map(|source| regular_file_bytes(&source.file)).sum()
    }

    /// Whether the input is a terminal.
    pub(crate) fn is_terminal(&self) -> bool {
        self.sources.iter().any(|source| source.file.is_terminal())
    }

    /// The names of the sources in messages.
    pub(crate) fn names(&self) -> Vec<String> {
        self.sources.iter().map(|one| one.name.clone()).collect()
    }

    /// Starts reading. The thread ends with the input, or when the receiver is dropped. It may be
    /// blocked in a read for longer, so it is a thread and not a task, for which the runtime would
    /// wait.
    pub(crate) fn start(
        self,
        delimiter: Vec<u8>,
        record_bytes_max: usize,
    ) -> io::Result<mpsc::Receiver<Result<Block, Failure>>> {
        let (sender, receiver) = mpsc::channel(BLOCKS_AHEAD);
        std::thread::Builder::new()
            .name("hw-input".to_owned())
            .spawn(move || {
                for (source, Source { name, file }) in self.sources.into_iter().enumerate() {
                    let mut reader = BlockReader::new(file, delimiter.clone(), record_bytes_max);
                    loop {
                        let message = match reader.next_block() {
                            Ok(None) => break,
                            Ok(Some(bytes)) => Ok(Block { source, bytes }),
                            Err(error) => Err(read_failure(&name, &error)),
                        };
                        let failed = message.is_err();
                        if sender.blocking_send(message).is_err() || failed {
                            return;
                        }
                    }
                }
            })?;
        Ok(receiver)
    }
}

fn open_one(path: &Path) -> Result<Source, Failure> {
    if path == Path::new("-") {
        // Not through `Stdin`, whose buffer is small.
        let owned = io::stdin().as_fd().try_clone_to_owned();
        let owned = owned.map_err(|error| Failure::error(format!("cannot read stdin: {error}")))?;
        return Ok(Source {
            name: "stdin".to_owned(),
            file: File::from(owned),
        });
    }
    let name = path.display().to_string();
    let failure = |error: io::Error| Failure::unreadable("unreadable_input", path, &error);
    let file = File::open(path).map_err(failure)?;
    if file.metadata().map_err(failure)?.is_dir() {
        let failure = unreadable(format!("{name} is a directory"));
        return Err(failure.hint("name the files in it, as in DIR/*.log"));
    }
    Ok(Source { name, file })
}

fn regular_file_bytes(file: &File) -> Option<u64> {
    let metadata = file.metadata().ok()?;
    metadata.is_file().then_some(metadata.len())
}

fn unreadable(message: String) -> Failure {
    Failure::new(Exit::Error, "unreadable_input", message)
}

fn read_failure(name: &str, error: &BlockError) -> Failure {
    let failure = unreadable(format!("cannot read {name}: {error}"));
    match error {
        BlockError::Io(_) => failure,
        BlockError::RecordTooLong { .. } => {
            failure.hint("set the delimiter of the records with -D")
        }
    }
}
