//! Requests to the controller that add and remove rules.

use std::sync::Arc;

use highwater_cluster::controller::acls::{create_acls, delete_acls};
use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
};

use super::Controller;
use crate::controller::client::{ControllerRequest, IsVisible, Outcome};

impl ControllerRequest for CreateAclsRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        let change = controller.change_image(move |image| create_acls(image, &self.acls));
        Ok(change.await?)
    }

    fn is_visible(&self, _: &ClusterImage) -> Option<IsVisible<CreateAclsResponse>> {
        let wanted = self.acls.clone();
        Some(Box::new(move |_, image| {
            let acls = image.security().acls();
            wanted.iter().all(|acl| acls.contains(acl))
        }))
    }
}

impl ControllerRequest for DeleteAclsRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        let change = controller.change_image(move |image| delete_acls(image, &self.filters));
        Ok(change.await?)
    }

    fn is_visible(&self, _: &ClusterImage) -> Option<IsVisible<DeleteAclsResponse>> {
        Some(Box::new(|response, image| {
            let mut deleted = response.filters.iter().flat_map(|filter| &filter.acls);
            !deleted.any(|acl| image.security().acls().contains(acl))
        }))
    }
}
