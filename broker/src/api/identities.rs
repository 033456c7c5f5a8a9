//! DescribeUsers, ListDeletedUsers and DescribeTokens. None shows a key or a digest.

use std::collections::BTreeSet;

use highwater_protocol::messages::{
    DeletedUser, DescribeTokensRequest, DescribeTokensResponse, DescribeUsersRequest,
    DescribeUsersResponse, ListDeletedUsersRequest, ListDeletedUsersResponse,
};

use super::Response;
use super::{Call, Handle};
use crate::controller::identities::{describe_token, describe_user};
use crate::service::eventual::Eventual;

impl Handle for DescribeUsersRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let image = call.shared.cluster.metadata.image();
        let names: Option<BTreeSet<_>> = self.names.map(BTreeSet::from_iter);
        let users = image.security().identities().users();
        let users = users
            .filter(|(name, _)| names.as_ref().is_none_or(|names| names.contains(*name)))
            .map(|(name, user)| describe_user(name, user))
            .collect();
        call.now(DescribeUsersResponse { users })
    }
}

impl Handle for ListDeletedUsersRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let image = call.shared.cluster.metadata.image();
        let deletions = image.security().identities().deletions();
        let users = deletions.map(|(name, at)| DeletedUser::new(name.to_owned(), at));
        call.now(ListDeletedUsersResponse::new(users.collect()))
    }
}

impl Handle for DescribeTokensRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let image = call.shared.cluster.metadata.image();
        let tokens = image.security().identities().tokens();
        let tokens = tokens
            .filter(|(_, token)| self.user.as_deref().is_none_or(|user| *token.user == *user))
            .map(|(name, token)| describe_token(name, token))
            .collect();
        call.now(DescribeTokensResponse { tokens })
    }
}
