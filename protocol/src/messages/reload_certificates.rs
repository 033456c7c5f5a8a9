//! ReloadCertificates: one broker reads its certificate files now, instead of at its next periodic check.

use crate::codec::wire_struct;
use crate::ids::Timestamp;

wire_struct! {
    /// Reads the certificates, keys, trusted authorities and revocation lists again.
    pub struct ReloadCertificatesRequest {
        /// Reserved, false.
        pub reserved: bool;
    }
}

wire_struct! {
    /// The files are in force.
    pub struct ReloadCertificatesResponse {
        /// Whether they differ from those that were in force before.
        pub changed: bool;
        /// The earliest end among the certificates of the broker and its trust files.
        pub expires: Timestamp;
    }
}
