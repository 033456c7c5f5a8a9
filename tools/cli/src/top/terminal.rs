//! The terminal during `highwater top`: single keys, and a screen of its own.

use std::io::{self, Read as _, Write as _};

use parking_lot::Mutex;
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr,
};
use tokio::sync::mpsc;

use super::view::{Line, Style};

/// The alternate screen, no cursor, and no wrapping: wide characters can make a line longer than it was counted.
const ENTER: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
const LEAVE: &str = "\x1b[0m\x1b[?7h\x1b[?25h\x1b[?1049l";

/// The modes to restore. The panic hook needs them too, because a panic may abort without running destructors.
static MODES_BEFORE: Mutex<Option<Termios>> = Mutex::new(None);

/// The terminal of stdin and stdout. It is restored when this is dropped.
#[derive(Debug)]
pub(super) struct Terminal {
    keys: mpsc::Receiver<u8>,
    has_color: bool,
}

/// Columns and rows, if stdout is a terminal that knows them.
pub(super) fn size() -> Option<(usize, usize)> {
    let size = tcgetwinsize(io::stdout()).ok()?;
    (size.ws_col > 0 && size.ws_row > 0).then(|| (size.ws_col.into(), size.ws_row.into()))
}

impl Terminal {
    pub(super) fn enter(has_color: bool) -> io::Result<Self> {
        let (sender, keys) = mpsc::channel(16);
        let mut modes = tcgetattr(io::stdin())?;
        *MODES_BEFORE.lock() = Some(modes.clone());
        let terminal = Self { keys, has_color };
        let report = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            restore();
            report(panic);
        }));
        // Without ISIG, Ctrl-C is a key, and Ctrl-Z cannot leave the shell with these modes.
        modes.local_modes -= LocalModes::ECHO | LocalModes::ICANON | LocalModes::ISIG;
        modes.special_codes[SpecialCodeIndex::VMIN] = 1;
        modes.special_codes[SpecialCodeIndex::VTIME] = 0;
        tcsetattr(io::stdin(), OptionalActions::Now, &modes)?;
        // A read of stdin cannot be cancelled, so this thread ends with the process.
        std::thread::Builder::new().spawn(move || {
            let mut keys = io::stdin().lock().bytes().map_while(Result::ok);
            keys.try_for_each(|key| sender.blocking_send(key))
        })?;
        write(ENTER)?;
        Ok(terminal)
    }

    /// The next key; `None` if the terminal is gone. Cancel safe.
    pub(super) async fn key(&mut self) -> Option<u8> {
        self.keys.recv().await
    }

    /// Replaces the screen line by line, which does not flicker as clearing it would.
    pub(super) fn draw(&self, lines: &[Line]) -> io::Result<()> {
        let mut text = String::new();
        for (line, row) in lines.iter().zip(1..) {
            let style = match line.style {
                Style::Heading => "1",
                Style::Keys => "7",
                Style::Good if self.has_color => "32",
                Style::Warning if self.has_color => "33",
                Style::Bad if self.has_color => "31",
                _ => "0",
            };
            text.push_str(&format!(
                "\x1b[{row};1H\x1b[2K\x1b[{style}m{}\x1b[0m",
                line.text
            ));
        }
        write(&text)
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        restore();
    }
}

fn restore() {
    if let Some(modes) = MODES_BEFORE.lock().take() {
        // After a hang-up there is no terminal to restore.
        let _ = write(LEAVE);
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &modes);
    }
}

fn write(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
}
