//! Quotas of users, clients, addresses and prefixes of topics.

use highwater_protocol::messages::{self as m, DescribeQuotasResponse as QuotaList, Quota};

use super::Admin;
use crate::admin::lost_responses;
use crate::error::AdminError;

impl Admin {
    /// Sets quotas, and removes those without a value, all or none. Returns how many have changed.
    ///
    /// # Errors
    /// [`AdminError`]: a quota is not valid, or the caller may not alter the cluster. See its `may_have_committed` if there
    /// was no response.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the change may be made nevertheless.
    pub async fn alter_quotas(
        &self,
        quotas: impl IntoIterator<Item = Quota>,
    ) -> Result<u32, AdminError> {
        let request = m::AlterQuotasRequest {
            quotas: quotas.into_iter().collect(),
        };
        let describe = m::DescribeQuotasRequest { reserved: false };
        let before = lost_responses::glance(self, &describe).await;
        let changed = self.core().ask_any(&request).await?.changed;
        // A request that was repeated for a new controller finds its own changes, and counts none.
        let Some(before) = before.filter(|_| changed == 0) else {
            return Ok(changed);
        };
        let differs = |new: &&Quota| {
            let is_same = |old: &&Quota| {
                old.entity == new.entity && old.name == new.name && old.limit == new.limit
            };
            before.quotas.iter().find(is_same).and_then(|old| old.value) != new.value
        };
        let changed = request.quotas.iter().filter(differs).count();
        Ok(u32::try_from(changed).unwrap_or(u32::MAX))
    }

    /// All quotas, and the prefixes of topics whose storage is used up.
    ///
    /// # Errors
    /// [`AdminError`] if no broker responds, or the caller may not describe the cluster.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn describe_quotas(&self) -> Result<QuotaList, AdminError> {
        let request = m::DescribeQuotasRequest { reserved: false };
        Ok(self.core().ask_any(&request).await?)
    }
}
