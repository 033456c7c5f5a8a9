//! Where the client's tasks and connections run.
//!
//! Records are sent and fetched on the application's runtime, which saves a change of threads for each response. But the
//! application may block that runtime, stop driving it, or end it. So a client also has a thread of its own, with a second
//! [`ClientCore`] and its connections. It starts at its first use, and runs:
//!
//! - heartbeats, and commits and renewals in the background;
//! - the handles of callers that cannot rely on the runtime on which the client was connected;
//! - the tasks that this runtime dropped when it ended.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::runtime::{Builder, Handle, RuntimeFlavor};
use tokio::sync::oneshot;
use tokio::task::unconstrained;
use tracing::warn;

use crate::client::ClientCore;
use crate::error::ConnectError;

/// A thread with a runtime, which ends when this is dropped.
#[derive(Debug)]
pub(crate) struct OwnThread {
    pub(crate) runtime: Handle,
    _stop: oneshot::Sender<()>,
}

impl OwnThread {
    fn start() -> io::Result<Self> {
        let (stop, stopped) = oneshot::channel();
        let (started, start) = std::sync::mpsc::channel();
        // The runtime is built by its thread, because dropping one inside of the caller's would panic.
        let run = move || match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                let _ = started.send(Ok(runtime.handle().clone()));
                let _ = runtime.block_on(stopped);
            }
            Err(error) => drop(started.send(Err(error))),
        };
        let thread = std::thread::Builder::new().name("highwater-client".to_owned());
        thread.spawn(run)?;
        Ok(Self {
            runtime: start.recv().map_err(io::Error::other)??,
            _stop: stop,
        })
    }
}

/// Whether a runtime was shut down. Such a runtime drops a new task at once.
pub(crate) fn has_ended(runtime: &Handle) -> bool {
    let probe = unconstrained(runtime.spawn(async {})).now_or_never();
    probe.is_some_and(|ended| ended.is_err())
}

/// The caller's runtime. A call that sends requests itself needs one, because tokio's timers and sockets panic without it.
pub(crate) fn need_runtime() -> Result<Handle, ConnectError> {
    Handle::try_current().map_err(|_| ConnectError::NoRuntime)
}

impl ClientCore {
    /// The core on the client's own thread; this one if the client has no thread.
    pub(crate) fn on_own_thread(self: &Arc<Self>) -> Arc<Self> {
        let start = || match OwnThread::start() {
            Ok(thread) => Some(self.twin(thread)),
            Err(error) => {
                warn!(%error, "the client cannot start its thread, so its heartbeats depend on the application's runtime");
                None
            }
        };
        let Some(twin) = self.twin.get_or_init(start) else {
            return Arc::clone(self);
        };
        twin.brokers.adopt_addresses(&self.brokers);
        Arc::clone(twin)
    }

    /// Like [`Self::on_own_thread`], but first asks an open connection for the other brokers: its seed may take no further one.
    pub(crate) async fn for_heartbeats(self: &Arc<Self>) -> Arc<Self> {
        if let Some(connection) = self.brokers.live_besides(&[]) {
            self.learn_brokers(&connection).await;
        }
        self.on_own_thread()
    }

    /// The core for a handle that the caller builds. A single-threaded runtime runs only while its owner blocks on it, so
    /// callers on other runtimes cannot rely on it.
    pub(crate) fn for_caller(self: &Arc<Self>) -> Arc<Self> {
        let home = &self.runtime;
        let is_elsewhere = Handle::try_current().is_ok_and(|caller| caller.id() != home.id());
        if is_elsewhere
            && (home.runtime_flavor() == RuntimeFlavor::CurrentThread || has_ended(home))
        {
            return self.on_own_thread();
        }
        Arc::clone(self)
    }

    /// Whether tasks are lost, because the runtime has ended and the client has no thread.
    pub(crate) fn is_stranded(&self) -> bool {
        let has_no_thread = self.thread.is_none() && matches!(self.twin.get(), Some(None));
        has_no_thread && has_ended(&self.runtime)
    }

    /// The runtime for a task whose result the caller awaits.
    pub(crate) fn callers_runtime(&self) -> Handle {
        Handle::try_current().unwrap_or_else(|_| self.runtime.clone())
    }

    /// Runs a call that only waits for the client's tasks. A caller without a runtime gets the timers of the client's own thread.
    pub(crate) async fn with_timers<F: Future>(self: &Arc<Self>, call: F) -> F::Output {
        let mut call = pin!(call);
        poll_fn(|cx| {
            let lender = need_runtime().is_err().then(|| self.on_own_thread());
            let _entered = lender.as_ref().map(|core| core.runtime.enter());
            call.as_mut().poll(cx)
        })
        .await
    }

    /// Runs a task. If the runtime has ended, or ends before the task, `begin` is called again and the task runs on the client's
    /// own thread. So the task must be able to start over. Without that thread it is lost.
    pub(crate) fn spawn<F, T>(self: &Arc<Self>, begin: F)
    where
        F: Fn() -> T + Send + 'static,
        T: Future<Output = ()> + Send + 'static,
    {
        let task = begin();
        let unfinished = Unfinished {
            core: Arc::clone(self),
            begin: Some(Box::new(move || Box::pin(begin()))),
        };
        self.runtime.spawn(async move {
            task.await;
            unfinished.finish();
        });
    }
}

/// Moves a task to the client's own thread if it is dropped before its end.
struct Unfinished {
    core: Arc<ClientCore>,
    begin: Option<Box<dyn Fn() -> BoxFuture<'static, ()> + Send>>,
}

impl Unfinished {
    fn finish(mut self) {
        self.begin = None;
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        let Some(begin) = self.begin.take() else {
            return;
        };
        let twin = self.core.on_own_thread();
        if !Arc::ptr_eq(&twin, &self.core) {
            // The task keeps the first core, and with it the thread.
            let (core, task) = (Arc::clone(&self.core), begin());
            twin.runtime.spawn(task.map(move |()| drop(core)));
        }
    }
}
