//! The rules of who may do what.

use highwater_protocol::messages::{self as m, Acl, AclFilter};

use super::Admin;
use super::lost_responses::Repetition;
use crate::admin::lost_responses;
use crate::error::AdminError;

/// The number of different rules in `wanted` that are not in `before`.
fn count_new(wanted: &[Acl], before: &[Acl]) -> u32 {
    let mut count = 0;
    for (at, acl) in wanted.iter().enumerate() {
        count += u32::from(!before.contains(acl) && !wanted[..at].contains(acl));
    }
    count
}

impl Admin {
    /// Adds rules, all or none, and returns how many of them are new. They are stored in every security mode, and enforced
    /// in the mode `on`. If a response was lost, new rules for several principals at once may be counted as 0.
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
        let before = self.glance_at_principal(&request.acls).await;
        let created = self.core().ask_any(&request).await?.created;
        // A request that was repeated for a new controller finds its own rules, and counts none.
        Ok(match before {
            Some(before) if created == 0 => count_new(&request.acls, &before),
            _ => created,
        })
    }

    /// The rules of the principal that all of `acls` are for. An import for many principals would have to read all rules of
    /// the cluster before each of its requests.
    async fn glance_at_principal(&self, acls: &[Acl]) -> Option<Vec<Acl>> {
        let principal = &acls.first()?.principal;
        if acls.iter().any(|acl| acl.principal != *principal) {
            return None;
        }
        let mut filter = AclFilter::ALL;
        filter.principal = Some(principal.clone());
        self.glance_at_acls(&[filter]).await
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
            let filters = self.core().ask_any(request).await?.filters;
            let deleted: Vec<Acl> = filters.into_iter().flat_map(|filter| filter.acls).collect();
            if is_repeated && deleted.is_empty() {
                return Ok::<_, AdminError>(before.to_vec());
            }
            Ok(deleted)
        };
        let deleted = lost_responses::until_certain(self, repetition, attempt).await?;
        Ok(deleted.unwrap_or_default())
    }

    /// The rules that any of the filters selects.
    async fn glance_at_acls(&self, filters: &[AclFilter]) -> Option<Vec<Acl>> {
        let filter = match filters {
            [only] => only.clone(),
            _ => AclFilter::ALL,
        };
        let mut acls = lost_responses::glance(self, &m::DescribeAclsRequest { filter })
            .await?
            .acls;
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
        Ok(self.core().ask_any(&request).await?.acls)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_counts_as_new_once_and_only_if_it_did_not_exist() {
        let wanted = ["old", "new", "new"].map(|name| Acl {
            principal: "User:ann".to_owned(),
            permission: m::AclPermission::Allow,
            operation: m::AclOperation::Read,
            resource: m::ResourceKind::Topic,
            pattern: m::AclPattern::Literal,
            name: name.to_owned(),
        });
        assert_eq!(count_new(&wanted, &wanted[..1]), 1);
        assert_eq!(count_new(&wanted, &wanted), 0);
    }
}
