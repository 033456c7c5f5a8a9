//! `DescribeThrottles`: the limits on the rate of reassignments.

use highwater_protocol::messages::{DescribeThrottlesRequest, DescribeThrottlesResponse};

use super::{Answer, Call, Handle};

impl Handle for DescribeThrottlesRequest {
    fn handle(self, call: Call<'_, Self>) -> Answer {
        let applied = call.shared.cluster.quorum.applied();
        let throttles = applied.image.throttles().all().cloned().collect();
        call.now(DescribeThrottlesResponse { throttles })
    }
}
