//! Reads the files, or stdin, as a stream of blocks of whole records, on a separate thread.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read, Seek as _, SeekFrom};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use tokio::sync::mpsc;

use super::blocks::{BlockError, BlockReader};
use super::text;
use crate::exit::{Exit, Failure};

/// Blocks that may be read ahead.
const BLOCKS_AHEAD: usize = 4;

/// The sources.
#[derive(Debug)]
pub(crate) struct Input {
    sources: Vec<Source>,
    /// `None` for lines of text.
    delimiter: Option<Vec<u8>>,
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

/// The reason why a source ends early, after its last block.
#[derive(Debug)]
pub(crate) struct Unreadable {
    /// Index into [`Input::names`].
    pub(crate) source: usize,
    /// Its message does not name the source.
    pub(crate) failure: Failure,
}

impl Input {
    /// Opens all files first, so that a wrong name or a file that is not text is reported before anything is sent.
    pub(crate) fn open(files: &[PathBuf], delimiter: Option<&[u8]>) -> Result<Self, Failure> {
        let stdin = [PathBuf::from("-")];
        let files = if files.is_empty() { &stdin[..] } else { files };
        let sources = files.iter().map(|path| open_one(path));
        let sources: Vec<Source> = sources.collect::<Result<_, _>>()?;
        for Source { name, file } in &sources {
            if delimiter.is_none() && regular_file_bytes(file).is_some() {
                check_text(file).map_err(|error| {
                    let message = format!("cannot read {name}: {error}");
                    let failure = read_failure(&error);
                    Failure { message, ..failure }
                })?;
            }
        }
        let delimiter = delimiter.map(<[u8]>::to_vec);
        Ok(Self { sources, delimiter })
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
        record_bytes_max: usize,
    ) -> io::Result<mpsc::Receiver<Result<Block, Unreadable>>> {
        let (sender, receiver) = mpsc::channel(BLOCKS_AHEAD);
        let Self { sources, delimiter } = self;
        std::thread::Builder::new()
            .name("hw-input".to_owned())
            .spawn(move || {
                for (source, Source { file, .. }) in sources.into_iter().enumerate() {
                    let pass_on = |bytes| sender.blocking_send(Ok(Block { source, bytes })).is_ok();
                    match read_blocks(file, delimiter.as_deref(), record_bytes_max, pass_on) {
                        Ok(true) => {}
                        Ok(false) => return,
                        Err(error) => {
                            let failure = read_failure(&error);
                            // Without a receiver, the command has ended for another reason.
                            let _ = sender.blocking_send(Err(Unreadable { source, failure }));
                            return;
                        }
                    }
                }
            })?;
        Ok(receiver)
    }
}

/// Passes on blocks while they are wanted. Returns whether all were.
fn read_blocks(
    file: File,
    delimiter: Option<&[u8]>,
    record_bytes_max: usize,
    pass_on: impl Fn(Bytes) -> bool,
) -> Result<bool, BlockError> {
    let input: Box<dyn Read> = match delimiter {
        Some(_) => Box::new(file),
        None => text::open(file)?,
    };
    let delimiter = delimiter.unwrap_or(b"\n").to_vec();
    let mut reader = BlockReader::new(input, delimiter, record_bytes_max);
    while let Some(bytes) = reader.next_block()? {
        if !pass_on(bytes) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Looks at the start of a regular file, and keeps its position.
fn check_text(mut file: &File) -> Result<(), BlockError> {
    let position = file.stream_position()?;
    text::open(file)?;
    file.seek(SeekFrom::Start(position))?;
    Ok(())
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

fn read_failure(error: &BlockError) -> Failure {
    let failure = unreadable(error.to_string());
    match error {
        BlockError::Io(_) => failure,
        BlockError::RecordTooLong { .. } => {
            failure.hint("set the delimiter of the records with -D")
        }
        BlockError::Compressed(packing) => failure.hint(format!(
            "unpack it: {} | highwater produce TOPIC; with -D the bytes are sent as they are",
            packing.unpacker()
        )),
        BlockError::Wide => failure.hint(text::WIDE_HINT),
        BlockError::CarriageReturns => {
            failure.hint("-D '\\r' ends a record at each CR, and -D '\\n' keeps them in the record")
        }
    }
}
