//! The clocks, disk reports and settings in heartbeats: the controller hears them, and answers with the cluster's time.

use std::sync::Arc;

use highwater_cluster::controller::broker_settings::store_report;
use highwater_protocol::messages::BrokerHeartbeatRequest;

use super::brokers::respond_to_heartbeat;
use super::{Controller, policy_settings};
use crate::cluster::lease;
use crate::controller::client::{ControllerRequest, Outcome};
use crate::resources::spawn;

impl ControllerRequest for BrokerHeartbeatRequest {
    async fn carry_out(mut self, controller: &Arc<Controller>) -> Outcome<Self> {
        let (term, arrived) = (controller.term()?, lease::now());
        let (node, epoch, clock) = (self.node_id, self.broker_epoch, self.clock);
        // The settings of a broker count before it gets a lease.
        if let Some(settings) = self.settings.take() {
            let store =
                controller.change_image(move |image| store_report(image, node, epoch, &settings));
            store.await?;
        }
        // Before the rest, because the clock of a heartbeat that is refused must not count.
        let disk = self.disk.take();
        let mut response = respond_to_heartbeat(controller, self).await?;
        if let Some(report) = disk {
            // The response must not wait for the policy.
            let this = Arc::clone(controller);
            spawn::on(&controller.runtime, async move {
                this.ask_policy(move |policy, now| policy.on_disk_report(now, node, epoch, report))
                    .await;
            });
        }
        let image = controller.image();
        let mut heard = controller.heard_clocks.lock();
        let policy = policy_settings(&controller.agreed.at(&image));
        heard.configure(policy.session_ms, policy.healing.after_ms);
        if let Some(clock) = clock {
            heard.hear(term, node, clock, arrived);
        }
        let own = controller.clock.of_machine();
        response.medians = Some(heard.medians(&image, controller.me, own, lease::now()));
        Ok(response)
    }
}
