//! What a broker uses its disk for.

use std::time::Duration;

use highwater_client::BrokerLoad;
use highwater_diagnosis::DiskWork;
use maud::{Html, html};

use crate::look;

/// The sums arrive in whole seconds, so a smaller one gives no usable mean.
const MEAN_SECONDS_MIN: u64 = 10;

/// Nothing, unless the broker has used its disk recently.
pub(super) fn work(load: &BrokerLoad) -> Html {
    let works = DiskWork::all(load);
    let columns = [
        "Work",
        "#Rate",
        "#Turns",
        "#Waited for turns",
        "#In the disk",
    ];
    let rows = html! {
        @for one in &works {
            tr data-key=(one.work) {
                td { (one.work) }
                td.n { (look::rate(load.recent.per_second(one.bytes))) }
                td.n { (look::number(one.turns)) }
                td.n { (time(one.wait_seconds, one.turns)) }
                td.n { (time(one.disk_seconds, one.turns)) }
            }
        }
    };
    html! {
        @if !works.is_empty() {
            section {
                h2 { "Disk work of the last 10 minutes" }
                (look::table(&columns, rows))
                small { "A turn is a read, a write or a sync. Commits and urgent reads never wait for a turn, and all other work makes way for them." }
            }
        }
    }
}

/// `4 s`, or `1 min (2.0 ms each)`
fn time(seconds: u64, turns: u64) -> String {
    let sum = look::span(Duration::from_secs(seconds));
    if seconds < MEAN_SECONDS_MIN {
        return sum;
    }
    let mean = look::micros(seconds as f64 * 1e6 / turns as f64);
    format!("{sum} ({mean} each)")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_a_kind_of_disk_work_has_a_mean_only_if_whole_seconds_allow_one() {
        assert_eq!(time(0, 5), "0 s");
        assert_eq!(time(4, 5), "4 s");
        assert_eq!(time(60, 30_000), "1 min (2.0 ms each)");
    }
}
