//! The disk of the wrong broker. While that broker is down, its disk may flip bits, drop writes, lose files or return to an
//! earlier state. The other brokers must make up for it.

use std::path::{Path, PathBuf};

use highwater_cluster::controller::active::{Compared, Grounds};
use highwater_cluster::metadata::image::ClusterImage;
use highwater_storage::io::sim_disk::SimDisk;

use crate::cluster::Cluster;
use crate::node::{Node, number_of};

/// Most damage is within this many bytes of the end of a file's content.
const NEWEST_BYTES: u64 = 600;

/// The state of the wrong disk.
#[derive(Debug, Default)]
pub(crate) struct WrongDisk {
    /// The disk at an earlier time.
    earlier: Option<SimDisk>,
    /// When its broker last started, in ms.
    started_ms: u64,
    /// Number of damages.
    pub(crate) damages: usize,
    /// Number of elections after which the wrong broker follows, although it had offered to lead with a log that lacks
    /// committed records.
    pub(crate) overruled: usize,
}

impl Cluster {
    /// Now and then, keeps a copy of the wrong disk to return to.
    pub(crate) fn remember_disk(&mut self, node: usize) {
        if self.plan.has_wrong_disk(node) && self.dice.one_in(4) {
            let copy = self.nodes[node].disk.copy();
            copy.crash(&mut self.dice);
            self.wrong_disk.earlier = Some(copy);
        }
    }

    /// Before a broker starts: damages its disk, if that is the wrong one.
    pub(crate) fn damage_disk(&mut self, node: usize) {
        if !self.plan.has_wrong_disk(node) {
            return;
        }
        self.wrong_disk.started_ms = self.now;
        if self.swap_volumes(node) {
            // Files of one directory never appear in the other.
            self.wrong_disk.earlier = None;
            return;
        }
        if !self.is_faulty || self.dice.one_in(4) {
            return;
        }
        let disk = self.nodes[node].disk.clone();
        let Some(file) = self.file_to_damage(&disk) else {
            return;
        };
        let mut content = disk.content(&file).unwrap_or_default();
        let position = self.position_to_damage(&content);
        let way = match self.dice.below(8) {
            0 => {
                let _ = disk.corrupt(&file, position, 1 << self.dice.below(8));
                "has a flipped bit"
            }
            1 | 2 => {
                content[position..].fill(0);
                disk.plant(&file, &content);
                "ends with zeros"
            }
            3 => {
                disk.plant(&file, &content[..position]);
                "is cut short"
            }
            4 => {
                disk.lose_file(&file);
                "is missing"
            }
            5 => {
                self.roll_back(&disk, &file);
                "is an older one"
            }
            _ => {
                self.roll_back(&disk, file.parent().unwrap_or(Node::data()));
                "is in an older directory"
            }
        };
        // The names of the files are the same in every run, unlike the ids in them.
        self.note(format_args!("at {node}, {} {way}", file.display()));
        self.wrong_disk.damages += 1;
        self.oracle.on_disk_damaged(node);
    }

    /// A file that all logs share, or a file of a log: mostly its last segment.
    fn file_to_damage(&mut self, disk: &SimDisk) -> Option<PathBuf> {
        let mut files = disk.files();
        for (name, odds) in [("journal", 4), ("checkpoints", 8)] {
            let shared = Node::data().join(name);
            if files.contains(&shared) && self.dice.one_in(odds) {
                return Some(shared);
            }
        }
        files.retain(|file| file.parent() != Some(Node::data()));
        files.retain(|file| {
            !file.to_string_lossy().contains(".de") && !file.to_string_lossy().contains(".damaged")
        });
        if files.is_empty() {
            return None;
        }
        files.sort();
        let any = files[self.dice.below(files.len() as u64) as usize].clone();
        if self.dice.one_in(3) {
            return Some(any);
        }
        let is_segment = |file: &PathBuf| {
            file.parent() == any.parent() && file.extension().is_some_and(|one| one == "log")
        };
        files.into_iter().rfind(is_segment)
    }

    /// A position before the zeros at the end of a file, mostly in its newest writes.
    fn position_to_damage(&mut self, content: &[u8]) -> usize {
        let written = content.iter().rposition(|byte| *byte != 0).unwrap_or(0) as u64;
        let range = match self.dice.one_in(4) {
            true => written,
            false => written.min(NEWEST_BYTES),
        };
        (written - self.dice.below(range + 1)) as usize
    }

    /// Returns a file, or all files in a directory, to their earlier state.
    fn roll_back(&self, disk: &SimDisk, path: &Path) {
        let Some(earlier) = &self.wrong_disk.earlier else {
            return;
        };
        for file in disk.files().iter().filter(|file| file.starts_with(path)) {
            disk.lose_file(file);
        }
        for file in earlier.files().iter().filter(|file| file.starts_with(path)) {
            disk.plant(file, &earlier.content(file).unwrap_or_default());
        }
    }

    /// The controller has decided on an election after a comparison. If it had to elect the wrong broker without a second
    /// log that confirms it, the promise does not hold, and the run ends.
    pub(crate) fn on_compared(&mut self, image: &ClusterImage, election: &Compared) {
        let wrong = self.plan.wrong.node;
        let Some(topic) = image.topic(election.topic.as_str()) else {
            return;
        };
        if !self
            .oracle
            .lacks_records_by_damage(wrong, (topic.id, election.partition))
        {
            return;
        }
        if number_of(election.leader) != wrong {
            self.wrong_disk.overruled += 1;
            return;
        }
        // The clock of the controller may run fast.
        let has_waited = (self.now - self.wrong_disk.started_ms) * 10 >= self.plan.session_ms * 9;
        let is_excused = match election.grounds {
            Grounds::Confirmed => false,
            Grounds::Longest => true,
            Grounds::WaitEnded(_) => has_waited,
        };
        if is_excused {
            self.note(format_args!("the wrong broker leads: {election:?}"));
            self.oracle.excuse();
        }
    }
}
