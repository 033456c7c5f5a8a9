#![no_main]

use highwater_schemas::{SchemaType, fuzzing};

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzzing::schemas(SchemaType::Protobuf, data));
