//! ApiVersions: what this broker supports.

use highwater_kafka::api::{ApiKey, encode_response};
use highwater_kafka::error::codes::{NONE, UNSUPPORTED_VERSION};
use highwater_kafka::messages::api_versions::{
    ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
};

use super::{HandleKafka, KafkaCall, Recipient, cut};
use crate::api::Response;
use crate::service::eventual::Eventual;
use crate::telemetry::metrics::Metrics;

/// A feature that clients use only if all brokers have it.
struct Feature {
    name: &'static str,
    level: i16,
}

/// Every build that can be in the cluster has them.
const FEATURES: [Feature; 3] = [
    // Consumer groups whose coordinator assigns the partitions (KIP-848).
    Feature {
        name: "group.version",
        level: 1,
    },
    // Partitions join a transaction with their first records, and each transaction has an epoch of its own (KIP-890).
    Feature {
        name: "transaction.version",
        level: 2,
    },
    // Share groups (KIP-932).
    Feature {
        name: "share.version",
        level: 1,
    },
];

impl HandleKafka for ApiVersionsRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        if let Some(client) = &mut call.peer.client
            && !self.client_software_name.is_empty()
        {
            let [name, version] =
                [&self.client_software_name, &self.client_software_version].map(|text| cut(text));
            if client.version.is_empty() {
                call.shared.metrics.kafka().connected(&name);
            }
            client.version = format!("{name} {version}");
        }
        let api_keys = ApiKey::ALL.iter().map(|api| {
            let versions = api.announced();
            ApiVersion {
                api_key: api.number(),
                min_version: *versions.start(),
                max_version: *versions.end(),
            }
        });
        let supported = FEATURES.iter().map(|feature| SupportedFeatureKey {
            name: feature.name.to_owned(),
            min_version: 0,
            max_version: feature.level,
        });
        let finalized = FEATURES.iter().map(|feature| FinalizedFeatureKey {
            name: feature.name.to_owned(),
            max_version_level: feature.level,
            min_version_level: feature.level,
        });
        let epoch = call.shared.cluster.metadata.index();
        let response = ApiVersionsResponse {
            error_code: NONE,
            api_keys: api_keys.collect(),
            // Clients with version 3 fail at a minimum of 0 (KAFKA-17492).
            supported_features: match call.to.version {
                ..4 => Vec::new(),
                4.. => supported.collect(),
            },
            finalized_features_epoch: i64::try_from(epoch).unwrap_or(i64::MAX),
            finalized_features: finalized.collect(),
            ..ApiVersionsResponse::default()
        };
        call.now::<Self>(&response)
    }
}

/// The response to a version of ApiVersions that is newer than this broker: in the layout that every client reads, and
/// with nothing but the range from which the client has to choose.
pub(super) fn unsupported(metrics: &Metrics, to: Recipient) -> Eventual<Response> {
    let api = ApiKey::ApiVersions;
    let response = ApiVersionsResponse {
        error_code: UNSUPPORTED_VERSION,
        api_keys: vec![ApiVersion {
            api_key: api.number(),
            min_version: *api.versions().start(),
            max_version: *api.versions().end(),
        }],
        ..ApiVersionsResponse::default()
    };
    let elapsed = to.received.elapsed();
    metrics.kafka().answered(api, to.version, elapsed);
    let slices = encode_response(api, 0, to.correlation_id, &response);
    Eventual::Ready(Response::new(slices))
}
