//! WriteMarkers without a fence. Programs build this type as a literal, so it cannot get the field of version 2.

use crate::api_key::{ApiKey, Request};
use crate::codec::{ApiVersion, DecodeError, Decoder, Encoder, Wire};
use crate::ids::{NodeId, PartitionId};
use crate::messages::{FencedMarkersRequest, TransactionMarker, WriteMarkersResponse};
use crate::schema::{Schema, Type};

/// A [`FencedMarkersRequest`] without a fence.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct WriteMarkersRequest {
    /// The partition of `__transactions` whose leader sends the markers.
    pub coordinator: PartitionId,
    /// One element for each transaction.
    pub markers: Vec<TransactionMarker>,
}

impl Wire for WriteMarkersRequest {
    const SIZE_MIN: usize = FencedMarkersRequest::SIZE_MIN;

    fn encode(&self, out: &mut Encoder, version: ApiVersion) {
        let request = FencedMarkersRequest {
            coordinator: self.coordinator,
            markers: self.markers.clone(),
            fence: None,
        };
        request.encode(out, version);
    }

    fn decode(input: &mut Decoder, version: ApiVersion) -> Result<Self, DecodeError> {
        let request = FencedMarkersRequest::decode(input, version)?;
        Ok(Self {
            coordinator: request.coordinator,
            markers: request.markers,
        })
    }

    fn describe(schema: &mut Schema) -> Type {
        FencedMarkersRequest::describe(schema)
    }
}

impl Request for WriteMarkersRequest {
    const API: ApiKey = ApiKey::WriteMarkers;
    type Response = WriteMarkersResponse;

    fn sender(&self) -> Option<NodeId> {
        None
    }
}
