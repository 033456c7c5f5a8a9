//! The rules of permissions over HTTP. The names are those of `highwater acl … -o json`.

use axum::response::IntoResponse;
use axum::{Extension, Json};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{
    Acl, AclFilter, AclOperation, AclPattern, AclPermission, CreateAclsRequest, DeleteAclsRequest,
    DescribeAclsRequest, ResourceKind,
};
use serde::Deserialize;
use serde_json::json;

use super::routes::{Posted, Reply};
use super::words::{Parameters, Word, parameters};
use super::{AdminError, Visit};

/// The body of `POST /v1/acls`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewAcls {
    acls: Vec<NewAcl>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewAcl {
    principal: String,
    permission: Word<AclPermission>,
    operation: Word<AclOperation>,
    resource: Word<ResourceKind>,
    pattern: Word<AclPattern>,
    name: String,
}

/// The query of `GET` and `DELETE`. An unknown parameter is an error: ignoring it would select more rules.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Filter {
    principal: Option<String>,
    permission: Option<Word<AclPermission>>,
    operation: Option<Word<AclOperation>>,
    resource: Option<Word<ResourceKind>>,
    pattern: Option<Word<AclPattern>>,
    name: Option<String>,
    #[serde(default)]
    covering: bool,
}

fn filter(query: Parameters<Filter>) -> Result<AclFilter, AdminError> {
    let filter = parameters(query)?;
    Ok(AclFilter {
        principal: filter.principal,
        permission: filter.permission.map(|word| word.0),
        operation: filter.operation.map(|word| word.0),
        resource: filter.resource.map(|word| word.0),
        pattern: filter.pattern.map(|word| word.0),
        name: filter.name,
        covering: filter.covering,
    })
}

pub(super) async fn list(visit: Extension<Visit>, query: Parameters<Filter>) -> Reply {
    let filter = filter(query)?;
    Ok(Json(visit.ask(DescribeAclsRequest { filter }).await?).into_response())
}

pub(super) async fn create(visit: Extension<Visit>, new: Posted<NewAcls>) -> Reply {
    let acls = new?.0.acls.into_iter().map(|acl| Acl {
        principal: acl.principal,
        permission: acl.permission.0,
        operation: acl.operation.0,
        resource: acl.resource.0,
        pattern: acl.pattern.0,
        name: acl.name,
    });
    let acls = acls.collect();
    Ok(Json(visit.ask(CreateAclsRequest { acls }).await?).into_response())
}

pub(super) async fn delete(visit: Extension<Visit>, query: Parameters<Filter>) -> Reply {
    let filter = filter(query)?;
    if filter.principal.is_none() && filter.name.is_none() {
        let message = "a deletion must select rules by principal or by name";
        return Err(AdminError::of_broker(ErrorCode::InvalidRequest, message)
            .hint("GET with the same query lists the rules that DELETE removes"));
    }
    let filters = vec![filter];
    let deleted = visit.ask(DeleteAclsRequest { filters }).await?.filters;
    let acls: Vec<_> = deleted.into_iter().flat_map(|one| one.acls).collect();
    Ok(Json(json!({ "acls": acls })).into_response())
}
