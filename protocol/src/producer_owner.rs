//! The owner of a producer id, which the id itself names.
//!
//! ```text
//! a user's               2^62 + a tag of 22 bits * 2^40 + the low 40 bits of the serial number
//! a transactional id's   2^52 + the serial number
//! without an owner       the serial number
//! ```
//!
//! The controller allocates the serial numbers. The tag is a hash of the user's name and the serial number. So every broker can
//! check a batch without any state, also after a change of leaders, and no user can claim an id that another one will get.
//! Operators see only the ids of transactions; those stay below 2^53, which every JSON reader keeps exact.
//!
//! Producers keep their ids across upgrades of brokers: the layout and the hash must not change.

use crate::ids::ProducerId;
use crate::random::mix;

const OF_USER: u64 = 1 << 62;
const OF_TRANSACTIONAL_ID: u64 = 1 << 52;

/// A recovered quorum skips 2^40 serial numbers and a random part of as many again, so these bits repeat only by chance.
const SERIAL_BITS: u32 = 40;
const SERIAL_MASK: u64 = (1 << SERIAL_BITS) - 1;
const TAG_MASK: u64 = (1 << 22) - 1;

/// The writer for which a producer id is reserved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProducerOwner<'a> {
    /// The idempotent producers of the user with this name.
    User(&'a str),
    /// A transactional id. Its coordinator knows which one.
    TransactionalId,
}

/// The serial number comes first, so two names collide for single ids only.
fn tag(name: &str, serial: u64) -> u64 {
    let words = name.as_bytes().chunks(8).map(|bytes| {
        let bytes = bytes.iter();
        bytes.fold(0, |word, byte| (word << 8) | u64::from(*byte))
    });
    words.fold(mix(serial), |state, word| mix(state ^ word)) & TAG_MASK
}

impl ProducerId {
    /// Reserves a newly allocated serial number.
    #[must_use]
    pub fn owned_by(self, owner: ProducerOwner<'_>) -> Self {
        Self::new(match owner {
            ProducerOwner::User(name) => {
                let serial = self.get() & SERIAL_MASK;
                OF_USER | (tag(name, serial) << SERIAL_BITS) | serial
            }
            ProducerOwner::TransactionalId => OF_TRANSACTIONAL_ID | self.get(),
        })
    }

    /// Whether the id is reserved for an owner.
    #[must_use]
    pub const fn has_owner(self) -> bool {
        self.get() & (OF_USER | OF_TRANSACTIONAL_ID) != 0
    }

    /// Whether the id is reserved for this owner. That holds by chance for one in four million ids of other users.
    #[must_use]
    pub fn belongs_to(self, owner: ProducerOwner<'_>) -> bool {
        self.serial().owned_by(owner) == self
    }

    /// The id without its owner. It is at most the serial number that the controller has allocated.
    #[must_use]
    pub const fn serial(self) -> Self {
        Self::new(match self.get() & OF_USER {
            0 => self.get() & !OF_TRANSACTIONAL_ID,
            _ => self.get() & SERIAL_MASK,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::ProducerOwner::{TransactionalId, User};
    use super::*;

    #[test]
    fn a_producer_id_issued_to_one_user_is_not_valid_for_another_user() {
        let long = User("spiffe://example.com/alice");
        let owners = [User("alice"), User("alicf"), long, TransactionalId];
        let serials = (0..1000).chain([SERIAL_MASK, (3 << SERIAL_BITS) + 12_345]);
        for serial in serials.map(ProducerId::new) {
            for owner in owners {
                let id = serial.owned_by(owner);
                assert!(i64::try_from(id.get()).is_ok() && id.has_owner());
                assert!(id.serial() <= serial);
                assert!(!serial.has_owner() && !serial.belongs_to(owner));
                let belongs = owners.map(|other| id.belongs_to(other));
                assert_eq!(belongs, owners.map(|other| other == owner));
            }
        }
    }

    #[test]
    fn the_bits_of_a_producer_id_that_identify_its_user_or_mark_it_transactional_are_stable() {
        let id = |owner| ProducerId::new(7).owned_by(owner).get();
        assert_eq!(id(TransactionalId), 0x0010_0000_0000_0007);
        assert_eq!(id(User("alice")), 0x7213_5200_0000_0007);
    }
}
