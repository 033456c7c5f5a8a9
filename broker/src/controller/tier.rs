//! The controller changes pointers to the tier.

use std::sync::Arc;

use highwater_cluster::controller::tier::{commit_tier, drop_tier};
use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::messages::{CommitTierRequest, DropTierRequest, DropTierResponse};

use super::Controller;
use super::client::{ControllerRequest, IsVisible, Outcome};

impl ControllerRequest for CommitTierRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        let change = controller.change_image(move |image| commit_tier(image, &self));
        Ok(change.await?)
    }
}

impl ControllerRequest for DropTierRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        let change = controller.change_image(move |image| drop_tier(image, &self));
        Ok(change.await?)
    }

    fn is_visible(&self, _: &ClusterImage) -> Option<IsVisible<DropTierResponse>> {
        let id = self.topic_id;
        Some(Box::new(move |_, image| {
            image.topic_by_id(id).is_none_or(|topic| !topic.is_tiered())
        }))
    }
}
