//! The fake broker's network side.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_client::{ClusterId, ErrorCode, Offset, PartitionId, TopicId};
use highwater_protocol::api::Api;
use highwater_protocol::codec::Decoder;
use highwater_protocol::frame::FrameReader;
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_transport::free_loopback_addresses;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use super::answers::handle;
use super::compacted::{as_control, with_first_records};
use super::eventually;
use super::groups::{CoordinatorAction, GroupCall};
use super::log::{Appended, Partition, Topic, records};
use super::shard::topic_created;
use super::transactions::write_markers;
use super::world::World;

/// One partition of a produce request, as the script of a test sees it.
#[derive(Debug, Clone)]
pub struct ProduceCall {
    /// Number of the call, counted from 0 over the partitions of all produce requests.
    pub number: usize,
    pub partition: PartitionId,
    pub bytes: usize,
}

/// The action of the broker.
#[derive(Debug)]
pub enum BrokerAction {
    /// Appends and acknowledges.
    Append,
    /// Responds with an error and appends nothing.
    Refuse(ErrorCode),
    /// Appends, but responds with an error.
    AppendAndRefuse(ErrorCode),
    /// Appends, and closes the connection without a response.
    AppendAndHangUp,
    /// Closes the connection without appending.
    HangUp,
    /// Closes the connection, and appends after this many further calls, like a request that was delayed in a lost
    /// connection.
    HangUpAndAppendLate(usize),
    /// Appends, and responds when the other half is used or dropped.
    AppendAndHold(oneshot::Receiver<()>),
    /// Appends and never responds.
    AppendAndForget,
}

/// Releases a held response when it is used or dropped.
pub type Held = oneshot::Sender<()>;

pub(super) type Script = Box<dyn FnMut(&ProduceCall) -> BrokerAction + Send>;

#[derive(Default)]
pub(super) struct Shared {
    pub(super) world: Arc<World>,
    pub(super) node: u32,
    pub(super) requests: Mutex<Vec<Api>>,
    /// Number of partitions that all fetches have named.
    pub(super) named: AtomicUsize,
    connections: AtomicUsize,
    address: Mutex<String>,
    pub(super) apis: Mutex<Vec<Api>>,
    hang_up: watch::Sender<u64>,
    pub(super) corrupt_fetches: Mutex<bool>,
    /// The follower that this broker names to readers with a rack.
    pub(super) redirects_to: Mutex<Option<u32>>,
    /// What it answers readers with a rack, if it acts as their follower.
    pub(super) as_follower: Mutex<Option<ErrorCode>>,
    /// The size of the largest request that it announces, if that is not the default.
    pub(super) frame_limit: Mutex<Option<u32>>,
    /// Requests are neither read nor answered.
    frozen: Mutex<bool>,
    /// Everything but Hello is refused with `Busy`.
    pub(super) recovering: Mutex<bool>,
    /// Topics that this broker does not know yet.
    pub(super) unheard: Mutex<HashSet<String>>,
    /// The stale leader and leader epoch in the metadata responses, if they are stale.
    pub(super) stale_metadata: Mutex<Option<(Option<u32>, u32)>>,
}

/// A broker in memory on a free port of the loopback interface.
pub struct FakeBroker {
    shared: Arc<Shared>,
    accepting: Option<JoinHandle<()>>,
}

impl FakeBroker {
    /// Starts the only broker of a cluster.
    pub async fn start() -> Self {
        Self::start_in(Arc::default(), 1).await
    }

    /// Starts the only broker of a cluster, with the topic `t`.
    pub async fn with_topic(partitions: usize) -> Self {
        let broker = Self::start().await;
        broker.topic("t", partitions);
        broker
    }

    /// Starts brokers 1 to `count` of one cluster. They share the logs, so every leader has all records.
    pub async fn cluster(count: u32) -> Vec<Self> {
        let world = Arc::<World>::default();
        let mut brokers = Vec::new();
        for node in 1..=count {
            brokers.push(Self::start_in(Arc::clone(&world), node).await);
        }
        brokers
    }

    async fn start_in(world: Arc<World>, node: u32) -> Self {
        let shared = Arc::new(Shared {
            world,
            node,
            apis: Mutex::new(Api::ALL.to_vec()),
            ..Shared::default()
        });
        let mut broker = Self {
            shared,
            accepting: None,
        };
        // On 127.0.0.1, another test could take the port while this broker is stopped.
        let own = free_loopback_addresses(1).unwrap()[0].ip();
        broker.listen(&format!("{own}:0")).await;
        broker
    }

    async fn listen(&mut self, address: &str) {
        let listener = TcpListener::bind(address).await.unwrap();
        let address = listener.local_addr().unwrap();
        *self.shared.address.lock() = address.to_string();
        let (world, node) = (&self.shared.world, self.shared.node);
        world.addresses.lock().insert(node, address);
        world.live.lock().insert(node, address);
        let shared = Arc::clone(&self.shared);
        self.accepting = Some(tokio::spawn(async move {
            loop {
                let (socket, _) = listener.accept().await.unwrap();
                shared.connections.fetch_add(1, Ordering::SeqCst);
                tokio::spawn(serve(Arc::clone(&shared), socket));
            }
        }));
    }

    pub fn address(&self) -> String {
        self.shared.address.lock().clone()
    }

    /// Creates a topic directly, because the fake broker does not support the request.
    pub fn topic(&self, name: &str, partitions: usize) -> TopicId {
        self.delete_topic(name);
        let id = TopicId::random();
        let created = topic_created(id, name, u32::try_from(partitions).unwrap());
        self.shared.world.tell_coordinators(&created);
        let partitions = (0..partitions).map(|_| Partition::led_by(1)).collect();
        let mut topics = self.shared.world.topics.lock();
        topics.insert(name.to_owned(), Topic { id, partitions });
        id
    }

    pub fn add_partition(&self, name: &str) {
        let mut topics = self.shared.world.topics.lock();
        let topic = topics.get_mut(name).unwrap();
        topic.partitions.push(Partition::led_by(1));
        let (id, total) = (topic.id, u32::try_from(topic.partitions.len()).unwrap());
        drop(topics);
        let added = MetadataRecord::PartitionsAdded { id, total };
        self.shared.world.tell_coordinators(&added);
    }

    pub fn delete_topic(&self, name: &str) {
        self.shared.world.delete_topic(name);
    }

    /// Sets the script that decides about every request to the coordinators from now on.
    pub fn on_group_request(
        &self,
        script: impl FnMut(GroupCall) -> CoordinatorAction + Send + 'static,
    ) {
        *self.shared.world.group_script.lock() = Some(Box::new(script));
    }

    /// Makes this broker the coordinator of all groups and transactional ids. It reads their log.
    pub fn coordinate(&self) {
        let world = &self.shared.world;
        let mut shard = world.shard.lock();
        world.coordinator.store(self.shared.node, Ordering::SeqCst);
        shard.fail_over(world.now_ms());
        drop(shard);
        world.transactions.lock().fail_over(world.now_ms());
        write_markers(world);
    }

    /// Lets time pass for the coordinators only.
    pub fn skip(&self, time: Duration) {
        let time_ms = u64::try_from(time.as_millis()).unwrap();
        let world = &self.shared.world;
        world.skipped_ms.fetch_add(time_ms, Ordering::SeqCst);
        world.transactions.lock().tick(world.now_ms());
        write_markers(world);
    }

    /// Deletes the records before an offset.
    pub fn trim(&self, name: &str, partition: u32, start: u64) {
        self.partition(name, partition).log.start = Offset::new(start);
    }

    /// Loses all records of a partition, so that its offsets begin at 0 again.
    pub fn lose_records(&self, name: &str, partition: u32) {
        self.partition(name, partition).log = Default::default();
    }

    /// Removes the records of a batch, except the first ones, as compaction does.
    pub fn compact(&self, name: &str, partition: u32, batch: usize, keep: usize) {
        let bytes = &mut self.partition(name, partition).log.batches[batch].1;
        *bytes = with_first_records(bytes, keep);
    }

    /// Turns a batch into a control batch.
    pub fn make_control(&self, name: &str, partition: u32, batch: usize) {
        let bytes = &mut self.partition(name, partition).log.batches[batch].1;
        *bytes = as_control(bytes);
    }

    fn partition(&self, name: &str, partition: u32) -> MappedMutexGuard<'_, Partition> {
        MutexGuard::map(self.shared.world.topics.lock(), |topics| {
            &mut topics.get_mut(name).unwrap().partitions[partition as usize]
        })
    }

    /// Sets the script that decides about every partition of every produce request from now on.
    pub fn on_produce(&self, script: impl FnMut(&ProduceCall) -> BrokerAction + Send + 'static) {
        *self.shared.world.script.lock() = Some(Box::new(script));
    }

    /// Applies these actions to the first produce requests. Later ones are appended.
    pub fn on_first_produces(&self, verdicts: Vec<BrokerAction>) {
        let mut verdicts = verdicts.into_iter();
        self.on_produce(move |_| verdicts.next().unwrap_or(BrokerAction::Append));
    }

    /// Holds the response to the first produce request.
    pub fn hold_first_produce(&self) -> Held {
        let (held, told) = oneshot::channel();
        self.on_first_produces(vec![BrokerAction::AppendAndHold(told)]);
        held
    }

    /// The values in a partition of the topic `t`, as text.
    pub fn values(&self, partition: u32) -> Vec<String> {
        let text = |record: &Appended| String::from_utf8_lossy(&record.value).into_owned();
        self.records("t", partition).iter().map(text).collect()
    }

    /// The records of a partition.
    pub fn records(&self, name: &str, partition: u32) -> Vec<Appended> {
        records(&self.partition(name, partition).log)
    }

    /// Number of partitions in all produce requests so far.
    pub fn produce_calls(&self) -> usize {
        self.shared.world.calls.load(Ordering::SeqCst)
    }

    /// Number of requests of an API so far.
    pub fn requests(&self, api: Api) -> usize {
        let requests = self.shared.requests.lock();
        requests.iter().filter(|seen| **seen == api).count()
    }

    /// Waits until there were more than `count` requests of an API.
    pub async fn more_requests_than(&self, api: Api, count: usize) {
        let what = format!("more than {count} requests of {api:?}");
        eventually(&what, || self.requests(api) > count).await;
    }

    /// Number of partitions in all fetches so far.
    pub fn fetched_partitions(&self) -> usize {
        self.shared.named.load(Ordering::SeqCst)
    }

    /// Number of accepted connections so far.
    pub fn connections(&self) -> usize {
        self.shared.connections.load(Ordering::SeqCst)
    }

    /// Closes all connections.
    pub fn hang_up(&self) {
        self.shared.hang_up.send_modify(|n| *n += 1);
    }

    /// Stops listening, and closes all connections.
    pub async fn stop(&mut self) {
        self.shared.world.live.lock().remove(&self.shared.node);
        if let Some(accepting) = self.accepting.take() {
            accepting.abort();
            let _ = accepting.await;
        }
        self.hang_up();
    }

    /// Listens at the same address again.
    pub async fn restart(&mut self) {
        let address = self.address();
        self.listen(&address).await;
    }

    /// Changes the cluster id.
    pub fn change_cluster(&self) {
        *self.shared.world.cluster.lock() = ClusterId::random();
    }

    /// Removes an API from the supported ones.
    pub fn drop_api(&self, api: Api) {
        self.shared.apis.lock().retain(|offered| *offered != api);
    }

    /// Tells new connections that requests may have at most this size.
    pub fn limit_frames(&self, bytes: u32) {
        *self.shared.frame_limit.lock() = Some(bytes);
    }

    /// Sends readers with a rack to this follower.
    pub fn redirect_to(&self, follower: u32) {
        *self.shared.redirects_to.lock() = Some(follower);
    }

    /// Answers readers with a rack as a follower: with records, or with this error.
    pub fn respond_as_follower(&self, code: ErrorCode) {
        *self.shared.as_follower.lock() = Some(code);
    }

    /// Hides a topic from this broker, or shows it again.
    pub fn lag_behind(&self, name: &str, lag: bool) {
        let mut unheard = self.shared.unheard.lock();
        if lag {
            unheard.insert(name.to_owned());
        } else {
            unheard.remove(name);
        }
    }

    /// Keeps all connections open without reading or responding, or resumes.
    pub fn freeze(&self, frozen: bool) {
        *self.shared.frozen.lock() = frozen;
    }

    /// Refuses every request after Hello, like a broker that recovers its partitions.
    pub fn recover(&self) {
        *self.shared.recovering.lock() = true;
    }

    /// Rejects the next `times` changes of topics.
    pub fn refuse_changes(&self, code: ErrorCode, times: usize) {
        *self.shared.world.refuse_changes.lock() = vec![code; times];
    }

    /// Changes the leader of a partition. `None`: it has no leader.
    pub fn lead(&self, name: &str, partition: u32, leader: Option<u32>) {
        let mut led = self.partition(name, partition);
        led.leader = leader;
        led.epoch += 1;
        drop(led);
        self.shared.world.appended.notify_waiters();
    }

    /// Makes this broker return a stale leader and leader epoch in its metadata responses.
    pub fn stale_metadata(&self, stale: Option<(Option<u32>, u32)>) {
        *self.shared.stale_metadata.lock() = stale;
    }

    /// Limits the high watermark of a partition for readers, as after a change of leader.
    pub fn limit_visible(&self, name: &str, partition: u32, end: Option<u64>) {
        self.partition(name, partition).log.visible = end.map(Offset::new);
        self.shared.world.appended.notify_waiters();
    }

    /// Rejects fetches beyond the log end with this error instead of `OffsetOutOfRange`.
    pub fn refuse_beyond_end(&self, code: ErrorCode) {
        *self.shared.world.beyond_end.lock() = Some(code);
    }

    /// Rejects the next `times` requests for producer ids.
    pub fn refuse_producer_ids(&self, code: ErrorCode, times: usize) {
        *self.shared.world.refuse_ids.lock() = vec![code; times];
    }

    /// Deletes the state of all producers, as when all their records were deleted.
    pub fn forget_producers(&self) {
        for topic in self.shared.world.topics.lock().values_mut() {
            for partition in &mut topic.partitions {
                partition.log.producers = Default::default();
            }
        }
    }

    /// Flips one bit in every fetch response from now on.
    pub fn corrupt_fetches(&self, corrupt: bool) {
        *self.shared.corrupt_fetches.lock() = corrupt;
    }
}

impl Drop for FakeBroker {
    fn drop(&mut self) {
        if let Some(accepting) = &self.accepting {
            accepting.abort();
        }
        self.hang_up();
    }
}

async fn serve(shared: Arc<Shared>, socket: TcpStream) {
    let mut hang_up = shared.hang_up.subscribe();
    hang_up.borrow_and_update();
    socket.set_nodelay(true).unwrap();
    let (mut read, mut write) = socket.into_split();
    let (outbox, mut responses) = mpsc::unbounded_channel::<Vec<Bytes>>();
    let writing = tokio::spawn(async move {
        while let Some(parts) = responses.recv().await {
            for part in parts {
                if write.write_all(&part).await.is_err() {
                    return;
                }
            }
        }
    });
    let mut frames = FrameReader::new(64 << 20);
    let mut buffer = BytesMut::new();
    loop {
        while let Some(frame) = frames.next_frame(&mut buffer).unwrap() {
            while *shared.frozen.lock() {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
            if handle(&shared, Decoder::new(frame), &outbox).is_none() {
                // Pending responses are still written.
                drop(outbox);
                let _ = writing.await;
                // Continue to read. Otherwise a connection reset could discard the responses.
                while read.read_buf(&mut buffer).await.is_ok_and(|n| n > 0) {
                    buffer.clear();
                }
                return;
            }
        }
        tokio::select! {
            read = read.read_buf(&mut buffer) => {
                if read.unwrap_or(0) == 0 {
                    return;
                }
            }
            _ = hang_up.changed() => {
                writing.abort();
                return;
            }
        }
    }
}
