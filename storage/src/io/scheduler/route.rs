//! Decides whether appends of a medium size go through the journal, or are synced in their segments by *rounds*. It is pure.
//!
//! The journal needs few operations and answers after one write, but each byte is written twice. A round writes each byte once,
//! but costs an operation for each log. Which is faster depends on the disk and on the load, so both are measured:
//!
//! - While the load is light, the journal takes all, for its latency.
//! - Under a heavy load, rounds are tried. They stay for as long as they store a tenth more bytes a second than the journal did.
//! - If the producers wait for their acknowledgements, about the same rate is enough: then the latency is the same too, and rounds leave
//!   half of the disk to other work. Producers with a pace of their own get the same rate either way, and only wait longer for rounds.
//! - That holds only for a distant disk. On a near one, a tie often means that the cores are the limit, and rounds need more of them.
//!   The replicas of a partition also hide such a loss from each other, because the slowest sets the rate for all.
//! - The loser gets another turn later, because disks and loads change.

use std::time::{Duration, Instant};

use super::pace::DISTANT;

/// A smaller commit waits for the latency of the disk, and not for its rate.
const LARGE_COMMIT_BYTES: u64 = 64 << 10;

/// The load is *heavy* in a period of this length if large commits were in flight for three quarters of it. For rounds, which pause
/// between them, one quarter is enough.
const PERIOD: Duration = Duration::from_millis(50);
/// The journal's first time under a heavy load is not measured. A volume lets a burst through before it holds to its rate, and the
/// write-back begins late.
const WARM_UP: Duration = Duration::from_millis(300);
/// The shortest time for which a route is measured before it is judged.
const TRIAL: Duration = Duration::from_millis(200);
/// A rate is that of about this much of the recent time.
const MEMORY: Duration = Duration::from_secs(1);

/// For how long the winner is used before the loser is measured again. It grows fourfold with each further win.
const TERM_MIN: Duration = Duration::from_secs(4);
const TERM_MAX: Duration = Duration::from_secs(32);

/// What the disk has written in some time.
#[derive(Debug, Clone, Copy, Default)]
struct Written {
    time: Duration,
    segment_bytes: u64,
    /// Only of one period. Sums leave it out.
    journal_bytes: u64,
    /// The bytes that could be stored in the long run. Those that are written twice count half each time.
    stored_bytes: u64,
    /// Of the segments' bytes, those that arrived during a round. Their producers did not wait for it.
    late_bytes: u64,
}

impl Written {
    fn add(&mut self, more: Self) {
        if self.time > MEMORY {
            self.time /= 2;
            self.segment_bytes /= 2;
            self.stored_bytes /= 2;
            self.late_bytes /= 2;
        }
        self.time += more.time;
        self.segment_bytes += more.segment_bytes;
        self.stored_bytes += more.stored_bytes;
        self.late_bytes += more.late_bytes;
    }

    fn rate(self) -> u128 {
        u128::from(self.stored_bytes) * 1_000_000 / self.time.as_micros().max(1)
    }
}

/// What a heavy load gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Journal,
    Rounds,
}

/// See the module.
#[derive(Debug, Clone)]
pub(super) struct Route {
    period_began: Instant,
    period: Written,
    /// How far the journal is ahead of the segments. Their write-back comes in bursts, which must not pass for the journal's rate.
    ahead_bytes: u64,
    /// The time that the large commits of this period took.
    busy: Duration,
    /// The time since large commits last kept the disk busy.
    calm_for: Duration,
    /// For how long this way has had a heavy load; zero while the load is light.
    heavy_for: Duration,
    way: Way,
    /// The rest of its term. That of rounds passes only under a heavy load, and ends early if they lose.
    left: Duration,
    by_journal: Written,
    by_rounds: Written,
    /// The last winner, and the length of its term.
    term: (Way, Duration),
    is_distant: bool,
}

impl Route {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            period_began: now,
            period: Written::default(),
            ahead_bytes: 0,
            busy: Duration::ZERO,
            calm_for: Duration::ZERO,
            heavy_for: Duration::ZERO,
            way: Way::Journal,
            left: Duration::ZERO,
            by_journal: Written::default(),
            by_rounds: Written::default(),
            term: (Way::Journal, Duration::ZERO),
            is_distant: false,
        }
    }

    /// The quickest recent commit has taken this long.
    pub(super) fn on_least_latency(&mut self, least: Duration) {
        self.is_distant = least >= DISTANT;
    }

    pub(super) fn uses_rounds(&self) -> bool {
        self.way == Way::Rounds && !self.heavy_for.is_zero()
    }

    /// Bytes of a segment were written, for whatever reason.
    pub(super) const fn on_segment_written(&mut self, bytes: u64) {
        self.period.segment_bytes += bytes;
    }

    /// A block of the journal was committed.
    pub(super) fn on_block(&mut self, bytes: u64, took: Duration, now: Instant) {
        self.period.journal_bytes += bytes;
        self.on_commit(bytes, took, now);
    }

    /// A round has ended. Its syncs report their bytes themselves.
    pub(super) fn on_round(&mut self, bytes: u64, late_bytes: u64, took: Duration, now: Instant) {
        self.period.late_bytes += late_bytes;
        self.on_commit(bytes, took, now);
    }

    fn on_commit(&mut self, bytes: u64, took: Duration, now: Instant) {
        if bytes >= LARGE_COMMIT_BYTES {
            self.busy += took;
        }
        let time = now.saturating_duration_since(self.period_began);
        if time < PERIOD {
            return;
        }
        self.period_began = now;
        let period = self.end_period(time);
        let is_heavy = self.is_heavy(period);
        if is_heavy || self.way == Way::Journal {
            self.left = self.left.saturating_sub(time);
        }
        if !is_heavy {
            return self.on_light_period(now);
        }
        if self.way == Way::Rounds {
            self.judge_rounds(period);
        } else if self.heavy_for >= WARM_UP {
            self.measure_journal(period);
        }
        self.heavy_for += time;
    }

    fn end_period(&mut self, time: Duration) -> Written {
        // Rounds write the backlog as fast as anything else. Small blocks are mostly padding, which no segment gets.
        if self.way == Way::Rounds || self.calm_for >= MEMORY {
            self.ahead_bytes = 0;
        }
        let period = std::mem::take(&mut self.period);
        let owed_bytes = self.ahead_bytes + period.journal_bytes;
        let rewritten_bytes = owed_bytes.min(period.segment_bytes);
        self.ahead_bytes = owed_bytes - rewritten_bytes;
        Written {
            time,
            stored_bytes: period.journal_bytes / 2 + period.segment_bytes - rewritten_bytes / 2,
            ..period
        }
    }

    /// Whether the load was heavy in the period that has just ended.
    fn is_heavy(&mut self, period: Written) -> bool {
        let quarters = if self.way == Way::Rounds { 1 } else { 3 };
        if 4 * std::mem::take(&mut self.busy) >= quarters * period.time {
            self.calm_for = Duration::ZERO;
            return true;
        }
        self.calm_for += period.time;
        // No commit ends while a full journal waits for its logs, or while a long round is in flight. The disk writes all the same.
        let keeps_rate = 2 * period.rate() > self.by_journal.rate();
        // One slow commit must not make a trickle pass for a heavy load.
        let was_heavy_for = (self.heavy_for + period.time).saturating_sub(self.calm_for);
        keeps_rate && self.calm_for < MEMORY.min(was_heavy_for)
    }

    /// The next heavy load may be another one.
    fn on_light_period(&mut self, now: Instant) {
        self.heavy_for = Duration::ZERO;
        if self.calm_for >= TERM_MAX {
            *self = Self::new(now);
        } else if self.way == Way::Journal {
            self.by_journal = Written::default();
        }
    }

    fn measure_journal(&mut self, period: Written) {
        self.by_journal.add(period);
        if self.by_journal.time >= TRIAL && self.left.is_zero() {
            (self.way, self.left) = (Way::Rounds, self.next_term(Way::Rounds));
            self.by_rounds = Written::default();
        }
    }

    fn judge_rounds(&mut self, period: Written) {
        // It takes some rounds until they have written what only the journal had.
        let is_switching = self.left + MEMORY > self.next_term(Way::Rounds)
            && period.journal_bytes > period.segment_bytes / 8;
        // The start of a heavy load has gone through the journal too, and follows a pause.
        if !is_switching && self.heavy_for >= 2 * PERIOD {
            self.by_rounds.add(period);
        }
        let is_in_step = self.by_rounds.late_bytes <= self.by_rounds.segment_bytes / 5;
        let wins_tie = is_in_step && self.is_distant;
        let reaches = |percent| 100 * self.by_rounds.rate() >= percent * self.by_journal.rate();
        if self.by_rounds.time >= TRIAL && !reaches(if wins_tie { 95 } else { 110 }) {
            // A narrow loss may be noise, and another trial costs little.
            self.left = match wins_tie && reaches(80) {
                true => TERM_MIN,
                false => self.next_term(Way::Journal),
            };
            self.term = (Way::Journal, self.left);
        } else if self.left.is_zero() {
            self.term = (Way::Rounds, self.next_term(Way::Rounds));
        } else {
            return;
        }
        (self.way, self.heavy_for) = (Way::Journal, Duration::ZERO);
        self.by_journal = Written::default();
    }

    fn next_term(&self, winner: Way) -> Duration {
        match self.term {
            (last, term) if last == winner => (4 * term).clamp(TERM_MIN, TERM_MAX),
            _ => TERM_MIN,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Operations a second, MiB a second, and the latency in µs.
    type Volume = (u64, u64, u64);
    const CLOUD: Volume = (3000, 125, 1000);
    /// The same, but ten times as fast.
    const NEAR: Volume = (30_000, 1250, 100);
    const FEW_OPERATIONS: Volume = (3000, 1000, 1000);
    const SPINNING: Volume = (150, 200, 5000);

    /// Producers that send so many KiB to each of so many logs, and pause when that is acknowledged.
    type Load = (u64, u64, Duration);

    struct Run {
        route: Route,
        now: Instant,
        /// Half of the bytes of each round arrive during it.
        has_own_pace: bool,
    }

    impl Run {
        fn new() -> Self {
            let now = Instant::now();
            let route = Route::new(now);
            Self {
                route,
                now,
                has_own_pace: false,
            }
        }

        /// Returns the percentage of the time in which rounds were used.
        fn percent_in_rounds(&mut self, volume: Volume, load: Load, seconds: u32) -> u128 {
            let ((operations_a_second, mib_a_second, latency), (kib, logs, pause)) = (volume, load);
            let time = |operations: u64, bytes: u64, in_a_row: u64| {
                let for_bytes = bytes * 1_000_000 / (mib_a_second << 20);
                let for_operations = operations * 1_000_000 / operations_a_second;
                Duration::from_micros(for_bytes.max(for_operations) + in_a_row * latency)
            };
            let (began, mut in_rounds, bytes) = (self.now, Duration::ZERO, (kib << 10) * logs);
            while self.now < began + seconds * SECOND {
                self.route.on_least_latency(Duration::from_micros(latency));
                self.route.on_segment_written(bytes);
                if self.route.uses_rounds() {
                    let took = time(logs + 2, bytes, 3);
                    self.now += took;
                    in_rounds += took + pause;
                    let late_bytes = u64::from(self.has_own_pace) * bytes / 2;
                    self.route.on_round(bytes, late_bytes, took, self.now);
                } else {
                    let took = time((2 * bytes).div_ceil(256 << 10), 2 * bytes, 1);
                    self.now += took;
                    self.route.on_block(bytes, took, self.now);
                }
                self.now += pause;
            }
            100 * in_rounds.as_micros() / (self.now - began).as_micros()
        }
    }

    #[test]
    fn a_heavy_load_takes_the_route_that_spares_what_the_disk_is_short_of() {
        for (volume, kib, logs, has_rounds) in [
            (CLOUD, 80, 6, true),
            (CLOUD, 48, 100, true),
            // Rounds are 3% slower here, and write half as much.
            (CLOUD, 48, 6, true),
            (NEAR, 48, 6, false),
            (NEAR, 48, 100, true),
            (CLOUD, 16, 1000, false),
            (FEW_OPERATIONS, 48, 100, false),
            (SPINNING, 48, 100, false),
        ] {
            let load = (kib, logs, Duration::ZERO);
            let percent = Run::new().percent_in_rounds(volume, load, 300);
            let expected = if has_rounds { 90..101 } else { 0..6 };
            assert!(
                expected.contains(&percent),
                "{volume:?}, {load:?}: {percent}"
            );
        }
    }

    #[test]
    fn a_loss_of_rounds_does_not_bind_a_load_that_comes_after_its_term() {
        for (seconds, term) in [(2, TERM_MIN), (60, TERM_MAX)] {
            let mut run = Run::new();
            run.percent_in_rounds(CLOUD, (16, 1000, Duration::ZERO), seconds);
            assert_eq!(run.route.term, (Way::Journal, term));
            run.now += term;
            assert!(run.percent_in_rounds(CLOUD, (48, 100, Duration::ZERO), 4) > 75);
        }
    }

    #[test]
    fn a_narrow_loss_of_rounds_binds_only_for_the_shortest_term() {
        let mut run = Run::new();
        let percent = run.percent_in_rounds(CLOUD, (40, 6, Duration::ZERO), 60);
        assert!(percent < 10, "{percent}");
        assert_eq!(run.route.term, (Way::Journal, TERM_MIN));
    }

    #[test]
    fn a_burst_of_the_write_back_does_not_pass_for_the_rate_of_the_journal() {
        let (mut run, bytes) = (Run::new(), 6 << 20);
        while run.route.way == Way::Journal {
            run.now += PERIOD;
            // The journal runs ahead in the warm-up, and then it is full.
            let to_journal = match run.route.heavy_for < WARM_UP {
                true => bytes,
                false => LARGE_COMMIT_BYTES,
            };
            run.route.on_segment_written(bytes - to_journal);
            run.route.on_block(to_journal, PERIOD, run.now);
        }
        assert_eq!(run.route.by_journal.rate(), 60 << 20);
    }

    #[test]
    fn a_load_stays_heavy_while_a_full_journal_waits_for_its_logs_but_not_for_ever() {
        let mut run = Run::new();
        run.percent_in_rounds(CLOUD, (16, 1000, Duration::ZERO), 2);
        for tenth in 1..=10 {
            run.now += SECOND / 10;
            run.route.on_segment_written(12 << 20);
            run.route.on_block(4096, SECOND / 1000, run.now);
            assert_eq!(run.route.heavy_for.is_zero(), tenth == 10, "{tenth}");
        }
    }

    #[test]
    fn rounds_are_not_judged_by_the_pauses_between_bursts() {
        let (mut run, heavy) = (Run::new(), (48, 100, Duration::ZERO));
        run.percent_in_rounds(CLOUD, heavy, 10);
        for _ in 0..10 {
            run.now += SECOND / 8;
            assert!(run.percent_in_rounds(CLOUD, heavy, 1) > 80);
        }
    }

    #[test]
    fn producers_with_a_pace_of_their_own_get_rounds_only_if_those_store_more() {
        for (logs, expected) in [(6, 0..6), (100, 90..101)] {
            let mut run = Run::new();
            run.has_own_pace = true;
            let percent = run.percent_in_rounds(CLOUD, (48, logs, Duration::ZERO), 300);
            assert!(expected.contains(&percent), "{logs}: {percent}");
        }
    }

    #[test]
    fn a_slow_commit_now_and_then_does_not_make_a_load_heavy() {
        let mut run = Run::new();
        for _ in 0..20 {
            run.now += PERIOD;
            run.route.on_block(LARGE_COMMIT_BYTES, PERIOD, run.now);
            assert_eq!(run.percent_in_rounds(CLOUD, (16, 1, Duration::ZERO), 1), 0);
        }
    }

    #[test]
    fn a_win_of_rounds_does_not_bind_a_load_that_comes_much_later() {
        let mut run = Run::new();
        run.percent_in_rounds(CLOUD, (48, 100, Duration::ZERO), 10);
        run.now += TERM_MAX;
        let moderate = (16, 32, Duration::from_millis(15));
        assert_eq!(run.percent_in_rounds(CLOUD, moderate, 10), 0);
    }

    #[test]
    fn a_light_load_never_leaves_the_journal() {
        for load in [(16, 1, Duration::ZERO), (16, 64, SECOND / 10)] {
            assert_eq!(Run::new().percent_in_rounds(CLOUD, load, 60), 0, "{load:?}");
        }
    }

    #[test]
    fn the_route_follows_a_change_of_the_load_or_of_the_disk() {
        let (heavy, light) = ((48, 100, Duration::ZERO), (16, 1, Duration::ZERO));
        let mut run = Run::new();
        assert!(run.percent_in_rounds(CLOUD, heavy, 3) > 80);
        assert!(run.percent_in_rounds(CLOUD, light, 5) < 3);
        assert!(run.percent_in_rounds(CLOUD, heavy, 10) > 80);
        run.percent_in_rounds(SPINNING, heavy, 30);
        assert!(run.percent_in_rounds(SPINNING, heavy, 120) < 6);
        run.percent_in_rounds(CLOUD, heavy, 40);
        assert!(run.percent_in_rounds(CLOUD, heavy, 120) > 90);
    }
}
