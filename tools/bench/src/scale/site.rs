//! The cluster of one dimension at one size, and the clients that last from one step to the next.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use highwater_client::{Admin, Client, TopicDescription};
use highwater_rig::Cleanup;
use highwater_transport::Connection;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::ScaleArgs;
use super::dimensions::{Dimension, Shape};
use crate::beside::bystander;
use crate::clients::connect;
use crate::cluster::{Cluster, ClusterArgs};
use crate::rebalances::Shares;

/// Requests that a step has in flight.
const AT_ONCE: usize = 64;
/// The shortest pause between two looks at the cluster.
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// A wait ends when all looks have failed for this time.
const FAILING_MAX: Duration = Duration::from_secs(120);

/// A task that works until it is told to end, such as a member of a group.
pub(super) struct Lasting {
    end: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Lasting {
    /// Tells it to end. The result waits for that.
    pub(super) fn end(self) -> JoinHandle<()> {
        drop(self.end);
        self.task
    }
}

/// What the steps work on. The brokers are killed when it is dropped.
pub(super) struct Site {
    pub(super) size: u32,
    pub(super) shape: Shape,
    /// See [`Dimension::holder`].
    pub(super) holder: Option<&'static str>,
    pub(super) idle: Duration,
    pub(super) options: ClusterArgs,
    wait_timeout: Duration,
    /// The records that the steps have written so far.
    pub(super) records: u64,
    pub(super) shares: Arc<Shares>,
    pub(super) lasting: Vec<Lasting>,
    /// The first error of a lasting task.
    failure: Arc<OnceLock<String>>,
    pub(super) connections: Vec<Arc<Connection>>,
    pub(super) client: Client,
    pub(super) admin: Admin,
    pub(super) cluster: Cluster,
}

impl Site {
    /// Starts the brokers, and creates the bystander's topic with a partition for each.
    pub(super) fn start(
        dimension: &Dimension,
        size: u32,
        brokers: usize,
        args: &ScaleArgs,
        cleanup: &Cleanup,
    ) -> Result<Self> {
        let options = args.cluster.replacing(dimension.settings);
        let mut cluster = Cluster::start(&options, cleanup)?;
        while cluster.seeds().len() < brokers {
            cluster.add_broker(&options)?;
        }
        cluster.create(bystander::TOPIC, u32::try_from(brokers)?)?;
        let client = cluster.runtime.block_on(connect(cluster.seeds()))?;
        Ok(Self {
            size,
            shape: (dimension.shape)(size),
            holder: dimension.holder,
            idle: args.idle,
            options,
            wait_timeout: args.patience,
            records: 0,
            shares: Arc::default(),
            lasting: Vec::new(),
            failure: Arc::default(),
            connections: Vec::new(),
            admin: client.admin(),
            client,
            cluster,
        })
    }

    /// Does a part of a step within the time limit.
    pub(super) fn run<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let work = Box::pin(work);
        let limited = async { timeout(self.wait_timeout, work).await };
        let done = self.cluster.runtime.block_on(limited);
        self.check_lasting()?;
        done.with_context(|| format!("it is not done after {:?}", self.wait_timeout))?
    }

    fn check_lasting(&self) -> Result<()> {
        if let Some(failure) = self.failure.get() {
            bail!("a client failed: {failure}");
        }
        Ok(())
    }

    /// Waits until a look at the cluster gives true. A look costs the brokers in proportion to the size, so the pauses grow with
    /// the wait. At a fixed interval, the cost of the looks would grow with the square of the size.
    pub(super) fn until(&self, what: &str, is_so: impl AsyncFn() -> Result<bool>) -> Result<()> {
        let waited = self.run(async {
            let began = Instant::now();
            let mut answered = began;
            while self.failure.get().is_none() {
                match is_so().await {
                    Ok(true) => break,
                    Ok(false) => answered = Instant::now(),
                    Err(error) if answered.elapsed() > FAILING_MAX => return Err(error),
                    Err(_) => {}
                }
                sleep(PAUSE_MIN.max(began.elapsed() / 8)).await;
            }
            Ok(())
        });
        waited.with_context(|| format!("waiting until {what}"))
    }

    /// Waits until every partition of the cluster has a leader, and all its replicas in sync.
    pub(super) fn until_whole(&self) -> Result<()> {
        self.until("all replicas are in sync", async || {
            let topics: Vec<TopicDescription> = self.admin.list_all_topics().await?;
            let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
            Ok(partitions.all(|one| one.leader.is_some() && one.isr.len() == one.replicas.len()))
        })
    }

    /// Starts a task, which must end when `end` is dropped. If it fails, so does the step that runs then.
    pub(super) fn spawn(
        &self,
        end: oneshot::Sender<()>,
        work: impl Future<Output = Result<()>> + Send + 'static,
    ) -> Lasting {
        let failure = Arc::clone(&self.failure);
        let task = self.cluster.runtime.spawn(async move {
            if let Err(error) = work.await {
                failure.get_or_init(|| format!("{error:#}"));
            }
        });
        Lasting { end, task }
    }

    /// Ends all lasting tasks but so many.
    pub(super) fn end_all_but(&mut self, staying: usize) -> Result<()> {
        let ending = self.lasting.split_off(staying).into_iter();
        let tasks: Vec<JoinHandle<()>> = ending.map(Lasting::end).collect();
        self.run(async {
            for task in tasks {
                task.await.context("a client panicked")?;
            }
            Ok(())
        })
    }

    /// Does the work for each number below `count`, several at a time. The results have no order.
    pub(super) fn each<T>(
        &self,
        count: u32,
        work: impl AsyncFn(u32) -> Result<T>,
    ) -> Result<Vec<T>> {
        let (next, results) = (Cell::new(0_u32), RefCell::new(Vec::new()));
        let mut lanes = Vec::new();
        for _ in 0..AT_ONCE {
            lanes.push(Box::pin(async {
                while next.get() < count {
                    let result = work(next.replace(next.get() + 1)).await?;
                    results.borrow_mut().push(result);
                }
                anyhow::Ok(())
            }));
        }
        self.run(poll_fn(|context| {
            for at in (0..lanes.len()).rev() {
                match lanes[at].as_mut().poll(context) {
                    Poll::Ready(Ok(())) => drop(lanes.swap_remove(at)),
                    Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                    Poll::Pending => {}
                }
            }
            if lanes.is_empty() {
                Poll::Ready(Ok(()))
            } else {
                Poll::Pending
            }
        }))?;
        Ok(results.take())
    }
}
