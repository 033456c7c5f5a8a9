//! Reports the state of a broker to systemd, for units with `Type=notify` (`man 3 sd_notify`).

use std::ffi::OsStr;
use std::fmt::Display;
use std::io;
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

/// Interval of the reports during the start.
const REPORT_EVERY: Duration = Duration::from_secs(5);

/// How much longer systemd is asked to wait: after each report of the start, and after `shutdown.timeout` for the flush.
const GRACE: Duration = Duration::from_secs(60);

/// The socket for reports. Without `NOTIFY_SOCKET`, reports go nowhere.
#[derive(Debug)]
pub(crate) struct Systemd {
    /// Not connected, because systemd may bind the address again while the broker runs.
    socket: Option<(UnixDatagram, SocketAddr)>,
}

impl Systemd {
    /// Opens the socket. A failure is only logged: the broker can serve without systemd.
    pub(crate) fn from_env() -> Self {
        let name = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty());
        let socket = name.and_then(|name| {
            let warn = |error: &io::Error| {
                tracing::warn!("cannot report to systemd at {}: {error}", name.display());
            };
            open(&name).inspect_err(warn).ok()
        });
        Self { socket }
    }

    /// Whether systemd runs this process.
    pub(crate) const fn supervises(&self) -> bool {
        self.socket.is_some()
    }

    /// Extends the time limit of the start until the future is dropped. Neither a recovery nor the wait for other
    /// brokers has a bound, and a kill would only make them begin again.
    pub(crate) async fn keep_starting(&self) -> ! {
        let began = Instant::now();
        loop {
            self.send(&format!(
                "EXTEND_TIMEOUT_USEC={}\nSTATUS=Recovering the logs or waiting for the cluster ({} s); the log says which",
                GRACE.as_micros(),
                began.elapsed().as_secs(),
            ));
            tokio::time::sleep(REPORT_EVERY).await;
        }
    }

    /// The start or a reload has ended. `systemctl status` shows `status`.
    pub(crate) fn ready(&self, status: impl Display) {
        // A line break would begin another assignment.
        let status = status.to_string().replace('\n', " ");
        self.send(&format!("READY=1\nSTATUS={status}"));
    }

    /// A reload begins. [`Self::ready`] must follow.
    pub(crate) fn reloading(&self) {
        let now = clock_gettime(ClockId::Monotonic);
        let micros = now.tv_sec * 1_000_000 + now.tv_nsec / 1_000;
        self.send(&format!("RELOADING=1\nMONOTONIC_USEC={micros}"));
    }

    /// The shutdown begins. systemd waits for longer than `timeout`, even if the unit has a shorter limit.
    pub(crate) fn stopping(&self, timeout: Duration) {
        self.send(&format!(
            "STOPPING=1\nEXTEND_TIMEOUT_USEC={}\nSTATUS=Handing over and flushing the logs",
            (timeout + GRACE).as_micros(),
        ));
    }

    fn send(&self, report: &str) {
        if let Some((socket, address)) = &self.socket
            && let Err(error) = socket.send_to_addr(report.as_bytes(), address)
        {
            tracing::warn!("cannot report to systemd: {error}");
        }
    }
}

/// `name` is a path, or `@` and a name in the abstract namespace.
fn open(name: &OsStr) -> io::Result<(UnixDatagram, SocketAddr)> {
    let address = match name.as_encoded_bytes() {
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    // A full queue must not block the thread that handles signals for long.
    socket.set_write_timeout(Some(REPORT_EVERY))?;
    Ok((socket, address))
}
