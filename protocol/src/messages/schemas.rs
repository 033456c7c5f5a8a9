//! CallRegistry and AllocateSchemaIds: the schema registry.

use bytes::Bytes;

use crate::codec::wire_struct;

wire_struct! {
    /// A request of the registry's HTTP API, with the login of this connection.
    pub struct CallRegistryRequest {
        /// `GET`, `POST`, `PUT` or `DELETE`.
        pub method: String;
        /// The path and the query, percent-encoded.
        pub target: String;
        /// JSON, or nothing.
        pub body: Bytes;
        /// Whether a broker has passed the request on to the coordinator, which passes it on no further.
        pub is_relayed: bool;
    }
}

wire_struct! {
    /// The registry's response.
    pub struct CallRegistryResponse {
        /// The HTTP status.
        pub status: u16;
        /// JSON, or the text of a schema.
        pub body: Bytes;
        /// If the response may be cached: it holds for everybody who may read this subject.
        pub valid_for: Option<String>;
    }
}

wire_struct! {
    /// Reserves ids for schemas, and creates the registry's topic on first use.
    pub struct AllocateSchemaIdsRequest {
        /// No id below this one is ever reserved again. 0 only asks whether the registry exists.
        pub lowest: u32;
        /// How many; may be 0.
        pub count: u32;
    }
}

wire_struct! {
    /// The ids belong to the sender.
    pub struct AllocateSchemaIdsResponse {
        /// The first of them; 0 if the registry does not exist.
        pub first: u32;
    }
}
