//! The rules of who may do what.

use highwater_protocol::messages::{self as m, Acl, AclFilter};

use super::Admin;
use super::lost_answers::Repetition;
use crate::error::AdminError;

impl Admin {
    /// Adds rules, all or none, and returns how many of them are new. They are stored in every security mode, and enforced
    /// in the mode `on`.
    ///
    /// # Errors
    /// [`AdminError`]: a rule is not valid, or the caller may not alter the cluster. See its `may_have_committed` if there
    /// was no response.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the change may be made nevertheless.
    pub async fn create_acls(
        &self,
        acls: impl IntoIterator<Item = Acl>,
    ) -> Result<u32, AdminError> {
        let acls = acls.into_iter().collect();
        let request = m::CreateAclsRequest { acls };
        Ok(self.core.ask_any(&request).await?.created)
    }

    /// Removes the rules that any of the filters selects, and returns them.
    ///
    /// # Errors
    /// [`AdminError`]; see its `may_have_committed` if there was no response.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the change may be made nevertheless.
    pub async fn delete_acls(
        &self,
        filters: impl IntoIterator<Item = AclFilter>,
    ) -> Result<Vec<Acl>, AdminError> {
        let filters = filters.into_iter().collect();
        let request = &m::DeleteAclsRequest { filters };
        let before = self.glance_at_acls(&request.filters).await;
        let repetition = if before.is_some() {
            Repetition::Accepted
        } else {
            Repetition::Forbidden
        };
        let before = before.as_deref().unwrap_or_default();
        let attempt = move |is_repeated: bool| async move {
            let filters = self.core.ask_any(request).await?.filters;
            let deleted: Vec<Acl> = filters.into_iter().flat_map(|filter| filter.acls).collect();
            if is_repeated && deleted.is_empty() {
                return Ok::<_, AdminError>(before.to_vec());
            }
            Ok(deleted)
        };
        let deleted = self.until_certain(repetition, attempt).await?;
        Ok(deleted.unwrap_or_default())
    }

    /// The rules that any of the filters selects.
    async fn glance_at_acls(&self, filters: &[AclFilter]) -> Option<Vec<Acl>> {
        let filter = match filters {
            [only] => only.clone(),
            _ => AclFilter::ALL,
        };
        let mut acls = self.glance(&m::DescribeAclsRequest { filter }).await?.acls;
        acls.retain(|acl| filters.iter().any(|filter| filter.selects(acl)));
        Some(acls)
    }

    /// The rules that the filter selects, by principal.
    ///
    /// # Errors
    /// [`AdminError`] if no broker responds, or the caller may not describe the cluster.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn describe_acls(&self, filter: AclFilter) -> Result<Vec<Acl>, AdminError> {
        let request = m::DescribeAclsRequest { filter };
        Ok(self.core.ask_any(&request).await?.acls)
    }
}
