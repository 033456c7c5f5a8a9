//! Responses that make an intact object look lost. They have their own dice, so they leave other plans as they are.

use highwater_storage::io::sim_disk::Dice;

use super::{Request, Store, StoreResponse};

/// One in this many requests begins a spell of misleading responses.
const SPELL_EVERY: u64 = 60;
/// Long enough to outlast the repetitions of a read.
const SPELL_REQUESTS_MAX: u64 = 8;

/// What is wrong during a spell.
#[derive(Debug, Clone, Copy)]
enum Fault {
    /// A gateway's 404, a 403 for an archived object, throttling: the store's client makes the same error of all.
    Refuses,
    /// The same after the request has taken effect.
    FailsAfterwards,
    /// The provider's own code for a missing object.
    Denies,
    CutsOff,
    OmitsFromListings,
}

const FAULTS: [Fault; 5] = [
    Fault::Refuses,
    Fault::FailsAfterwards,
    Fault::Denies,
    Fault::CutsOff,
    Fault::OmitsFromListings,
];

/// See the module.
#[derive(Debug)]
pub(super) struct Spells {
    dice: Dice,
    fault: Fault,
    requests_left: u64,
}

impl Spells {
    fn new(seed: u64) -> Self {
        Self {
            dice: Dice::new(seed),
            fault: Fault::Refuses,
            requests_left: 0,
        }
    }

    fn draw(&mut self) -> Option<Fault> {
        if self.requests_left == 0 && self.dice.one_in(SPELL_EVERY) {
            self.fault = FAULTS[self.dice.below(FAULTS.len() as u64) as usize];
            self.requests_left = 1 + self.dice.below(SPELL_REQUESTS_MAX);
        }
        self.requests_left = self.requests_left.checked_sub(1)?;
        Some(self.fault)
    }
}

/// Nobody can tell an object that both reads and listings deny from a lost one. So each object gets only one of these faults.
fn may_be_omitted(name: &str) -> bool {
    name.bytes().map(u64::from).sum::<u64>().is_multiple_of(3)
}

impl Store {
    /// Like [`Self::apply`], with spells that follow from `seed`.
    pub(super) fn apply_misleadingly(
        &mut self,
        seed: u64,
        request: Request,
        now: u64,
        listed_from: u64,
    ) -> StoreResponse {
        let fault = self.spells.get_or_insert_with(|| Spells::new(seed)).draw();
        if matches!(fault, Some(Fault::Refuses)) {
            return StoreResponse::Refused;
        }
        let is_always_listed = match &request {
            Request::Get(name, _) => {
                !may_be_omitted(name)
                    && self.objects.get(name).is_some_and(|(_, from)| *from <= now)
            }
            _ => false,
        };
        // A repeated PUT does not take an object out of the listings again.
        let listed_from = match &request {
            Request::Put(name, _) => self
                .objects
                .get(name)
                .map_or(listed_from, |(_, from)| *from),
            _ => listed_from,
        };
        match (fault, self.apply(request, now, listed_from)) {
            (Some(Fault::FailsAfterwards), _) => StoreResponse::Refused,
            (Some(Fault::Denies), _) if is_always_listed => StoreResponse::NotFound,
            (Some(Fault::CutsOff), StoreResponse::Bytes(bytes)) if is_always_listed => {
                StoreResponse::Bytes(bytes.slice(..bytes.len() / 2))
            }
            (Some(Fault::OmitsFromListings), StoreResponse::Names(mut names)) => {
                names.retain(|(name, _)| !may_be_omitted(name));
                StoreResponse::Names(names)
            }
            (_, response) => response,
        }
    }
}
