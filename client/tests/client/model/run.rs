//! Takes the steps of a plan, lets the cluster heal, and accounts for every record.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_client::Client;
use tokio::sync::SetOnce;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::cluster::{Change, Cluster, Place, ends_of};
use super::history::{Event, History};
use super::members::{GROUP, Membership};
use super::plan::{Plan, Settings, Step, Through};
use super::producers::Production;
use super::readers::{self, Seen};
use super::receipts::{self, Receipts};
use super::rules;
use super::timing::{join, pause};
use crate::support::{DEADLINE, QUICK_BACKOFF};

/// The request timeout of a hasty client, and so the price of a lost response.
const HASTY_TIMEOUT: Duration = Duration::from_millis(1200);

pub async fn run(plan: &Plan) {
    let settings = plan.settings;
    let cluster = Cluster::start(settings).await;
    let connect = |request_timeout: Duration| {
        let builder = Client::builder()
            .seeds(cluster.addresses())
            .request_timeout(request_timeout)
            .connect_timeout(Duration::from_secs(5))
            .backoff(QUICK_BACKOFF)
            .own_thread(settings.has_own_thread);
        builder.connect_lazily().unwrap()
    };
    let steady_timeout = if settings.is_calm {
        DEADLINE
    } else {
        HASTY_TIMEOUT
    };
    let clients = [connect(HASTY_TIMEOUT), connect(steady_timeout)];
    let (watcher, history) = (connect(HASTY_TIMEOUT), History::default());
    let run = Run {
        settings,
        cluster,
        clients,
        history: history.clone(),
        next_step: 0,
        producers: Vec::new(),
        readers: Vec::new(),
        members: BTreeMap::new(),
        last_ends: Arc::new(SetOnce::new()),
    };
    tokio::select! {
        () = run.follow(plan) => {}
        () = watch_commits(&watcher, &history) => {}
    }
}

/// Notes the group's offsets again and again. Never returns.
async fn watch_commits(client: &Client, history: &History) {
    let admin = client.admin();
    loop {
        for (name, committed) in admin.group_offsets(GROUP).await.unwrap_or_default() {
            let place = (name.partition.get(), committed.offset.get());
            history.note(Event::Committed(place));
        }
        pause(5).await;
    }
}

struct Member {
    task: JoinHandle<()>,
    stop: Arc<SetOnce<()>>,
}

impl Member {
    fn stop(&self) {
        // It may have been told before.
        let _ = self.stop.set(());
    }
}

struct Run {
    settings: Settings,
    cluster: Cluster,
    /// The hasty one and the steady one.
    clients: [Client; 2],
    history: History,
    next_step: usize,
    /// These three have the tasks with the numbers of their steps.
    producers: Vec<(usize, JoinHandle<Receipts>)>,
    readers: Vec<(usize, JoinHandle<Seen>)>,
    members: BTreeMap<usize, Member>,
    last_ends: Arc<SetOnce<Vec<u64>>>,
}

impl Run {
    async fn follow(mut self, plan: &Plan) {
        for step in &plan.steps {
            self.take(step).await;
        }
        self.cluster.change(Change::Heal).await;
        let ends = self.account_for_producers(&plan.last).await;
        self.last_ends.set(ends.clone()).unwrap();
        for (step, task) in std::mem::take(&mut self.readers) {
            let seen = join(step, task).await.unwrap();
            readers::check(step, &seen, &self.cluster.log());
        }
        self.account_for_group(&ends).await;
    }

    fn client(&self, through: Through) -> Client {
        match through {
            Through::Hasty => self.clients[0].clone(),
            Through::Steady => self.clients[1].clone(),
        }
    }

    async fn take(&mut self, step: &Step) {
        let number = self.next_step;
        self.next_step += 1;
        match step {
            Step::Produce(production) => {
                let client = self.client(production.through);
                let task = tokio::spawn(production.clone().run(number, client));
                self.producers.push((number, task));
            }
            Step::Read(reading) => {
                let (client, ends) = (self.client(reading.through), ends_of(&self.cluster.log()));
                let task = tokio::spawn(reading.run(client, ends, Arc::clone(&self.last_ends)));
                self.readers.push((number, task));
            }
            Step::Join(membership) => {
                let (client, stop) = (self.client(membership.through), Arc::new(SetOnce::new()));
                let history = self.history.of_member(number);
                let task = tokio::spawn(membership.run(client, history, Arc::clone(&stop)));
                self.members.insert(number, Member { task, stop });
            }
            Step::Stop(member) => self.members[member].stop(),
            Step::Abort(member) => self.members[member].task.abort(),
            Step::Change(change) => self.cluster.change(*change).await,
            Step::PauseMillis(millis) => pause(*millis).await,
        }
    }

    /// Returns the ends of the log, which grows no more.
    async fn account_for_producers(&mut self, last: &Production) -> Vec<u64> {
        self.take(&Step::Produce(last.clone())).await;
        let mut producers = Vec::new();
        for (step, task) in std::mem::take(&mut self.producers) {
            producers.push(join(step, task).await.unwrap());
        }
        self.cluster.seal();
        let log = self.cluster.log();
        receipts::check_log(&producers, &log);
        receipts::check_counters(&producers, &log, &self.clients).await;
        ends_of(&log)
    }

    async fn account_for_group(&mut self, ends: &[u64]) {
        // The members that have seen the faults must do the rest. A new one would hide that one of them is stuck.
        self.consume("finished", |history| history.unfinished(ends))
            .await;
        self.stop_members().await;
        self.consume("committed", |history| history.uncommitted(ends))
            .await;
        self.stop_members().await;
        self.check_history();
        if self.settings.is_calm {
            let lost = self.client(Through::Steady).counters().partitions_lost;
            assert_eq!(lost, 0, "partitions were lost without a fault");
        }
    }

    /// Keeps at least one member running until no record is left.
    async fn consume(&mut self, done: &str, left: impl Fn(&History) -> Option<Place>) {
        let deadline = Instant::now() + DEADLINE;
        while let Some(place) = left(&self.history) {
            if Instant::now() > deadline {
                // A broken rule names the cause.
                self.check_history();
                let events = rules::excerpt(&self.history.events(), Some(place.0));
                panic!("{events}\nthe record at {place:?} is never {done}");
            }
            if self.members.values().all(|one| one.task.is_finished()) {
                self.stop_members().await;
                let last = Membership::last(self.settings.is_calm);
                self.take(&Step::Join(last)).await;
            }
            pause(5).await;
        }
    }

    async fn stop_members(&mut self) {
        self.members.values().for_each(Member::stop);
        for (step, member) in std::mem::take(&mut self.members) {
            join(step, member.task).await;
        }
    }

    fn check_history(&self) {
        let events = self.history.events();
        rules::check(&events, &self.cluster.log(), self.settings.is_calm);
    }
}
