//! The defaults that follow the cores of the machine.
//!
//! Their `auto` becomes a number when it is read. So a configuration always holds the value in force, and whatever a file or a
//! program puts there is used as it is.

use std::num::NonZero;
use std::sync::LazyLock;

/// The word for a default that follows the cores, or leaves a rate to the disk.
pub(crate) const AUTO: &str = "auto";

/// Background work gets one more share for so many cores. The other cores are for clients.
const CORES_PER_SHARE: usize = 4;

/// Beyond this, disks and networks do not grow with the cores.
const SCALE_MAX: usize = 16;

/// The factor for the threads of background work, from 1 to 16: one for every four cores that this process may use,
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
    use crate::{BrokerConfig, LoadOptions, SETTINGS, find, load};

    /// Each setting with its default on two cores and on 32.
    const DEFAULTS: [(&str, &str, &str); 5] = [
        ("storage.flush.threads", "2", "16"),
        ("storage.scrub.rate", "1TiB", "1TiB"),
        ("compaction.rate", "1TiB", "1TiB"),
        ("tier.upload.rate", "unlimited", "unlimited"),
        ("replication.catchup.rate", "unlimited", "unlimited"),
    ];

    #[test]
    fn the_scale_grows_by_one_for_every_four_cores_up_to_sixteen() {
        let cores = [0, 1, 2, 4, 5, 8, 32, 64, usize::MAX];
        assert_eq!(cores.map(scale_of), [1, 1, 1, 1, 2, 2, 8, 16, 16]);
    }

    #[test]
    fn threads_follow_the_cores_and_rates_have_no_fixed_limit() {
        let automatic = SETTINGS.iter().filter_map(|setting| setting.auto_value(1));
        assert_eq!(automatic.count(), DEFAULTS.len());
        for (key, small, large) in DEFAULTS {
            let setting = find(key).unwrap();
            let with_cores = |cores| setting.auto_value(scale_of(cores)).unwrap();
            assert_eq!(setting.default, AUTO);
            assert_eq!(setting.follows_cores(), small != large);
            assert_eq!(setting.render(&with_cores(2)), small);
            assert_eq!(setting.render(&with_cores(32)), large);
            setting.check_range(&with_cores(usize::MAX)).unwrap();
        }
    }

    #[test]
    fn an_explicit_value_is_kept_and_auto_restores_the_default() {
        for (key, small, large) in DEFAULTS {
            let explicit = if small == large { "64MiB" } else { large };
            let value_after = |values: &[&str]| {
                let options = LoadOptions {
                    sets: values
                        .iter()
                        .map(|value| format!("{key}={value}"))
                        .collect(),
                    ..LoadOptions::default()
                };
                load(&options).unwrap().config.value(key).unwrap()
            };
            assert_eq!(value_after(&[small]), small);
            assert_eq!(value_after(&[explicit]), explicit);
            let default = BrokerConfig::default().value(key).unwrap();
            assert_ne!(default, AUTO, "the value in force is shown");
            assert_eq!(value_after(&[explicit, "Auto"]), default);
        }
    }
}
