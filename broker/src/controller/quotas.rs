//! The controller sets quotas.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_cluster::controller::quotas::{alter_quotas, checked_quota};
use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::messages::{AlterQuotasRequest, AlterQuotasResponse, Quota};

use super::Controller;
use crate::controller::client::{ControllerRequest, IsVisible, Outcome};

impl ControllerRequest for AlterQuotasRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        let change = controller.change_image(move |image| alter_quotas(image, &self.quotas));
        Ok(change.await?)
    }

    fn is_visible(&self, _: &ClusterImage) -> Option<IsVisible<AlterQuotasResponse>> {
        let wanted = self.quotas.iter();
        let wanted = wanted.filter_map(|quota| checked_quota(quota).ok());
        // Of several values for one limit, the last counts.
        let key = |quota: &Quota| (quota.entity as u8, quota.name.clone(), quota.limit as u8);
        let wanted: BTreeMap<_, _> = wanted.map(|quota| (key(&quota), quota)).collect();
        Some(Box::new(move |_, image| {
            let is_stored = |quota: &Quota| image.security().quotas().stored(quota) == quota.value;
            wanted.values().all(is_stored)
        }))
    }
}
