//! ListConfigResources: the topics, brokers and groups whose settings a client can ask for.

use futures_util::future::join_all;
use highwater_kafka::error::codes::{COORDINATOR_NOT_AVAILABLE, UNSUPPORTED_VERSION};
use highwater_kafka::messages::list_config_resources::{
    ConfigResource, ListConfigResourcesRequest, ListConfigResourcesResponse,
};
use highwater_protocol::internal_topics::is_internal;
use highwater_protocol::messages::{ListQueuesRequest, ResourceKind};

use super::broker_loggers::BROKER_LOGGER;
use super::cluster::endpoints;
use super::configs::{BROKER, GROUP, TOPIC};
use super::{Deferred, Handlers};
use crate::service::cluster_client::ClusterClient;

/// The remaining type of resources.
const CLIENT_METRICS: i8 = 16;
const TYPES: [i8; 5] = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];

impl Deferred for ListConfigResourcesRequest {
    async fn respond(self, handlers: &Handlers) -> ListConfigResourcesResponse {
        let wanted: &[i8] = match handlers.to.version {
            0 => &[CLIENT_METRICS],
            _ if self.resource_types.is_empty() => &TYPES,
            _ => &self.resource_types,
        };
        let mut response = ListConfigResourcesResponse::default();
        if !wanted.iter().all(|kind| TYPES.contains(kind)) {
            response.error_code = UNSUPPORTED_VERSION;
            return response;
        }
        if wanted.contains(&BROKER) {
            let brokers = endpoints(&handlers.shared, &handlers.client_listener).into_iter();
            let brokers = brokers.map(|broker| ConfigResource {
                resource_name: broker.node_id.to_string(),
                resource_type: BROKER,
            });
            response.config_resources.extend(brokers);
        }
        if wanted.contains(&TOPIC) {
            let image = handlers.shared.cluster.metadata.image();
            let names = image.topics().map(|topic| topic.name.as_str());
            let names = names.filter(|name| !is_internal(name));
            let topics = names.map(|name| ConfigResource {
                resource_name: name.to_owned(),
                resource_type: TOPIC,
            });
            response.config_resources.extend(topics);
        }
        if wanted.contains(&GROUP) {
            let cluster = ClusterClient::for_request(&handlers.shared);
            let request = ListQueuesRequest {
                with_reserved: true,
            };
            let brokers = cluster.brokers().into_iter();
            for listed in join_all(brokers.map(|node| cluster.ask(node, &request))).await {
                // A coordinator that is away does not fail a request for all types.
                let is_complete = listed.as_ref().is_ok_and(|listed| listed.loading == 0);
                if !is_complete && !self.resource_types.is_empty() {
                    response.error_code = COORDINATOR_NOT_AVAILABLE;
                }
                for one in listed.map(|listed| listed.queues).unwrap_or_default() {
                    response.config_resources.push(ConfigResource {
                        resource_name: one.queue,
                        resource_type: GROUP,
                    });
                }
            }
        }
        let permissions = handlers.permissions();
        response
            .config_resources
            .retain(|one| match one.resource_type {
                TOPIC => !permissions.is_hidden((ResourceKind::Topic, &one.resource_name)),
                GROUP => !permissions.is_hidden((ResourceKind::Group, &one.resource_name)),
                _ => true,
            });
        response
    }
}
