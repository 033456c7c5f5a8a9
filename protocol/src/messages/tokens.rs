//! CreateToken, RevokeToken and DescribeTokens: bearer tokens for the admin endpoint.

use crate::codec::wire_struct;
use crate::ids::Timestamp;
use crate::masked::Masked;

wire_struct! {
    /// Stores the digest of a token that the client has made.
    pub struct CreateTokenRequest {
        /// The name under which the token is listed and revoked.
        pub name: String;
        /// The user as whom the bearer acts.
        pub user: String;
        /// SHA-256 of the token.
        pub digest: Masked;
        /// The end of its validity; none: until it is revoked.
        pub expires: Option<Timestamp>;
    }
}

wire_struct! {
    /// The token is stored.
    pub struct CreateTokenResponse {
        /// The token.
        pub token: TokenDescription;
    }
}

wire_struct! {
    /// A token, without its digest.
    pub struct TokenDescription non_exhaustive {
        /// The name.
        pub name: String;
        /// The user as whom the bearer acts.
        pub user: String;
        /// The end of its validity; none: until it is revoked.
        pub expires: Option<Timestamp>;
    }
}

wire_struct! {
    /// Revokes a token.
    pub struct RevokeTokenRequest {
        /// The name.
        pub name: String;
    }
}

wire_struct! {
    /// The token is revoked.
    pub struct RevokeTokenResponse {
        /// The token.
        pub token: TokenDescription;
    }
}

wire_struct! {
    /// Lists tokens.
    pub struct DescribeTokensRequest {
        /// Only those of this user; none: all.
        pub user: Option<String>;
    }
}

wire_struct! {
    /// The tokens.
    pub struct DescribeTokensResponse {
        /// By name, including those that have expired.
        pub tokens: Vec<TokenDescription>;
    }
}
