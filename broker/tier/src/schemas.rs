//! Copies of the schema registry, as JSON in an envelope. They are apart from the catalogs, which change far more often.
//!
//! They are named like heads, `catalog/schemas/<cluster id>/0/<round>-00000000-<nonce>.head`. The round counts the copies of a
//! cluster, and the nonce stands for the revision.

use bytes::Bytes;
use highwater_protocol::ids::ClusterId;
use highwater_protocol::messages::TierObject;

use crate::envelope::{Payload, open, seal};
use crate::load::{unless_lost, verified};
use crate::{Host, TierError, catalog::key_of, names};

const FOLDER: &str = "catalog/schemas/";
/// Four times the texts of a full registry.
const BYTES_MAX: u64 = 1 << 30;

impl Payload for Bytes {
    const KIND: [u8; 4] = *b"HWts";

    fn is_valid(&self, _: TierObject) -> bool {
        true
    }
}

type Result<T> = std::result::Result<T, TierError>;

/// The copies of a cluster with their names and sizes, newest first.
pub async fn list(host: &impl Host, of: ClusterId) -> Result<Vec<(TierObject, String, u64)>> {
    let parse = |name: &str| names::parse(key_of(of), name.strip_prefix(FOLDER)?);
    let all = host.list(FOLDER).await?.into_iter();
    let mut own = Vec::from_iter(all.filter_map(|one| Some((parse(&one.0)?, one.0, one.1))));
    own.sort_by(|a, b| b.1.cmp(&a.1));
    Ok(own)
}

/// Adds a copy, and keeps the two before it.
pub async fn add(host: &impl Host, of: ClusterId, nonce: u64, json: Bytes) -> Result<()> {
    let (key, earlier) = (key_of(of), list(host, of).await?);
    let object = TierObject {
        round: earlier.first().map_or(1, |one| one.0.round + 1),
        index: names::HEAD,
        nonce,
    };
    let name = format!("{FOLDER}{}", names::name(key, object));
    host.confirm_owner().await?;
    host.put(&name, vec![seal(key, object, &json)]).await?;
    for (_, name, _) in earlier.iter().skip(2) {
        host.confirm_owner().await?;
        host.delete(name).await?;
    }
    Ok(())
}

/// The newest copy that verifies, and a warning for each newer one.
pub async fn read(host: &impl Host, of: ClusterId) -> Result<(Option<Bytes>, Vec<String>)> {
    let mut warnings = Vec::new();
    for (object, name, size) in list(host, of).await? {
        let check = |bytes: &Bytes| open(key_of(of), object, bytes);
        match unless_lost(verified(host, &name, 0..size.min(BYTES_MAX), check).await)? {
            None => warnings.push(format!("the schemas in {name} cannot be read")),
            found => return Ok((found, warnings)),
        }
    }
    Ok((None, warnings))
}
