//! `DescribeAcls`: lists the rules of access.

use std::sync::Arc;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};
use highwater_replica::api_error::ApiError;

use super::Response;
use super::{Call, Handle};
use crate::resources::spawn;
use crate::service::eventual::Eventual;

impl Handle for DescribeAclsRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let (image, lock) = (
            call.shared.cluster.metadata.image(),
            Arc::clone(&call.peer.disk_lock),
        );
        call.later(async move {
            // 100,000 rules would hold up a network thread. One list at a time for each connection.
            let _guard = lock.lock().await;
            let listed = spawn::blocking(move || {
                let acls = image.security().acls().iter();
                acls.filter(|acl| self.filter.selects(acl)).collect()
            });
            let acls = listed.await.map_err(|error| ApiError {
                code: ErrorCode::Internal,
                message: format!("the rules could not be listed: {error}"),
            })?;
            Ok(DescribeAclsResponse { acls })
        })
    }
}
