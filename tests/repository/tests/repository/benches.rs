//! The inputs of the micro-benchmarks.

use highwater_benches::{BATCH_BYTES, VALUE_BYTES, batch};
use highwater_protocol::compression::Compression;
use highwater_protocol::record_batch::verify_batch;

#[test]
fn the_record_batches_used_by_benchmarks_are_valid() {
    for value_bytes in VALUE_BYTES {
        let batch = batch(Compression::None, value_bytes, BATCH_BYTES);
        assert!(verify_batch(&batch).is_ok());
        assert!(batch.len() > BATCH_BYTES / 2 && batch.len() < BATCH_BYTES + 100);
    }
}
