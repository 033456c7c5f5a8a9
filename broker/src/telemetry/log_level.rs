//! The temporary filter of the process's log. It is not stored, and ends by itself, so a forgotten one cannot fill a disk.

use std::sync::OnceLock;
use std::time::Duration;

use highwater_protocol::units::format_duration;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use super::log_filter::LogFilter;
use crate::resources::spawn;

const TARGET: &str = "highwater::log_level";

/// Follows every temporary filter, so that nobody can use one to hide the audit log, or the change itself.
const ALWAYS_LOGGED: &str = "highwater::audit=info,highwater::log_level=info";

/// A process has one log, however many brokers it runs.
static CONTROL: OnceLock<LogControl> = OnceLock::new();

type Apply = Box<dyn Fn(Option<&str>) + Send + Sync>;

/// Lets operators change the log level of this process. `apply` puts directives in force on top of `log.level`, and
/// removes them at `None`. Only the first call counts.
#[doc(hidden)]
pub fn allow_log_level_changes(apply: impl Fn(Option<&str>) + Send + Sync + 'static) {
    CONTROL.get_or_init(|| LogControl::new(Box::new(apply)));
}

/// `None` if the log belongs to a program that embeds the broker.
pub(crate) fn control() -> Option<&'static LogControl> {
    CONTROL.get()
}

/// The temporary filter of the process, and the time until it ends.
pub(crate) fn temporary() -> Option<(LogFilter, Duration)> {
    let temporary = control()?.temporary.lock();
    let Temporary { filter, until, .. } = temporary.as_ref()?;
    Some((filter.clone(), until.duration_since(Instant::now())))
}

pub(crate) struct LogControl {
    apply: Apply,
    /// Locked during `apply`, so that it always describes the filter in force.
    temporary: Mutex<Option<Temporary>>,
}

struct Temporary {
    filter: LogFilter,
    until: Instant,
    timer: JoinHandle<()>,
}

impl LogControl {
    fn new(apply: Apply) -> Self {
        let temporary = Mutex::new(None);
        Self { apply, temporary }
    }

    /// Replaces the temporary filter. Its timer runs on the caller's runtime.
    pub(crate) fn set(&'static self, filter: LogFilter, duration: Duration) {
        let mut temporary = self.temporary.lock();
        (self.apply)(Some(format!("{filter},{ALWAYS_LOGGED}").as_str()));
        let time = format_duration(duration);
        tracing::info!(target: TARGET, %filter, "the log level is changed for {time}");
        let until = Instant::now() + duration;
        let timer = spawn::here(async move {
            sleep_until(until).await;
            // A later filter may have come while this task waited for the lock.
            self.end_if(|present| present.until <= until);
        });
        if let Some(earlier) = temporary.replace(Temporary {
            filter,
            until,
            timer,
        }) {
            earlier.timer.abort();
        }
    }

    /// Returns to the configured level.
    pub(crate) fn reset(&self) {
        self.end_if(|_| true);
    }

    fn end_if(&self, is_over: impl FnOnce(&mut Temporary) -> bool) {
        let mut temporary = self.temporary.lock();
        if let Some(ended) = temporary.take_if(is_over) {
            ended.timer.abort();
            tracing::info!(target: TARGET, "the log level returns to the setting log.level");
            (self.apply)(None);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_later_log_filter_outlasts_the_timer_of_an_earlier_one() {
        static IN_FORCE: Mutex<Option<String>> = Mutex::new(None);
        fn apply(directives: Option<&str>) {
            *IN_FORCE.lock() = directives.map(str::to_owned);
        }
        let in_force = || IN_FORCE.lock().clone();
        let control: &LogControl = Box::leak(Box::new(LogControl::new(Box::new(apply))));
        control.set(LogFilter::read("debug"), Duration::from_secs(10));
        control.set(LogFilter::read("trace"), Duration::from_secs(60));
        sleep(Duration::from_secs(59)).await;
        assert_eq!(in_force(), Some(format!("trace,{ALWAYS_LOGGED}")));
        sleep(Duration::from_secs(2)).await;
        assert_eq!(in_force(), None);
    }
}
