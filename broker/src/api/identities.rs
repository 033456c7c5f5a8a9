//! DescribeUsers and DescribeTokens. Neither shows a key or a digest.

use std::collections::BTreeSet;

use highwater_coordination::identities::{Token, User};
use highwater_protocol::messages::{
    DescribeTokensRequest, DescribeTokensResponse, DescribeUsersRequest, DescribeUsersResponse,
    PasswordDescription, TokenDescription, UserDescription,
};

use super::{Answer, Call, Handle};

pub(crate) fn describe_user(name: &str, user: &User) -> UserDescription {
    let passwords = user.passwords.iter().map(|keys| PasswordDescription {
        hash: keys.hash,
        iterations: keys.iterations,
    });
    UserDescription {
        name: name.to_owned(),
        administrator: user.administrator,
        passwords: passwords.collect(),
    }
}

pub(crate) fn describe_token(name: &str, token: &Token) -> TokenDescription {
    TokenDescription {
        name: name.to_owned(),
        user: token.user.to_string(),
        expires: token.expires,
    }
}

impl Handle for DescribeUsersRequest {
    fn handle(self, call: Call<'_, Self>) -> Answer {
        let image = call.shared.metadata.image();
        let names: Option<BTreeSet<_>> = self.names.map(BTreeSet::from_iter);
        let users = image.security().identities().users();
        let users = users
            .filter(|(name, _)| names.as_ref().is_none_or(|names| names.contains(*name)))
            .map(|(name, user)| describe_user(name, user))
            .collect();
        call.now(DescribeUsersResponse { users })
    }
}

impl Handle for DescribeTokensRequest {
    fn handle(self, call: Call<'_, Self>) -> Answer {
        let image = call.shared.metadata.image();
        let tokens = image.security().identities().tokens();
        let tokens = tokens
            .filter(|(_, token)| self.user.as_deref().is_none_or(|user| *token.user == *user))
            .map(|(name, token)| describe_token(name, token))
            .collect();
        call.now(DescribeTokensResponse { tokens })
    }
}
