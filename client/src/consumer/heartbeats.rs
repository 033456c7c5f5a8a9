//! Keeps a consumer in its group. The heartbeats run on the client's own thread, and do not wait for a handler.

use std::mem::replace;
use std::sync::Arc;

use tokio::time::{Instant, sleep, sleep_until};

use super::group::{Group, Progress};
use super::member::Next;
use crate::error::ConnectError;

/// Tells the application when the heartbeats end, also if their runtime drops them.
struct Ending {
    group: Arc<Group>,
    is_orderly: bool,
}

impl Drop for Ending {
    fn drop(&mut self) {
        if !self.is_orderly {
            self.group.fail(ConnectError::NoRuntime.into());
        }
        self.group.progress.send_replace(Progress::Over);
        self.group.tell_application();
    }
}

pub(super) fn start(group: &Arc<Group>) {
    let ending = Ending {
        group: Arc::clone(group),
        is_orderly: false,
    };
    group.keeper.runtime.spawn(async move {
        let mut ending = ending;
        run(&ending.group).await;
        ending.is_orderly = true;
    });
}

/// Sends heartbeats until the member has left the group, or cannot be in it.
async fn run(group: &Arc<Group>) {
    let mut failures = 0;
    loop {
        group.wait_for_application().await;
        let (request, wait_timeout, expires_at) = {
            let mut member = group.member.lock();
            let Some(request) = member.heartbeat(Instant::now()) else {
                break;
            };
            (request, member.wait_timeout(), member.expires_at())
        };
        let client = &group.keeper;
        let asking = client.ask_coordinator_once(&group.subject, &request, wait_timeout);
        let reply = tokio::select! {
            reply = asking => reply,
            // The next heartbeat takes the place of this one, whose response will be ignored.
            () = group.hurry.notified() => continue,
            () = until(expires_at) => {
                if group.member.lock().expire(Instant::now()) {
                    group.tell_application();
                }
                continue;
            }
        };

        let now = Instant::now();
        let next = match reply {
            Ok(response) => {
                failures = 0;
                group.set_trouble(None);
                group.member.lock().on_response(response, now)
            }
            Err(error) => {
                failures += 1;
                let next = group.member.lock().on_error(&error, now);
                if next == Next::Fail {
                    group.fail(error);
                } else {
                    group.set_trouble(Some(error));
                }
                next
            }
        };
        if group.member.lock().is_joined() {
            let join =
                |progress: &mut Progress| replace(progress, Progress::Joined) != Progress::Joined;
            group.progress.send_if_modified(join);
        }
        group.find_names();
        group.tell_application();
        let pause = match next {
            Next::Heartbeat(pause) => pause,
            Next::Retry => group.client.backoff.wait(failures),
            Next::Fail => break,
        };
        if !pause.is_zero() {
            tokio::select! {
                () = sleep(pause) => {}
                () = group.hurry.notified() => {}
            }
        }
    }
}

async fn until(moment: Option<Instant>) {
    match moment {
        Some(moment) => sleep_until(moment).await,
        None => std::future::pending().await,
    }
}
