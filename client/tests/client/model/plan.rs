//! What a seed chooses: the settings of a run, and its steps.
//!
//! A producer, a reader or a member runs in a task of its own, and has the number of the step that starts it.

use std::fmt;

use highwater_protocol::random::Random;

use super::cluster::Change;
use super::members::Membership;
use super::producers::Production;
use super::readers::Reading;

const ACTIONS: usize = 50;
const MEMBERS_MAX: usize = 4;
const READERS_MAX: usize = 3;
const PARTITIONS_MAX: u32 = 6;

/// Which of a run's two clients a handle uses. Each is shared by many handles.
#[derive(Debug, Clone, Copy)]
pub enum Through {
    /// Its requests time out soon.
    Hasty,
    /// In a calm run, its requests outlast the stalls of a busy machine.
    Steady,
}

impl Through {
    pub fn random(random: &mut Random) -> Self {
        *random.one_of(&[Self::Hasty, Self::Steady])
    }
}

#[derive(Debug)]
pub enum Step {
    Produce(Production),
    Read(Reading),
    Join(Membership),
    /// The member of this step stops in order.
    Stop(usize),
    /// The task of this step's member is dropped, wherever it is.
    Abort(usize),
    Change(Change),
    PauseMillis(u64),
}

#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// Leaders still change and refuse records, but nothing disturbs connections or the coordinator.
    pub is_calm: bool,
    pub partitions: u32,
    pub has_own_thread: bool,
    /// The brokers refuse larger batches.
    pub batch_bytes_max: usize,
}

#[derive(Debug)]
pub struct Plan {
    pub settings: Settings,
    pub steps: Vec<Step>,
    /// Runs when the cluster is sound again.
    pub last: Production,
}

impl Plan {
    pub fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let settings = Settings {
            is_calm: seed.is_multiple_of(2),
            partitions: *random.one_of(&[1, 2, 4]),
            has_own_thread: !random.one_in(4),
            batch_bytes_max: *random.one_of(&[1500, 1 << 20]),
        };
        let mut planner = Planner {
            random,
            is_calm: settings.is_calm,
            partitions: settings.partitions,
            members: Vec::new(),
            readers: 0,
            steps: Vec::new(),
        };
        planner.produce();
        planner.read();
        planner.join();
        for _ in 0..ACTIONS {
            planner.act();
            planner.pause();
        }
        Self {
            settings,
            last: Production::last(&mut planner.random, planner.partitions),
            steps: planner.steps,
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:?}", self.settings)?;
        for (number, step) in self.steps.iter().enumerate() {
            writeln!(f, "{number:3} {step:?}")?;
        }
        writeln!(f, "{:3} {:?}", self.steps.len(), self.last)
    }
}

/// The state after the steps so far.
struct Planner {
    random: Random,
    is_calm: bool,
    partitions: u32,
    members: Vec<usize>,
    readers: usize,
    steps: Vec<Step>,
}

impl Planner {
    fn act(&mut self) {
        match self.random.below(24) {
            0..=4 => self.produce(),
            5 if self.readers < READERS_MAX => self.read(),
            6..=10 if self.members.len() < MEMBERS_MAX => self.join(),
            6..=13 => self.leave(),
            14 if self.partitions < PARTITIONS_MAX => {
                self.partitions += 1;
                self.steps.push(Step::Change(Change::AddPartition));
            }
            15..=16 => self.steps.push(Step::Change(Change::Heal)),
            _ => {
                let change = Change::random(&mut self.random, self.is_calm, self.partitions);
                self.steps.push(Step::Change(change));
            }
        }
    }

    fn produce(&mut self) {
        let production = Production::random(&mut self.random, self.partitions);
        self.steps.push(Step::Produce(production));
    }

    fn read(&mut self) {
        self.readers += 1;
        let reading = Reading::random(&mut self.random);
        self.steps.push(Step::Read(reading));
    }

    fn join(&mut self) {
        self.members.push(self.steps.len());
        let membership = Membership::random(&mut self.random, self.is_calm);
        self.steps.push(Step::Join(membership));
    }

    fn leave(&mut self) {
        if self.members.is_empty() {
            return;
        }
        let place = self.random.below(self.members.len());
        let member = self.members.remove(place);
        self.steps.push(if self.random.one_in(3) {
            Step::Abort(member)
        } else {
            Step::Stop(member)
        });
    }

    fn pause(&mut self) {
        if !self.is_calm && self.random.one_in(150) {
            // A fault that is under way now outlasts sessions and requests.
            self.steps.push(Step::PauseMillis(1300));
        } else if !self.random.one_in(4) {
            let millis = *self.random.one_of(&[1, 5, 10, 30]);
            self.steps.push(Step::PauseMillis(millis));
        }
    }
}
