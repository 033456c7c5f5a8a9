//! The APIs of release 0.3.0. Programs match [`ApiKey`] without a wildcard, so only [`crate::api`] has the later ones.

use std::fmt;

use crate::api;
pub use crate::api::table::ApiKey;
pub use crate::api::{AnsweredBy, AskedBy, Needs, Repeat};
use crate::codec::Wire;
use crate::ids::NodeId;

/// A request whose API has an [`ApiKey`]. Each is an [`api::Request`], too.
pub trait Request: Wire + fmt::Debug + PartialEq {
    /// The API of the request.
    const API: ApiKey;
    /// The body of the response.
    type Response: Wire + fmt::Debug + PartialEq;

    /// The broker that the request names as its sender, if it does. It must be the node that Hello
    /// named on the same connection, because a broker may only send reports about itself.
    fn sender(&self) -> Option<NodeId>;
}

impl<R: Request> api::Request for R {
    const API: api::Api = <R as Request>::API.api();
    type Response = <R as Request>::Response;

    fn sender(&self) -> Option<NodeId> {
        <R as Request>::sender(self)
    }
}
