//! `--acls`: the workload runs as an ordinary user, so that brokers check rules and count quotas for every request.

use std::path::Path;

use anyhow::Result;
use highwater_client::{
    Acl, AclOperation, AclPattern, AclPermission, Client, Quota, QuotaEntity, QuotaLimit,
    ResourceKind,
};
use highwater_security::pki::{Holder, Pki, YEAR, end_of};

use crate::tls::{act_as, admin};

const USER: &str = "bench";

/// A rate or size that no machine reaches.
const UNREACHED: u64 = 1 << 40;

/// Creates the quotas and `acls` rules, and lets the clients of this process be that user.
pub(crate) async fn restrict(seeds: &[String], dir: &Path, topic: &str, acls: u32) -> Result<()> {
    let pki = Pki::open(dir)?;
    act_as(&pki, &admin())?;
    let client = Client::connect(&seeds[0]).await?;
    let limits = [
        QuotaLimit::ProduceBytes,
        QuotaLimit::FetchBytes,
        QuotaLimit::Requests,
        QuotaLimit::Memory,
    ];
    let quotas = limits.map(|limit| Quota {
        entity: QuotaEntity::User,
        name: Some(USER.to_owned()),
        limit,
        value: Some(UNREACHED),
    });
    client.admin().alter_quotas(quotas).await?;
    let rule = |pattern, name| Acl {
        principal: format!("User:{USER}"),
        permission: AclPermission::Allow,
        operation: AclOperation::All,
        resource: ResourceKind::Topic,
        pattern,
        name,
    };
    let others = (1..acls).map(|number| rule(AclPattern::Prefixed, format!("{topic}.{number}.")));
    let rules = others.chain([rule(AclPattern::Literal, topic.to_owned())]);
    client.admin().create_acls(rules).await?;

    let user = Holder::User(USER.to_owned());
    pki.issue(&user, &[], end_of(&user, YEAR))?;
    act_as(&pki, &user)
}
