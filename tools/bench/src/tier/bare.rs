//! The limits of a store: streams without a broker.

use std::hint::black_box;
use std::io::Read as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use bytes::Bytes;
use highwater_client::TopicId;
use highwater_config::{LoadOptions, Switch};
use highwater_objects::{Credentials, Error, Options, Proxy, Store};
use highwater_protocol::checksum::crc32c;
use highwater_protocol::random::Random;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::sync::{Mutex, oneshot};
use tokio::task::JoinSet;

use crate::pipelines::rate;
use crate::scratch::Scratch;

const STREAMS: u8 = 4;
const PUT_BYTES: u32 = 64 << 20;
const GET_BYTES: u64 = 8 << 20;

/// A new prefix in the store.
pub(crate) struct BareStore {
    store: Arc<Store>,
    runtime: Runtime,
    object: Bytes,
}

impl BareStore {
    /// Takes the store from the settings for the brokers. No object is larger than a topic of `bytes`.
    pub(crate) fn open(settings: &[String], bytes: u64, scratch: &Scratch) -> Result<Self> {
        let mut sets = settings.to_vec();
        sets.retain(|setting| setting.starts_with("tier."));
        let config = highwater_config::load(&LoadOptions {
            sets,
            environment: std::env::vars_os()
                .filter(|(name, _)| name.to_string_lossy().starts_with("AWS_"))
                .collect(),
            ..LoadOptions::default()
        })?
        .config
        .tier;
        let directory = std::path::absolute(scratch.remote_path("store"))?;
        let url = config
            .store_location()
            .map(str::to_owned)
            .unwrap_or(format!("file://{}", directory.display()));
        let url = format!(
            "{}/highwater-bench-{}",
            url.trim_end_matches('/'),
            TopicId::random()
        );
        let options = Options {
            likely_region: Options::region_of_environment(),
            addressing: config.store_parameter("addressing"),
            kms_key: config.store_parameter("kms-key"),
            proxy: config.store_parameter("proxy").as_deref().map(Proxy::named),
            endpoint: config.endpoint,
            region: config.region,
            trust_file: config.trust_file.or_else(Options::system_trust_file),
            credentials: Credentials::named(&config.credentials),
            allow_http: config.allow_http == Switch::On,
            time_limit: config.timeout,
        };
        let runtime = Runtime::new()?;
        let store = Arc::new(runtime.block_on(async { Store::open(&url, &options) })?);
        let mut random = Random::new(1);
        let words = 0..bytes.min(PUT_BYTES.into()).div_ceil(8);
        let object = words.flat_map(|_| random.bits().to_le_bytes()).collect();
        Ok(Self {
            store,
            runtime,
            object,
        })
    }

    /// The setting for brokers.
    pub(crate) fn setting(&self) -> String {
        format!("tier.store={}", self.store)
    }

    /// Bytes per second of PUTs, which include reading back, of ranged GETs, and of such GETs on their way to a reader.
    pub(super) fn transfer(&self, bytes: u64) -> Result<[f64; 3]> {
        let length = self.object.len() as u64;
        let (objects, parts) = (bytes.div_ceil(length), length.div_ceil(GET_BYTES));
        let object = self.object.clone();
        let put = self.in_streams(objects, move |store, at| {
            let object = object.clone();
            async move { store.put(&format!("bare/{at}"), object).await }
        })?;
        let read = move |store: Arc<Store>, at: u64| async move {
            let (name, start) = (format!("bare/{}", at / parts), at % parts * GET_BYTES);
            store.get_range(&name, start..start + GET_BYTES).await
        };
        let get = self.in_streams(objects * parts, move |store, at| async move {
            read(store, at).await.map(drop)
        })?;
        let socket = Arc::new(Mutex::new(self.runtime.block_on(connect_to_reader())?));
        let relay = self.in_streams(objects * parts, move |store, at| {
            let socket = Arc::clone(&socket);
            async move {
                let bytes = read(store, at).await?;
                black_box(crc32c(&bytes));
                let sent = socket.lock().await.write_all(&bytes).await;
                sent.map_err(|error| Error::Failed(error.to_string()))
            }
        })?;
        Ok([put, get, relay].map(|took| rate(objects * length, took)))
    }

    fn in_streams<F>(&self, requests: u64, send: impl Fn(Arc<Store>, u64) -> F) -> Result<Duration>
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        self.runtime.block_on(async {
            let began = Instant::now();
            let mut running = JoinSet::new();
            for at in 0..requests {
                if running.len() == usize::from(STREAMS)
                    && let Some(done) = running.join_next().await
                {
                    done??;
                }
                running.spawn(send(Arc::clone(&self.store), at));
            }
            running
                .join_all()
                .await
                .into_iter()
                .try_for_each(|done| done)?;
            Ok(began.elapsed())
        })
    }

    /// Does `work` beside one stream of PUTs at this rate.
    pub(super) fn while_uploading<T>(
        &self,
        bytes_per_s: f64,
        work: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let Ok(period) = Duration::try_from_secs_f64(f64::from(PUT_BYTES) / bytes_per_s) else {
            return work();
        };
        let (store, object) = (Arc::clone(&self.store), self.object.clone());
        let (stop, mut stopped) = oneshot::channel::<()>();
        let uploads = self.runtime.spawn(async move {
            loop {
                let next = tokio::time::Instant::now() + period;
                store
                    .put(&format!("bare/{}", TopicId::random()), object.clone())
                    .await?;
                if tokio::time::timeout_at(next, &mut stopped).await.is_ok() {
                    return anyhow::Ok(());
                }
            }
        });
        let outcome = work();
        drop(stop);
        self.runtime.block_on(uploads)??;
        outcome
    }

    /// Deletes everything below the prefix.
    pub(crate) fn clear(&self) -> Result<()> {
        for name in self.runtime.block_on(self.store.list(1 << 20))? {
            self.runtime.block_on(self.store.delete(&name))?;
        }
        Ok(())
    }
}

/// A loopback connection whose other end only computes checksums.
async fn connect_to_reader() -> Result<TcpStream> {
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    let sender = TcpStream::connect(listener.local_addr()?).await?;
    let (mut receiver, _) = listener.accept()?;
    std::thread::spawn(move || {
        let mut buffer = vec![0; 1 << 20];
        while let Ok(length @ 1..) = receiver.read(&mut buffer) {
            black_box(crc32c(&buffer[..length]));
        }
    });
    Ok(sender)
}
