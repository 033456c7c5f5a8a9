//! Replicas that are not in sync, and do not get closer.

use crate::check::{Check, Evaluator, WARNING, alert};
use crate::text::count;

pub(super) const CHECKS: &[Check] = &[Check {
    code: "falling-behind",
    title: "Replicas fall further behind",
    meaning: "Replicas that are not in sync get fewer records than producers write. While that lasts they never catch up, and their moves never end.",
    remedy: "If they are being moved, remove the throttles with `highwater balance unthrottle`. Otherwise the broker's disk, network or processor cannot keep up, or its disk is full: relieve it, or slow the producers down. `replication.catchup.rate` is not the cause, because it does not count new records.",
    command: Some("highwater balance status"),
    see: Some("operating/CHANGING.md#throttling-moves"),
    alert: alert("highwater_replicas_falling_behind > 0", 5),
    evaluator: Evaluator::Broker(|reading| {
        let replicas = count(reading.present("replicas_falling_behind")?, "replica");
        Some(format!("has {replicas} with a growing gap to the leader"))
    }),
    ..WARNING
}];
