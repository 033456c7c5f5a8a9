//! Throttles of moves.

use highwater_protocol::messages::{self as m, MoveThrottle};

use super::Admin;
use crate::error::AdminError;

impl Admin {
    /// Sets throttles of moves, and removes those without a rate, all or none. Returns how many have changed.
    ///
    /// # Errors
    /// [`AdminError`]: a node is unknown, or the caller may not alter the settings of the
    /// cluster. See its `may_have_committed` if there was no response.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the change may be made nevertheless.
    pub async fn alter_throttles(
        &self,
        throttles: impl IntoIterator<Item = MoveThrottle>,
    ) -> Result<u32, AdminError> {
        let request = m::AlterThrottlesRequest {
            throttles: throttles.into_iter().collect(),
            validate_only: false,
        };
        Ok(self.core().ask_any(&request).await?.changed)
    }

    /// All throttles of moves: those for every broker first, then by node.
    ///
    /// # Errors
    /// [`AdminError`] if no broker responds, or the caller may not describe the cluster.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn describe_throttles(&self) -> Result<Vec<MoveThrottle>, AdminError> {
        let request = m::DescribeThrottlesRequest { reserved: false };
        Ok(self.core().ask_any(&request).await?.throttles)
    }
}
