//! The waits that `cluster grow` and `node replace` share. They keep no state, so a command that is run again continues.

use std::time::{Duration, Instant};

use highwater_client::{BalanceStatus, BrokerDescription, Election};
use highwater_config::units::format_duration;
use highwater_diagnosis::TopicSkew;
use highwater_protocol::ids::NodeId;
use tokio::time::sleep;

use super::health;
use crate::connect::Session;
use crate::exit::{Exit, Failure};
use crate::{balance, node, output};

/// Interval at which the cluster is checked.
const PERIOD: Duration = Duration::from_millis(250);

/// Interval at which the reason for a wait is printed.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

/// New brokers get their votes within this time, unless `cluster.voters` is below three.
const VOTES_WITHIN: Duration = Duration::from_secs(10);

/// A plan can end early, for example with its controller, so another one may be needed.
const PLANS_MAX: u32 = 5;

/// A wait that fails after `--timeout` without progress.
pub(crate) struct Wait<'a> {
    session: &'a Session,
    /// Where to look if it fails.
    advice: &'static str,
    progressed: Instant,
    printed: Option<Instant>,
}

impl<'a> Wait<'a> {
    pub(crate) fn new(session: &'a Session, advice: &'static str) -> Self {
        Self {
            session,
            advice,
            progressed: Instant::now(),
            printed: None,
        }
    }

    pub(crate) async fn pause(&mut self, reason: &str) -> Result<(), Failure> {
        if self.progressed.elapsed() >= self.session.timeout {
            let timeout = format_duration(self.session.timeout);
            let message = format!("no progress for {timeout}: {reason}");
            let advice = self.advice;
            let hint =
                format!("{advice}; the same command continues, and --timeout makes it wait longer");
            return Err(Failure::new(Exit::Timeout, "timeout", message).hint(hint));
        }
        let is_due = |last: Instant| last.elapsed() >= PROGRESS_EVERY;
        if !self.session.json && self.printed.is_none_or(is_due) {
            self.printed = Some(Instant::now());
            output::note(format_args!("waiting: {reason}"));
        }
        sleep(PERIOD).await;
        Ok(())
    }
}

/// Waits until `missing` has no objection to the brokers that are online.
pub(crate) async fn until_online(
    session: &Session,
    missing: impl Fn(&[NodeId]) -> Option<String>,
) -> Result<(), Failure> {
    // `doctor` knows nothing of a broker that has not joined.
    let advice = "`highwater node list` shows the brokers, and the log of a missing one says why it has not joined";
    let mut wait = Wait::new(session, advice);
    loop {
        let reason = match session.admin().describe_cluster().await {
            // Such a response comes from the metadata of one broker, which may be old.
            Ok(cluster) if cluster.controller_id.is_none() => {
                Some("a controller has to be elected".to_owned())
            }
            Ok(cluster) => missing(&online(&cluster.brokers)),
            Err(error) if error.is_retriable() => Some(error.to_string()),
            Err(error) => return Err(error.into()),
        };
        match reason {
            Some(reason) => wait.pause(&reason).await?,
            None => return Ok(()),
        }
    }
}

/// Waits until the cluster is healthy, and gives every broker its share of replicas and leaderships.
pub(crate) async fn spread(session: &Session) -> Result<(), Failure> {
    let admin = session.admin();
    for round in 0..=PLANS_MAX {
        until_quiet(session).await?;
        let plan = admin.plan_balance().await?;
        match balance::expect_balanced(&plan).and_then(|()| balance::expect_all_planned(&plan)) {
            Ok(()) => break,
            Err(failure) if round == PLANS_MAX => return Err(failure),
            // A new controller may not have received all disk reports yet.
            Err(_) if plan.moves.is_empty() => sleep(PERIOD).await,
            Err(_) => {
                admin.run_balance().await?;
            }
        }
    }
    admin.elect_leaders(Election::Preferred, None).await?;
    let began = Instant::now();
    while lacks_voters(&admin.describe_cluster().await?.brokers) {
        if began.elapsed() >= VOTES_WITHIN {
            output::note("fewer than three brokers vote; see `highwater cluster quorum`");
            break;
        }
        sleep(PERIOD).await;
    }
    // A broker may have failed since the last look.
    until_quiet(session).await
}

/// Says what [`spread`] has achieved. An election skips preferred leaders that cannot lead yet, so the leaders are counted.
pub(crate) async fn conclusion(session: &Session) -> String {
    let admin = session.admin();
    match (admin.describe_cluster().await, admin.list_topics().await) {
        (Ok(cluster), Ok(topics)) => {
            let skew = TopicSkew::first(&topics, &online(&cluster.brokers));
            describe_leaders(&cluster.brokers, skew)
        }
        _ => "the cluster is healthy; `highwater node list` shows how the leaders are spread"
            .to_owned(),
    }
}

fn describe_leaders(brokers: &[BrokerDescription], skew: Option<TopicSkew>) -> String {
    let online = brokers.iter().filter(|one| node::state(one) == "online");
    let leaders: Vec<_> = online.map(|one| (one.leaders, one.node_id)).collect();
    let extremes = leaders.iter().max().zip(leaders.iter().min());
    let uneven = match (extremes, skew) {
        (Some((&(most, busiest), &(least, idlest))), _) if most - least > 1 => {
            format!("node {busiest} leads {most} partitions and node {idlest} leads {least}")
        }
        (_, Some(skew)) => {
            let (topic, (busy, most), (idle, least)) = (skew.topic, skew.busy, skew.idle);
            format!("node {busy} leads {most} partitions of {topic} and node {idle} leads {least}")
        }
        _ => return "the cluster is healthy and balanced".to_owned(),
    };
    format!(
        "the cluster is healthy, but {uneven}\n\
         preferred leaders take over within leader.balance.interval, or at once with `highwater partition elect`; \
         `highwater balance plan` shows whether moves would help"
    )
}

/// Waits until nothing moves and the cluster is healthy.
async fn until_quiet(session: &Session) -> Result<(), Failure> {
    let mut wait = Wait::new(session, "`highwater doctor` shows what is wrong");
    let mut work_before = None;
    loop {
        let reason = match session.admin().balance_status().await {
            Ok(status) => {
                let work = Some(work(&status));
                if std::mem::replace(&mut work_before, work) != work {
                    wait.progressed = Instant::now();
                }
                match unfinished(&status) {
                    Some(reason) => Some(reason),
                    None => health::complaint(session).await?,
                }
            }
            // The controller may change meanwhile.
            Err(error) if error.is_retriable() => Some(error.to_string()),
            Err(error) => return Err(error.into()),
        };
        match reason {
            Some(reason) => wait.pause(&reason).await?,
            None => return Ok(()),
        }
    }
}

fn online(brokers: &[BrokerDescription]) -> Vec<NodeId> {
    let online = brokers.iter().filter(|one| node::state(one) == "online");
    online.map(|one| one.node_id).collect()
}

fn lacks_voters(brokers: &[BrokerDescription]) -> bool {
    brokers.len() >= 3 && brokers.iter().filter(|one| one.voter).count() < 3
}

/// Moves under way, moves that wait, and bytes copied. Any change is progress.
fn work(status: &BalanceStatus) -> (usize, u32, u64) {
    let progress = status.moves.iter().filter_map(|one| one.progress.as_ref());
    let bytes = progress.fold(0, |sum: u64, one| sum.saturating_add(one.done_bytes));
    (status.moves.len(), status.waiting, bytes)
}

fn unfinished(status: &BalanceStatus) -> Option<String> {
    let left = status.moves.len() as u64 + u64::from(status.waiting);
    let moves = || format!("{} left", output::count(left, "move"));
    status.paused.clone().or_else(|| (left > 0).then(moves))
}

#[cfg(test)]
mod tests {
    use highwater_protocol::messages::BalanceResponse;

    use super::*;

    #[test]
    fn a_cluster_with_skewed_leaders_is_not_called_balanced() {
        let mut brokers = [1, 2, 3].map(node::sample);
        brokers[0].leaders = 5;
        assert!(describe_leaders(&brokers, None).ends_with("balanced"));
        let skew = TopicSkew {
            topic: "orders".to_owned(),
            busy: (NodeId::new(1), 3),
            idle: (NodeId::new(2), 0),
        };
        let text = describe_leaders(&brokers, Some(skew));
        assert!(text.contains("node 1 leads 3 partitions of orders and node 2 leads 0"));
        assert!(!text.contains("balanced"));
        brokers[2].leaders = 0;
        let text = describe_leaders(&brokers, None);
        assert!(text.contains("node 1 leads 5 partitions and node 3 leads 0"));
        assert!(text.contains("partition elect") && !text.contains("balanced"));
        brokers[2].draining = true;
        assert!(describe_leaders(&brokers, None).ends_with("balanced"));
    }

    #[test]
    fn fenced_draining_and_stopping_brokers_do_not_count_as_online() {
        let mut brokers = [1, 2, 3, 4].map(node::sample);
        brokers[0].fenced = true;
        brokers[1].draining = true;
        brokers[2].shutting_down = true;
        assert_eq!(online(&brokers), [NodeId::new(4)]);
    }

    #[test]
    fn waiting_for_a_cluster_of_three_brokers_continues_until_all_three_are_voters() {
        let mut brokers = [1, 2, 3].map(node::sample);
        assert!(lacks_voters(&brokers));
        assert!(!lacks_voters(&brokers[..2]));
        brokers[2].voter = true;
        assert!(!lacks_voters(&brokers));
    }

    #[test]
    fn the_cli_treats_cluster_balancing_as_unfinished_while_reassignments_are_queued_or_paused() {
        let mut status = BalanceStatus::from(BalanceResponse {
            moves: Vec::new(),
            waiting: 0,
            paused: None,
            absent: Vec::new(),
        });
        assert_eq!(unfinished(&status), None);
        status.waiting = 2;
        assert_eq!(unfinished(&status).as_deref(), Some("2 moves left"));
        (status.waiting, status.paused) = (0, Some("safe mode".to_owned()));
        assert_eq!(unfinished(&status).as_deref(), Some("safe mode"));
    }
}
