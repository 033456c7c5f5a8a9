//! The defaults that follow the cores of the machine.
//!
//! Their `auto` becomes a number when it is read. So a configuration always holds the value in force, and whatever a file or a
//! program puts there is used as it is.

use std::num::NonZero;
use std::sync::LazyLock;

/// The word for a default that follows the cores.
pub(crate) const AUTO: &str = "auto";

/// Background work gets one more share for so many cores. The other cores are for clients.
const CORES_PER_SHARE: usize = 4;

/// Beyond this, disks and networks do not grow with the cores.
const SCALE_MAX: usize = 16;

/// The factor for the threads and rates of background work, from 1 to 16: one for every four cores that this process may use,
/// rounded up. It is read once, so the defaults of a process never change.
#[must_use]
pub fn machine_scale() -> usize {
    static SCALE: LazyLock<usize> =
        LazyLock::new(|| scale_of(std::thread::available_parallelism().map_or(1, NonZero::get)));
    *SCALE
}

fn scale_of(cores: usize) -> usize {
    cores.div_ceil(CORES_PER_SHARE).clamp(1, SCALE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BrokerConfig, LoadOptions, SETTINGS, find, load_extended};

    /// Each setting with its default on two cores and on 32.
    const DEFAULTS: [(&str, &str, &str); 5] = [
        ("storage.flush.threads", "2", "16"),
        ("storage.scrub.rate", "32MiB", "256MiB"),
        ("compaction.rate", "64MiB", "512MiB"),
        ("tier.upload.rate", "128MiB", "1GiB"),
        ("replication.catchup.rate", "128MiB", "1GiB"),
    ];

    #[test]
    fn the_scale_grows_by_one_for_every_four_cores_up_to_sixteen() {
        let cores = [0, 1, 2, 4, 5, 8, 32, 64, usize::MAX];
        assert_eq!(cores.map(scale_of), [1, 1, 1, 1, 2, 2, 8, 16, 16]);
    }

    #[test]
    fn defaults_follow_the_cores_and_stay_within_their_ranges() {
        let scaled = SETTINGS.iter().filter(|setting| setting.follows_cores());
        assert_eq!(scaled.count(), DEFAULTS.len());
        for (key, small, large) in DEFAULTS {
            let setting = find(key).unwrap();
            let with_cores = |cores| setting.scaled_default(scale_of(cores)).unwrap();
            assert_eq!(setting.default, AUTO);
            assert_eq!(setting.render(&with_cores(2)), small);
            assert_eq!(setting.render(&with_cores(32)), large);
            setting.check_range(&with_cores(usize::MAX)).unwrap();
        }
    }

    #[test]
    fn an_explicit_value_is_kept_and_auto_restores_the_default() {
        for (key, small, large) in DEFAULTS {
            let value_after = |values: &[&str]| {
                let options = LoadOptions {
                    sets: values
                        .iter()
                        .map(|value| format!("{key}={value}"))
                        .collect(),
                    ..LoadOptions::default()
                };
                load_extended(&options).unwrap().config.value(key).unwrap()
            };
            assert_eq!(value_after(&[small]), small);
            assert_eq!(value_after(&[large]), large);
            let default = BrokerConfig::default().value(key).unwrap();
            assert_ne!(default, AUTO, "the value in force is shown");
            assert_eq!(value_after(&[large, "Auto"]), default);
        }
    }
}
