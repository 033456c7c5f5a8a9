//! Reproducible randomness.

use highwater_protocol::random::Random;

/// A pseudo-random number generator whose output depends only on the seed.
#[derive(Debug, Clone)]
pub struct Dice(Random);

impl Dice {
    /// Begins with a seed.
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        Self(Random::new(seed ^ 0x9E37_79B9_7F4A_7C15))
    }

    /// The next number below `bound`, which is not 0.
    pub const fn below(&mut self, bound: u64) -> u64 {
        self.0.bits() % bound
    }

    /// True with probability 1/`n`.
    pub const fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }
}
