//! Flips bits in the files of a broker.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use highwater_protocol::ids::{PartitionId, TopicId};

/// The directory of a partition.
#[must_use]
pub fn partition_dir(data_dir: &Path, topic: TopicId, partition: PartitionId) -> PathBuf {
    data_dir.join(format!("{topic}-{partition}"))
}

/// The files of a directory whose names have this ending, sorted.
#[must_use]
pub fn files(dir: &Path, ending: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut found: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    found.retain(|path| path.to_string_lossy().ends_with(ending));
    found.sort();
    found
}

/// Flips a bit at `per_mille` thousandths of a file. The modification time stays the same, as with
/// a failing disk.
///
/// # Panics
/// When the file is empty or cannot be written.
pub fn flip_bit(path: &Path, per_mille: u64) {
    let file = File::options().read(true).write(true).open(path);
    let file = file.expect("the file is there");
    let metadata = file.metadata().expect("it has a length");
    let at = metadata.len() * per_mille.min(999) / 1000;
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).expect("it has bytes");
    file.write_all_at(&[byte[0] ^ 0x10], at)
        .expect("it can be written");
    let modified = metadata.modified().expect("the system tells it");
    file.set_modified(modified).expect("it can be set");
    println!("a bit of {} was flipped at {at}", path.display());
}

/// The directory of a partition whose description contains a name or an id of a topic.
///
/// # Panics
/// When there is none.
#[must_use]
pub fn dir_of_topic(data_dir: &Path, topic: &str) -> PathBuf {
    let found = files(data_dir, "").into_iter().find(|dir| {
        let meta = std::fs::read_to_string(dir.join("partition.toml"));
        meta.is_ok_and(|text| text.contains(topic))
    });
    found.expect("the topic has a directory")
}
