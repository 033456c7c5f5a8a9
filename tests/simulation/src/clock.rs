//! The clock of each machine, which starts at any time and runs a little too fast or too slow.

use highwater_storage::io::sim_disk::Dice;

/// See the module.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    begin: u64,
    /// Rate in thousandths of the true rate.
    rate: u64,
}

impl Clock {
    /// `drift`: the largest deviation of the rate, in thousandths.
    pub(crate) fn drawn(dice: &mut Dice, drift: u64) -> Self {
        Self {
            begin: 1000 + dice.below(100_000),
            rate: 1000 - drift + dice.below(2 * drift + 1),
        }
    }

    /// The time that the clock shows at a true time, in ms.
    pub(crate) fn millis(&self, now: u64) -> u64 {
        self.begin + now * self.rate / 1000
    }
}
