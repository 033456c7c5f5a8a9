//! The file descriptors that a crowd needs.

use anyhow::{Result, ensure};
use highwater_terminal::output::note;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::workloads::{Kind, Workload};

/// For files, timers, and the connections that prepare and check a workload.
const SPARE: u64 = 256;

/// Raises the soft limit to the hard limit if it can, also for children. Returns the limit in force.
pub(crate) fn raise_limit() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    let in_force = setrlimit(Resource::Nofile, raised).map_or(limit.current, |()| limit.maximum);
    in_force.unwrap_or(u64::MAX)
}

/// The workloads that fit into `limit`. If the user has named one that does not, that is an error.
pub(super) fn fitting(chosen: Vec<Workload>, limit: u64, are_named: bool) -> Result<Vec<Workload>> {
    let mut kept = Vec::new();
    for workload in chosen {
        let needed = match workload.kind {
            // A broker gives only three quarters of its descriptors to clients.
            Kind::Crowd(crowd) => crowd.connections() as u64 * 4 / 3 + SPARE,
            _ => 0,
        };
        if needed <= limit {
            kept.push(workload);
            continue;
        }
        let reason = format!(
            "{} needs {needed} file descriptors, but the limit is {limit}; raise `ulimit -Hn`, or lower --clients",
            workload.name
        );
        ensure!(!are_named, "{reason}");
        note(format!("Left out: {reason}."));
    }
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::workloads::WORKLOADS;

    #[test]
    fn a_crowd_without_enough_descriptors_is_refused_if_named_and_otherwise_left_out() {
        let kept = fitting(WORKLOADS.to_vec(), 4096, false).unwrap();
        assert_eq!(kept.len(), WORKLOADS.len() - 1);
        let refused = fitting(WORKLOADS.to_vec(), 4096, true).unwrap_err();
        let reason = "idle-connections needs 13589 file descriptors, but the limit is 4096";
        assert!(refused.to_string().starts_with(reason), "{refused}");
    }
}
