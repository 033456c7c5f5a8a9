//! `DescribeThrottles`: the limits on the rate of reassignments.

use highwater_protocol::messages::{DescribeThrottlesRequest, DescribeThrottlesResponse};

use super::Response;
use super::{Call, Handle};
use crate::service::eventual::Eventual;

impl Handle for DescribeThrottlesRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let applied = call.shared.cluster.quorum.applied();
        let throttles = applied.image.throttles().all().cloned().collect();
        call.now(DescribeThrottlesResponse { throttles })
    }
}
