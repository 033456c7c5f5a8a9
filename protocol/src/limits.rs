//! Every hard bound of the product, in the bottom crate so that everyone may use it.

/// Largest frame a broker accepts by default, length field not counted, in bytes.
pub const FRAME_BYTES_MAX_DEFAULT: u32 = 64 << 20;
/// Largest frame that can be configured at all, in bytes.
pub const FRAME_BYTES_MAX_LIMIT: u32 = 1 << 30;
/// Largest record batch that a topic accepts by default (`max.message.bytes`), header included, in bytes.
pub const BATCH_BYTES_MAX_DEFAULT: u32 = 2 << 20;
/// Size of the batches that a producer fills by default, without the header, in bytes.
pub const PRODUCER_BATCH_BYTES_DEFAULT: u32 = 1 << 20;
/// Largest record batch that can be configured, in bytes.
pub const BATCH_BYTES_MAX_LIMIT: u32 = 256 << 20;
/// Space that a dead-letter topic gets for the headers which a queue adds to a record, in bytes.
pub const DEAD_LETTER_HEADERS_BYTES: u64 = 64 << 10;
/// Most partitions of one topic.
pub const PARTITIONS_PER_TOPIC_MAX: u32 = 100_000;
/// Most replicas that a broker holds: each is a directory, files, and memory.
pub const REPLICAS_PER_BROKER_MAX: u32 = 20_000;
/// Most elements that the arrays of one request may have together: enough to name every partition of
/// the largest topic.
pub const REQUEST_ELEMENTS_MAX: usize = 1 << 17;
/// Longest group id or transactional id that counts as one id towards the limits of a coordinator, in bytes.
pub const TRANSACTIONAL_ID_BYTES_MAX: usize = 255;
/// Longest group id or transactional id, in bytes.
pub const LONG_ID_BYTES_MAX: usize = i16::MAX as usize;
/// Longest text value in a broker's configuration, in bytes.
pub const CONFIG_VALUE_BYTES_MAX: usize = 4096;
/// Most record bytes that a reader will let one compressed batch unfold to, by default.
pub const DECOMPRESSED_BYTES_MAX_DEFAULT: usize = 128 << 20;
/// TCP port of the protocol by default.
pub const PORT_DEFAULT: u16 = 7171;
/// TCP port of the admin HTTP endpoint by default.
pub const ADMIN_PORT_DEFAULT: u16 = 7180;

const _: () = assert!(REQUEST_ELEMENTS_MAX > PARTITIONS_PER_TOPIC_MAX as usize);
const _: () = assert!(FRAME_BYTES_MAX_DEFAULT <= FRAME_BYTES_MAX_LIMIT);
const _: () = assert!(PRODUCER_BATCH_BYTES_DEFAULT < BATCH_BYTES_MAX_DEFAULT);
const _: () = assert!(BATCH_BYTES_MAX_DEFAULT < FRAME_BYTES_MAX_DEFAULT);
const _: () = assert!(BATCH_BYTES_MAX_LIMIT < FRAME_BYTES_MAX_LIMIT);

/// Longest name of a user or a token, in bytes.
pub const USER_NAME_BYTES_MAX: usize = 256;

/// Iterations of PBKDF2 for a password. RFC 7677 demands the lowest; the highest bounds what a login with PLAIN costs a broker.
pub const SCRAM_ITERATIONS: std::ops::RangeInclusive<u32> = 4096..=65_536;

/// Size of the salt of a password, in bytes.
pub const SCRAM_SALT_BYTES: std::ops::RangeInclusive<usize> = 8..=256;

/// `min.insync.replicas = auto` for a partition with this number of replicas.
#[must_use]
pub const fn isr_min_auto(replicas: usize) -> u16 {
    if replicas >= 3 { 2 } else { 1 }
}
