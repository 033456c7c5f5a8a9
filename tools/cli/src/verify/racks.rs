//! What `verify run --racks` demands of the cluster and of the run.

use std::collections::BTreeSet;

use highwater_client::Admin;
use highwater_verify::{Outcome, Verdict};

use crate::exit::Failure;
use crate::output;

/// The racks of the brokers, of which there must be several.
pub(super) async fn of_cluster(admin: &Admin) -> Result<Vec<String>, Failure> {
    let brokers = admin.describe_cluster().await?.brokers.into_iter();
    let racks: BTreeSet<String> = brokers.filter_map(|broker| broker.rack).collect();
    if racks.len() < 2 {
        let failure = Failure::error("`--racks` needs brokers in at least two racks");
        return Err(failure.hint("set `rack` on each broker, or add `--spawn 3`"));
    }
    Ok(racks.into_iter().collect())
}

/// A run in which only leaders served has proved nothing about followers.
pub(super) fn demand_followers(verdict: &mut Verdict, read_from_followers: u64) {
    let records = output::count(read_from_followers, "record");
    output::note(format_args!("followers served {records}"));
    if read_from_followers > 0 {
        return;
    }
    let reason = "no follower served a record; that needs follower.reads=on and several replicas";
    verdict.insufficient.push(reason.to_owned());
    if verdict.outcome == Outcome::Valid {
        verdict.outcome = Outcome::Insufficient;
    }
}
