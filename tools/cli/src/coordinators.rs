//! Lists to which every coordinator contributes.

use std::time::{Duration, Instant};

use highwater_client::AdminError;

use crate::exit::Exit;
use crate::output;

/// Time for coordinators to read their logs, before a list is printed without them.
const LOADING_WAIT: Duration = Duration::from_secs(3);

/// Repeats `ask` for a moment while it reports missing coordinators. Returns the list, and the status of a command that
/// prints it.
pub(crate) async fn list<T>(
    ask: impl AsyncFn() -> Result<(T, u32), AdminError>,
) -> Result<(T, Exit), AdminError> {
    let began = Instant::now();
    loop {
        let (list, missing) = ask().await?;
        if missing == 0 {
            return Ok((list, Exit::Ok));
        }
        if began.elapsed() > LOADING_WAIT {
            output::note("the list is not complete: a coordinator is offline or loading");
            return Ok((list, Exit::Findings));
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
