//! The controller sets throttles of moves.

use std::collections::HashMap;
use std::sync::Arc;

use highwater_cluster::controller::throttles::alter_throttles;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::messages::{AlterThrottlesRequest, AlterThrottlesResponse};

use super::Controller;
use crate::controller::client::{ControllerRequest, IsVisible, Outcome};

impl ControllerRequest for AlterThrottlesRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        let change = controller.change_image(move |image| alter_throttles(image, &self));
        Ok(change.await?)
    }

    fn is_visible(&self, _: &ClusterImage) -> Option<IsVisible<AlterThrottlesResponse>> {
        if self.validate_only {
            return None;
        }
        // Of several rates for one throttle, the last counts.
        let wanted = self.throttles.iter();
        let wanted = wanted.map(|one| ((one.node_id, one.kind), one.bytes_per_second));
        let wanted: HashMap<_, _> = wanted.collect();
        Some(Box::new(move |_, image| {
            let mut wanted = wanted.iter();
            wanted.all(|((node_id, kind), rate)| image.throttles().stored(*node_id, *kind) == *rate)
        }))
    }
}
