//! What a page knows about its request.

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use highwater_client::{Admin, Client};
use highwater_diagnosis::text::{quote, with_broker};
use highwater_diagnosis::{ClusterSnapshot, GroupScope, LoadScope, Scope};
use highwater_registry::{Decoder, Registry};
use parking_lot::Mutex;

use crate::dispatch::State;
pub(crate) use crate::fields::Fields;
pub(crate) use crate::problem::Problem;
use crate::shares::{Full, Permit, Pool, Pools, Share};
use crate::viewers::Viewer;
use crate::{Allow, Cluster, address, fields, records, routes};

pub(crate) type PageResult = Result<Response, Problem>;

/// The address that commands use without `-b`.
const DEFAULT_BROKER: &str = "127.0.0.1:7171";
/// A command that has to work while a broker is down names this many.
const SEEDS_SHOWN: usize = 3;
/// Time limit for one part of a page. A broker that hangs costs that part, and not the page.
pub(crate) const PART_TIMEOUT: Duration = Duration::from_secs(2);

/// A page updates itself at most this often.
pub(crate) const REFRESH_MIN: Duration = Duration::from_secs(2);

/// A request of a viewer who has passed all checks of the console. The brokers check the rest.
pub(crate) struct Visit {
    /// The viewer's own.
    pub(crate) client: Client,
    pub(crate) fields: Fields,
    pub(crate) viewer: Viewer,
    pub(crate) allow: Allow,
    pub(crate) path: String,
    pub(crate) is_post: bool,
    parts: routes::Parts,
    state: Arc<State>,
    refresh: Mutex<Duration>,
    /// The addresses of some brokers, if a snapshot has named them.
    seeds: Mutex<Vec<String>>,
}

impl Visit {
    pub(crate) fn new(
        state: Arc<State>,
        viewer: Viewer,
        allow: Allow,
        request: &Parts,
        parts: routes::Parts,
        fields: Fields,
    ) -> Self {
        Self {
            client: viewer.link.client.clone(),
            fields,
            viewer,
            allow,
            path: request.uri.path().to_owned(),
            is_post: request.method == Method::POST,
            parts,
            state,
            refresh: Mutex::new(REFRESH_MIN),
            seeds: Mutex::default(),
        }
    }

    pub(crate) fn admin(&self) -> Admin {
        self.client.admin()
    }

    pub(crate) fn registry(&self) -> Registry {
        let other = self.state.options.registry.clone();
        other.unwrap_or_else(|| Registry::of(&self.client))
    }

    /// The most memory of a compiled schema.
    pub(crate) fn schema_memory_bytes(&self) -> usize {
        self.state.options.schema_memory_bytes
    }

    /// Whether [`Self::registry`] is not the cluster's, and so does not check the viewer's own permissions.
    pub(crate) fn has_other_registry(&self) -> bool {
        self.state.options.registry.is_some()
    }

    pub(crate) fn decoder(&self) -> Decoder {
        let mut decoder = Decoder::new(self.registry()).for_topic(self.part("topic"));
        decoder.local.clone_from(&self.state.options.schema);
        decoder.has_iso_times = true;
        decoder
    }

    pub(crate) fn allows(&self, level: Allow) -> bool {
        level <= self.allow
    }

    /// The name in the path that the route calls `{name}`.
    pub(crate) fn part(&self, name: &str) -> &str {
        let part = self.parts.iter().find(|(own, _)| *own == name);
        part.map_or("", |(_, value)| value)
    }

    pub(crate) fn parsed_part<T: FromStr>(&self, name: &str) -> Result<T, Problem> {
        fields::parse(name, self.part(name)).map_err(|problem| Problem::not_found(problem.message))
    }

    pub(crate) fn records(&self) -> &records::Shared {
        &self.state.records
    }

    pub(crate) fn cluster(&self) -> Option<&Cluster> {
        self.state.viewers().map(|viewers| &viewers.cluster)
    }

    /// The state of the cluster, at most a second old. In large clusters it may be older, which bounds the cost of a viewer.
    pub(crate) async fn snapshot(&self, scope: Scope) -> Arc<ClusterSnapshot> {
        let link = &self.viewer.link;
        let fetch = link.snapshot_taker.snapshot(&scope).map(|snapshot| {
            let partitions = snapshot.counts().partitions;
            (snapshot, lifetime(partitions))
        });
        let snapshot = link.cache.get(format!("{scope:?}"), fetch.boxed()).await;
        let topics = snapshot.topics.iter().flatten();
        let partitions = topics.map(|topic| topic.partitions.len()).sum();
        *self.refresh.lock() = lifetime(partitions).max(REFRESH_MIN);
        let brokers = snapshot.cluster.iter().flat_map(|cluster| &cluster.brokers);
        let brokers = brokers.filter(|broker| !broker.fenced).take(SEEDS_SHOWN);
        *self.seeds.lock() = brokers
            .map(|broker| match broker.port {
                port if broker.host.contains(':') => format!("[{}]:{port}", broker.host),
                port => format!("{}:{port}", broker.host),
            })
            .collect();
        snapshot
    }

    /// A snapshot of brokers, topics and these groups.
    pub(crate) async fn snapshot_groups(&self, groups: GroupScope) -> Arc<ClusterSnapshot> {
        let mut scope = Scope::BASIC;
        scope.groups = groups;
        self.snapshot(scope).await
    }

    /// A snapshot of brokers, topics, and these groups and queues.
    pub(crate) async fn snapshot_readers(
        &self,
        groups: GroupScope,
        queues: GroupScope,
    ) -> Arc<ClusterSnapshot> {
        let mut scope = Scope::BASIC;
        (scope.groups, scope.queues) = (groups, queues);
        self.snapshot(scope).await
    }

    /// A snapshot of brokers, their load, and topics.
    pub(crate) async fn snapshot_loads(&self) -> Arc<ClusterSnapshot> {
        let mut scope = Scope::BASIC;
        scope.load = LoadScope::Brokers;
        self.snapshot(scope).await
    }

    /// The viewer's recent value of `key`, or that of `fetch`, which also says how long it may be used.
    pub(crate) async fn cached<T: Send + Sync + 'static>(
        &self,
        key: &str,
        fetch: BoxFuture<'_, (T, Duration)>,
    ) -> Arc<T> {
        self.viewer.link.cache.get(key.to_owned(), fetch).await
    }

    /// The time after which the browser asks for the page again. An earlier request would get the same snapshot.
    pub(crate) fn refresh(&self) -> Duration {
        *self.refresh.lock()
    }

    /// The command that examines the cluster without this console, and without its broker.
    pub(crate) fn doctor_command(&self) -> String {
        match self.seeds.lock().join(",").as_str() {
            "" => self.command(&["doctor"]),
            seeds => with_broker("highwater doctor", seeds),
        }
    }

    /// The address that commands need after `-b`.
    fn broker_address(&self) -> Option<&str> {
        let address = self.cluster().map(|cluster| &*cluster.shown_address);
        address.filter(|address| *address != DEFAULT_BROKER)
    }

    /// The command of a finding, for this cluster.
    pub(crate) fn with_broker(&self, command: &str) -> String {
        self.broker_address().map_or_else(
            || command.to_owned(),
            |address| with_broker(command, address),
        )
    }

    /// The command line with these arguments, for a shell.
    pub(crate) fn command(&self, arguments: &[&str]) -> String {
        let address = self.broker_address();
        let words = arguments.iter().copied();
        let words = words.chain(address.into_iter().flat_map(|address| ["-b", address]));
        words.fold("highwater".to_owned(), |line, word| {
            line + " " + &quote(word)
        })
    }

    /// The command line whose third argument is a name that a client has chosen, such as that of a group.
    pub(crate) fn command_with_name(&self, arguments: &[&str]) -> String {
        match without_dashed_name(arguments) {
            Some((others, name)) => format!("{} -- {}", self.command(&others), quote(name)),
            None => self.command(arguments),
        }
    }

    /// Goes to another page, which says that something was done.
    pub(crate) fn done(&self, next: &str, note: impl Into<String>) -> Response {
        let id = self.viewer.session.note(note.into());
        see_other(&address::with(next, &[("done", &id)]))
    }

    /// The viewer's share of a pool.
    pub(crate) fn share(&self, pool: fn(&Pools) -> &Pool) -> Share {
        pool(&self.state.pools).share(self.viewer.session.user.as_deref())
    }

    /// Takes an amount from a pool, or refuses the request. `activity` is what uses the pool, as in "reading records".
    pub(crate) fn take(
        &self,
        pool: fn(&Pools) -> &Pool,
        amount: usize,
        activity: &str,
    ) -> Result<Permit, Problem> {
        let taken = self.share(pool).try_take(amount);
        taken.map_err(|full| match full {
            Full::Share => Problem::unavailable(format!(
                "You are already {activity} in too many places. Stop one of them."
            )),
            Full::Pool => Problem::unavailable(format!("Too many viewers are {activity}."))
                .hint("Try again later, or run highwater console on your own machine."),
        })
    }

    /// The permission to read or write records.
    pub(crate) fn stream_slot(&self) -> Result<Permit, Problem> {
        self.take(|pools| &pools.streams, 1, "reading records")
    }
}

/// For how long a response about this number of partitions is used. Its cost grows with them.
pub(crate) fn lifetime(partitions: usize) -> Duration {
    Duration::from_millis(2 * (partitions as u64).clamp(500, 5_000))
}

pub(crate) fn see_other(address: &str) -> Response {
    (StatusCode::SEE_OTHER, [(header::LOCATION, address)]).into_response()
}

/// Takes out a name that would be read as an option: a group called `-bevil:7171` must not redirect a pasted command.
fn without_dashed_name<'a>(arguments: &[&'a str]) -> Option<(Vec<&'a str>, &'a str)> {
    let name = arguments.get(2).filter(|name| name.starts_with('-'))?;
    Some(([&arguments[..2], &arguments[3..]].concat(), name))
}

#[cfg(test)]
mod tests {
    use super::{lifetime, without_dashed_name};

    #[test]
    fn responses_about_more_partitions_are_cached_for_longer() {
        let seconds = [0, 500, 2_000, 5_000, 50_000].map(|number| lifetime(number).as_secs());
        assert_eq!(seconds, [1, 1, 4, 10, 10]);
    }

    #[test]
    fn a_group_name_starting_with_a_dash_is_not_treated_as_an_option_in_a_displayed_cli_command() {
        let split = without_dashed_name(&["group", "forget", "-bevil", "--topic", "t"]);
        let others = vec!["group", "forget", "--topic", "t"];
        assert_eq!(split, Some((others, "-bevil")));
        assert_eq!(without_dashed_name(&["group", "delete", "a-b"]), None);
    }
}
