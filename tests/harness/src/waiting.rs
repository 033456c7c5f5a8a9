//! Waits for conditions. Each panics when its condition does not hold within [`DEADLINE`].

use std::fmt::Debug;
use std::time::{Duration, Instant};

use highwater_client::{Admin, TopicDescription};

/// Time limit of every wait. Nothing takes this long unless it hangs.
pub const DEADLINE: Duration = Duration::from_secs(60);

const PAUSE: Duration = Duration::from_millis(20);

/// Repeats an attempt until it succeeds.
#[track_caller]
pub fn retry<T, E: Debug>(what: &str, mut attempt: impl FnMut() -> Result<T, E>) -> T {
    let began = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(last) => assert!(began.elapsed() < DEADLINE, "not in time: {what}: {last:?}"),
        }
        std::thread::sleep(PAUSE);
    }
}

/// Like [`retry`], without blocking the thread.
pub async fn retry_async<T, E: Debug, F>(what: &str, mut attempt: impl FnMut() -> F) -> T
where
    F: Future<Output = Result<T, E>>,
{
    let began = Instant::now();
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(last) => assert!(began.elapsed() < DEADLINE, "not in time: {what}: {last:?}"),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Waits for a condition, and blocks the thread meanwhile.
#[track_caller]
pub fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    retry(what, || is_so().then_some(()).ok_or("it is not so"));
}

/// Waits for a condition.
pub async fn eventually<F: Future<Output = bool>>(what: &str, mut is_so: impl FnMut() -> F) {
    let began = Instant::now();
    while !is_so().await {
        assert!(began.elapsed() < DEADLINE, "not in time: {what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until a topic is in the expected state, and returns its description.
pub async fn until_topic(
    admin: &Admin,
    topic: &str,
    what: &str,
    is_so: impl Fn(&TopicDescription) -> bool,
) -> TopicDescription {
    let began = Instant::now();
    loop {
        match admin.describe_topic(topic).await {
            Ok(described) if is_so(&described) => return described,
            last => assert!(began.elapsed() < DEADLINE, "not in time: {what}: {last:?}"),
        }
        tokio::time::sleep(PAUSE).await;
    }
}
