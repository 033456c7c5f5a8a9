//! A model of the metadata log: a list of committed entries, and the current leader. Raft itself is tested elsewhere.
//! The model includes everything that Raft permits:
//!
//! - a proposal takes time; it may be lost with its leader, or committed after its leader is gone, without the proposer
//!   being told;
//! - an old leader may not know yet that it was replaced, and continues to answer from its image;
//! - brokers learn of entries late, and at different times;
//! - a leader stays while it can call a majority, even if nobody can call it or its disk hangs, unless it finds itself unfit.

use std::sync::Arc;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::metadata_record::MetadataRecord;

/// The leadership of a node in the metadata log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Leadership {
    pub(crate) node: usize,
    pub(crate) life: u64,
    pub(crate) term: u64,
}

/// An entry that is not committed yet.
#[derive(Debug, Clone)]
pub(crate) struct Proposal {
    pub(crate) number: u64,
    pub(crate) by: Leadership,
    /// When it was proposed, in ms.
    pub(crate) at: u64,
    pub(crate) records: Vec<MetadataRecord>,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Quorum {
    /// `images[n]` is the image after the first `n` entries.
    images: Vec<Arc<ClusterImage>>,
    pub(crate) leader: Option<Leadership>,
    /// The previous leader.
    pub(crate) last_leader: usize,
    pub(crate) term: u64,
    pub(crate) proposal: Option<Proposal>,
    next_number: u64,
    /// The time in ms since which the leader has been unable to lead.
    pub(crate) unable_since: Option<u64>,
    /// No leader is deposed or elected before this time, in ms.
    pub(crate) frozen_until: u64,
}

impl Quorum {
    pub(crate) fn new() -> Self {
        Self {
            images: vec![Arc::new(ClusterImage::default())],
            leader: None,
            last_leader: 0,
            term: 0,
            proposal: None,
            next_number: 0,
            unable_since: None,
            frozen_until: 0,
        }
    }

    /// The number of committed entries, which is the index of the last one.
    pub(crate) fn index(&self) -> usize {
        self.images.len() - 1
    }

    /// The image after all committed entries.
    pub(crate) fn image(&self) -> &Arc<ClusterImage> {
        &self.images[self.images.len() - 1]
    }

    pub(crate) fn image_at(&self, index: usize) -> &Arc<ClusterImage> {
        &self.images[index.min(self.images.len() - 1)]
    }

    /// Proposes an entry. The returned number identifies it in [`crate::schedule::Event::Committed`].
    pub(crate) fn propose(&mut self, by: Leadership, at: u64, records: Vec<MetadataRecord>) -> u64 {
        self.next_number += 1;
        self.proposal = Some(Proposal {
            number: self.next_number,
            by,
            at,
            records,
        });
        self.next_number
    }

    /// Commits an entry.
    pub(crate) fn append(&mut self, records: &[MetadataRecord]) -> Result<(), String> {
        let mut image = ClusterImage::clone(self.image());
        for record in records {
            image
                .apply(record)
                .map_err(|error| format!("{record:?}: {error}"))?;
        }
        self.images.push(Arc::new(image));
        Ok(())
    }
}
