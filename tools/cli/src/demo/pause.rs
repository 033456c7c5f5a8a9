//! Time for a person to open the console before the story begins.

use std::io::{IsTerminal as _, stderr, stdin};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::output::note;

const PAUSE: Duration = Duration::from_secs(15);

/// Waits for Enter, but not for long. Scripts and tests have no terminal, and do not wait.
pub(super) async fn for_the_browser() {
    // A job in the background would be stopped by reading from its terminal.
    let is_in_front = rustix::termios::tcgetpgrp(stdin()) == Ok(rustix::process::getpgrp());
    if !is_in_front || !stderr().is_terminal() {
        return;
    }
    note(format_args!(
        "The demo begins in {} s, or when you press Enter.",
        PAUSE.as_secs()
    ));
    let (pressed, press) = oneshot::channel();
    // The thread may still be reading when the process ends.
    std::thread::spawn(move || pressed.send(stdin().read_line(&mut String::new())));
    // Both ends of the wait mean the same.
    let _ = timeout(PAUSE, press).await;
}
