//! Sets and removes quotas.

use crate::codec::message;

message! {
    AlterClientQuotasRequest {
        entries: Vec<EntryData>;
        validate_only: bool;
    }

    EntryData {
        entity: Vec<EntityData>;
        ops: Vec<OpData>;
    }

    EntityData {
        entity_type: String;
        entity_name: Option<String>;
    }

    OpData {
        key: String;
        value: f64;
        remove: bool;
    }

    AlterClientQuotasResponse {
        throttle_time_ms: i32;
        entries: Vec<EntryResult>;
    }

    EntryResult {
        error_code: i16;
        error_message: Option<String>;
        entity: Vec<EntityData>;
    }
}
