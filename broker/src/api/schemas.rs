//! CallRegistry: a request to the [schema registry](crate::service::schemas).

use std::sync::Arc;

use highwater_protocol::messages::CallRegistryRequest;

use super::{Answer, Call, Handle};
use crate::service::schemas::call;

impl Handle for CallRegistryRequest {
    fn handle(self, incoming: Call<'_, Self>) -> Answer {
        let (shared, origin) = (Arc::clone(incoming.shared), incoming.peer.origin());
        incoming.later(async move { Ok(call(&shared, Some(&origin), self).await) })
    }
}
