//! AlterUser, DeleteUser and DescribeUsers. ListDeletedUsers and EndCertificates carry deletions to another cluster.

use crate::codec::{wire_enum, wire_struct};
use crate::ids::Timestamp;
use crate::masked::Masked;

wire_enum! {
    /// The hash function of SCRAM.
    pub enum ScramHash {
        /// `SCRAM-SHA-256`
        Sha256 = 1,
        /// `SCRAM-SHA-512`
        Sha512 = 2,
    }
}

impl ScramHash {
    /// All of them.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// The name of the mechanism in SASL.
    #[must_use]
    pub const fn mechanism(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// The size of its keys in bytes.
    #[must_use]
    pub const fn key_bytes(self) -> usize {
        match self {
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }
}

wire_struct! {
    /// What a broker keeps of a password (RFC 5802). It is enough to check a login, and not enough to log in.
    pub struct PasswordKeys {
        /// The hash function.
        pub hash: ScramHash;
        /// Random bytes, 8 to 256 of them.
        pub salt: Masked;
        /// Iterations of PBKDF2, 4096 to 65536.
        pub iterations: u32;
        /// `StoredKey`, with which the broker checks the proof of a client.
        pub stored_key: Masked;
        /// `ServerKey`, with which the broker proves that it knows the user.
        pub server_key: Masked;
    }
}

wire_enum! {
    /// Whether the user of a change has to exist.
    pub enum UserPresence {
        /// The user is created if necessary.
        Any = 0,
        /// The user must not exist.
        Absent = 1,
        /// The user must exist.
        Present = 2,
    }
}

wire_struct! {
    /// Creates or changes a user.
    pub struct AlterUserRequest {
        /// The name, without `User:`.
        pub name: String;
        /// Whether the user has to exist.
        pub presence: UserPresence;
        /// Whether the user may do everything; none: unchanged, and false for a new user.
        pub administrator: Option<bool>;
        /// New passwords, at most one for each hash function.
        pub set: Vec<PasswordKeys>;
        /// The hash functions whose passwords are removed.
        pub remove: Vec<ScramHash>;
    }
}

wire_struct! {
    /// The user after the change.
    pub struct AlterUserResponse {
        /// The user.
        pub user: UserDescription;
    }
}

wire_struct! {
    /// A user, without keys.
    pub struct UserDescription non_exhaustive {
        /// The name, without `User:`.
        pub name: String;
        /// Whether the user may do everything.
        pub administrator: bool;
        /// The passwords, by hash function.
        pub passwords: Vec<PasswordDescription>;
    }
}

wire_struct! {
    /// A password, without keys.
    pub struct PasswordDescription non_exhaustive {
        /// The hash function.
        pub hash: ScramHash;
        /// Iterations of PBKDF2.
        pub iterations: u32;
    }
}

wire_struct! {
    /// Deletes a user with its tokens, its certificates and the rules that allow it something.
    pub struct DeleteUserRequest {
        /// The name, without `User:`.
        pub name: String;
    }
}

wire_struct! {
    /// The user is deleted.
    pub struct DeleteUserResponse {
        /// Number of tokens that were revoked.
        pub tokens: u32;
    }
}

wire_struct! {
    /// Lists users.
    pub struct DescribeUsersRequest {
        /// The names; none: all users.
        pub names: Option<Vec<String>>;
    }
}

wire_struct! {
    /// The users.
    pub struct DescribeUsersResponse {
        /// Those that exist, by name.
        pub users: Vec<UserDescription>;
    }
}

wire_struct! {
    /// The last deletion of a user. Its name may belong to a new user since.
    #[non_exhaustive]
    pub struct DeletedUser {
        /// The name, without `User:`.
        pub name: String;
        /// Certificates with this name that were issued until this time are refused.
        pub at: Timestamp;
    }
}

wire_struct! {
    /// Lists the deleted users.
    #[non_exhaustive]
    pub struct ListDeletedUsersRequest {
        /// Reserved, false.
        pub reserved: bool;
    }
}

wire_struct! {
    /// The deleted users.
    #[non_exhaustive]
    pub struct ListDeletedUsersResponse {
        /// Those that the cluster remembers, by name.
        pub users: Vec<DeletedUser>;
    }
}

wire_struct! {
    /// Ends certificates as these deletions did.
    #[non_exhaustive]
    pub struct EndCertificatesRequest {
        /// At most 1,000 deletions.
        pub users: Vec<DeletedUser>;
    }
}

wire_struct! {
    /// The certificates have ended.
    #[non_exhaustive]
    pub struct EndCertificatesResponse {
        /// Reserved, false.
        pub reserved: bool;
    }
}
