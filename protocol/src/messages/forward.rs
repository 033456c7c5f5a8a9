//! Forward: a broker passes a request on to the controller, and says whose it is.

use bytes::Bytes;

use crate::codec::wire_struct;
use crate::masked::Masked;

wire_struct! {
    /// A client's request to the controller, with what the client has proved to the broker that forwards it.
    pub struct ForwardRequest {
        /// The client, such as `User:alice`; `Node:3` if the broker asks for itself.
        pub principal: String;
        /// The groups that its identity provider names.
        pub groups: Vec<String>;
        /// Whether it has shown the broker's `admin.token`.
        pub is_local_administrator: bool;
        /// Its address and port, for the audit log.
        pub address: Option<String>;
        /// `StoredKey` of the password with which it has logged in, or the digest of its token. The controller changes nothing if that is no longer valid.
        pub proof: Option<Masked>;
        /// The frame of the request, without its length.
        pub request: Bytes;
    }
}

wire_struct! {
    /// The response of the controller.
    pub struct ForwardResponse {
        /// The frame of the response, without its length.
        pub response: Bytes;
    }
}
