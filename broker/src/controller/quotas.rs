//! The controller sets quotas.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_coordination::cluster_image::ClusterImage;
use highwater_coordination::controller::quotas::{alter_quotas, checked_quota};
use highwater_protocol::messages::{AlterQuotasRequest, AlterQuotasResponse};
use highwater_replica::refusal::Refusal;

use super::Controller;
use crate::controller::client::{ControllerRequest, IsVisible};

impl ControllerRequest for AlterQuotasRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Result<AlterQuotasResponse, Refusal> {
        let change =
            controller.change(move |situation| Ok(alter_quotas(situation.image, &self.quotas)?));
        Ok(change.await?.0)
    }

    fn is_visible(&self, _: &ClusterImage) -> Option<IsVisible<AlterQuotasResponse>> {
        let wanted = self
            .quotas
            .iter()
            .filter_map(|quota| checked_quota(quota).ok());
        // Of several values for one limit, the last counts.
        let wanted = wanted.map(|quota| {
            (
                (quota.entity as u8, quota.name.clone(), quota.limit as u8),
                quota,
            )
        });
        let wanted: BTreeMap<_, _> = wanted.collect();
        Some(Box::new(move |_, image| {
            wanted
                .values()
                .all(|quota| image.security().quotas().stored(quota) == quota.value)
        }))
    }
}
