//! DescribeQuotas, and MeasureStorage.

use std::collections::BTreeMap;

use highwater_cluster::metadata::authorizer::prefixes;
use highwater_protocol::internal_topics::is_internal;
use highwater_protocol::messages::{
    DescribeQuotasRequest, DescribeQuotasResponse, MeasureStorageRequest, MeasureStorageResponse,
};

use super::Response;
use super::{Call, Handle};
use crate::service::eventual::Eventual;
use crate::shared::replicas::Replicas;

impl Handle for DescribeQuotasRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let image = call.shared.cluster.metadata.image();
        let quotas = image.security().quotas();
        call.now(DescribeQuotasResponse {
            quotas: quotas.iter().collect(),
            full: quotas.full().into_iter().cloned().collect(),
        })
    }
}

impl Handle for MeasureStorageRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let measured = measure(&call.shared.replicas, &self);
        call.now(measured)
    }
}

/// The bytes of the logs that this broker leads, for each prefix. Records count once, whether local or in the store.
pub(crate) fn measure(
    replicas: &Replicas,
    request: &MeasureStorageRequest,
) -> MeasureStorageResponse {
    let places: BTreeMap<String, usize> = request.prefixes.iter().cloned().zip(0..).collect();
    let mut bytes = vec![0; request.prefixes.len()];
    for partition in replicas.partitions.online() {
        let topic = partition.topic().as_str();
        if partition.leads_in().is_some() && !is_internal(topic) {
            for (_, place) in prefixes(&places, topic) {
                bytes[*place] += partition.retained_bytes();
            }
        }
    }
    MeasureStorageResponse { bytes }
}
