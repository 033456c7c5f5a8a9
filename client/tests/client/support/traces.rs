//! What the client logs through `tracing`.

use std::io;
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use tracing::Dispatch;
use tracing::subscriber::{DefaultGuard, NoSubscriber, set_default};

/// While only one subscriber exists, `tracing` disables a line for all threads if a thread without it reaches the line first.
static SECOND_SUBSCRIBER: LazyLock<Dispatch> =
    LazyLock::new(|| Dispatch::new(NoSubscriber::default()));

#[derive(Clone, Default)]
struct Buffer(Arc<Mutex<Vec<u8>>>);

impl io::Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The lines that this thread logs from the level `INFO` on. Those of a client's own thread are not among them.
pub struct Traces {
    buffer: Buffer,
    _collecting: DefaultGuard,
}

impl Traces {
    pub fn collect() -> Self {
        LazyLock::force(&SECOND_SUBSCRIBER);
        let buffer = Buffer::default();
        let writer = buffer.clone();
        let builder = tracing_subscriber::fmt().with_ansi(false);
        let subscriber = builder.with_writer(move || writer.clone()).finish();
        Self {
            buffer,
            _collecting: set_default(subscriber),
        }
    }

    /// The lines so far that contain a text.
    pub fn with(&self, text: &str) -> Vec<String> {
        let all = String::from_utf8(self.buffer.0.lock().clone()).unwrap();
        let lines = all.lines().filter(|line| line.contains(text));
        lines.map(str::to_owned).collect()
    }

    /// The one line that contains a text.
    #[track_caller]
    pub fn only(&self, text: &str) -> String {
        let mut lines = self.with(text);
        assert_eq!(lines.len(), 1, "{text:?} in {:#?}", self.with(""));
        lines.remove(0)
    }
}
