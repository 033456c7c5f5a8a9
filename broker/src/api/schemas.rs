//! CallRegistry: a request to the [schema registry](crate::service::schemas).

use std::sync::Arc;

use highwater_protocol::messages::CallRegistryRequest;

use super::Response;
use super::{Call, Handle};
use crate::service::eventual::Eventual;
use crate::service::schemas::call;

impl Handle for CallRegistryRequest {
    fn handle(self, incoming: Call<'_, Self>) -> Eventual<Response> {
        let (shared, origin) = (Arc::clone(incoming.shared), incoming.peer.origin());
        incoming.later(async move { Ok(call(&shared, Some(&origin), self).await) })
    }
}
