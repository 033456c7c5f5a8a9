//! The cluster's schema registry, called with the permissions of this node.

use std::sync::Arc;

use bytes::Bytes;
use highwater_protocol::messages::CallRegistryRequest;
use highwater_schemas::rest::{Api, Failure};

use crate::shared::Shared;

pub(crate) struct OwnRegistry {
    shared: Arc<Shared>,
}

impl OwnRegistry {
    pub(crate) fn of(shared: &Arc<Shared>) -> Self {
        Self {
            shared: Arc::clone(shared),
        }
    }
}

impl Api for OwnRegistry {
    async fn send(&self, method: &str, target: &str, body: Bytes) -> Result<(u16, Bytes), Failure> {
        let request = CallRegistryRequest {
            method: method.to_owned(),
            target: target.to_owned(),
            body,
            is_relayed: false,
        };
        let response = super::schemas::call(&self.shared, None, request).await;
        Ok((response.status, response.body))
    }
}
