//! The layouts that release 07874dc gave version 1 of three kinds of records. Its logs and snapshots are never
//! rewritten, and reach new nodes as they are.

use bytes::Bytes;

use super::{MetadataRecord, MetadataRecordError};
use crate::codec::{ApiVersion, DecodeError, Decoder, Wire};
use crate::ids::{MetadataVersion, StartNumber};
use crate::messages::Listener;
use crate::metadata_version::MetadataVersions;

/// What that release supports.
const VERSIONS: MetadataVersions = MetadataVersions {
    lowest: MetadataVersion::FIRST,
    highest: MetadataVersion::FIRST,
};

impl MetadataRecord {
    /// Like [`Self::decode`], for a log or a snapshot that any release may have written.
    ///
    /// # Errors
    /// [`MetadataRecordError`] when it is damaged, or from a newer build.
    pub fn decode_stored(value: Bytes) -> Result<Self, MetadataRecordError> {
        Self::decode(value.clone()).or_else(|error| decode(value).ok().flatten().ok_or(error))
    }
}

/// `None` if the kind and version have only one layout.
fn decode(value: Bytes) -> Result<Option<MetadataRecord>, DecodeError> {
    let mut input = Decoder::new(value);
    let (kind, version): (u16, u16) = (field(&mut input)?, field(&mut input)?);
    let record = match (kind, version) {
        (5, 1) => MetadataRecord::BrokerRegistered {
            node_id: field(&mut input)?,
            broker_epoch: field(&mut input)?,
            directory: field(&mut input)?,
            incarnation: field(&mut input)?,
            // The first start that is counted follows it.
            start: StartNumber::new(0),
            listeners: listeners(&mut input)?,
            rack: field(&mut input)?,
            version: field(&mut input)?,
            metadata_versions: VERSIONS,
        },
        (8, 1) => MetadataRecord::NodeJoined {
            node_id: field(&mut input)?,
            directory: field(&mut input)?,
            listeners: listeners(&mut input)?,
            metadata_versions: VERSIONS,
        },
        (10, 1) => MetadataRecord::BrokerChanged {
            node_id: field(&mut input)?,
            broker_epoch: field(&mut input)?,
            fenced: field(&mut input)?,
            shutting_down: field(&mut input)?,
            draining: field(&mut input)?,
            last_active: None,
        },
        _ => return Ok(None),
    };
    input.finish()?;
    Ok(Some(record))
}

fn field<T: Wire>(input: &mut Decoder) -> Result<T, DecodeError> {
    T::decode(input, ApiVersion(1))
}

/// A broker had one address: host and port.
fn listeners(input: &mut Decoder) -> Result<Vec<Listener>, DecodeError> {
    let host: String = field(input)?;
    Ok(vec![Listener::for_clients(host, field(input)?)])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{BrokerEpoch, DirectoryId, IncarnationId, NodeId};

    #[test]
    fn records_in_the_first_release_format_decode_unless_truncated_or_padded() {
        let (node_id, broker_epoch) = (NodeId::new(2), BrokerEpoch::new(9));
        let (node, epoch) = (&2u32.to_be_bytes()[..], &9u64.to_be_bytes()[..]);
        let directory = DirectoryId::from_bytes([3; 16]);
        let address = &b"\0\x04east\x1c\x03"[..];
        let listeners = vec![Listener::for_clients("east", 7171)];
        let registered = MetadataRecord::BrokerRegistered {
            node_id,
            broker_epoch,
            directory,
            incarnation: IncarnationId::from_bytes([4; 16]),
            start: StartNumber::new(0),
            listeners: listeners.clone(),
            rack: Some("a".to_owned()),
            version: "0.1.0".to_owned(),
            metadata_versions: VERSIONS,
        };
        let joined = MetadataRecord::NodeJoined {
            node_id,
            directory,
            listeners,
            metadata_versions: VERSIONS,
        };
        let changed = MetadataRecord::BrokerChanged {
            node_id,
            broker_epoch,
            fenced: true,
            shutting_down: false,
            draining: true,
            last_active: None,
        };
        let rest = &b"\x01\0\x01a\0\x050.1.0"[..];
        for (bytes, record) in [
            (
                [
                    &[0, 5, 0, 1][..],
                    node,
                    epoch,
                    &[3; 16],
                    &[4; 16],
                    address,
                    rest,
                ]
                .concat(),
                registered,
            ),
            (
                [&[0, 8, 0, 1][..], node, &[3; 16], address].concat(),
                joined,
            ),
            (
                [&[0, 10, 0, 1][..], node, epoch, &[1, 0, 1]].concat(),
                changed,
            ),
        ] {
            let read = |bytes: &[u8]| MetadataRecord::decode_stored(Bytes::copy_from_slice(bytes));
            let present = record.encode(MetadataVersion::FIRST).unwrap();
            assert_eq!(read(&present).as_ref(), Ok(&record));
            assert_eq!(read(&bytes), Ok(record));
            assert!((0..bytes.len()).all(|end| read(&bytes[..end]).is_err()));
            assert!(read(&[&bytes[..], &[7]].concat()).is_err());
        }
    }
}
