//! Users, and the tokens of the admin endpoint. Neither a password nor a token is sent: the client derives what the
//! brokers keep.

use futures_util::future::BoxFuture;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Timestamp;
use highwater_protocol::messages::{
    AlterUserRequest, CreateTokenRequest, DeleteUserRequest, DeletedUser, DescribeTokensRequest,
    DescribeUsersRequest, EndCertificatesRequest, ListDeletedUsersRequest, RevokeTokenRequest,
    ScramHash, TokenDescription, UserDescription, UserPresence,
};
use highwater_security::{Secret, scram, token};

use super::Admin;
use super::lost_responses::Repetition;
use crate::admin::lost_responses;
use crate::error::{AdminError, RequestError};
use crate::runtimes::need_runtime;

/// A new user, or what changes for one. Whatever is not named stays as it is.
#[derive(Debug, Clone)]
#[must_use]
pub struct UserChange {
    name: String,
    administrator: Option<bool>,
    /// `Some(None)` removes it.
    password: Option<Option<Secret>>,
}

impl UserChange {
    /// The user of this name, without `User:`.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            administrator: None,
            password: None,
        }
    }

    /// Sets the password, for SCRAM-SHA-256, SCRAM-SHA-512 and PLAIN. Connections that have logged in with the old one are
    /// closed.
    pub fn password(mut self, password: impl Into<Secret>) -> Self {
        self.password = Some(Some(password.into()));
        self
    }

    /// Removes the password. Certificates and tokens of the user stay valid.
    pub fn no_password(mut self) -> Self {
        self.password = Some(None);
        self
    }

    /// Whether the user may do everything.
    pub fn administrator(mut self, is_administrator: bool) -> Self {
        self.administrator = Some(is_administrator);
        self
    }

    fn into_request(self, presence: UserPresence) -> BoxFuture<'static, AlterUserRequest> {
        Box::pin(async move {
            let (set, remove) = match self.password {
                None => (Vec::new(), Vec::new()),
                Some(None) => (Vec::new(), ScramHash::ALL.into()),
                Some(Some(password)) => {
                    let keys =
                        tokio::task::spawn_blocking(move || scram::new_keys(&password)).await;
                    (keys.expect("the runtime of this task runs"), Vec::new())
                }
            };
            AlterUserRequest {
                name: self.name,
                presence,
                administrator: self.administrator,
                set,
                remove,
            }
        })
    }
}

impl Admin {
    /// Creates a user.
    ///
    /// # Errors
    /// [`AdminError`]; `IdentityExists` if the name is taken.
    pub async fn create_user(&self, user: UserChange) -> Result<UserDescription, AdminError> {
        need_runtime().map_err(RequestError::from)?;
        let request = user.into_request(UserPresence::Absent).await;
        Ok(self.ask(&request, |_| None).await?.user)
    }

    /// Changes a user. Users may change their own password.
    ///
    /// # Errors
    /// [`AdminError`]; `IdentityNotFound`, or `PreconditionFailed` if no administrator would be left.
    pub async fn alter_user(&self, change: UserChange) -> Result<UserDescription, AdminError> {
        need_runtime().map_err(RequestError::from)?;
        let request = change.into_request(UserPresence::Present).await;
        Ok(self.ask(&request, |_| None).await?.user)
    }

    /// Deletes a user with its tokens, its certificates and the rules that allow it something. Returns the number of tokens.
    ///
    /// # Errors
    /// [`AdminError`]; `IdentityNotFound`, or `PreconditionFailed` for the last administrator.
    pub async fn delete_user(&self, name: impl Into<String>) -> Result<u32, AdminError> {
        let request = &DeleteUserRequest { name: name.into() };
        let before = self.count_tokens(&request.name).await;
        let repetition = Repetition::if_known(before.is_some(), ErrorCode::IdentityNotFound);
        let attempt = move |_| self.ask(request, |_| None);
        let deleted = lost_responses::until_certain(self, repetition, attempt).await?;
        let tokens = deleted.map(|response| response.tokens).or(before);
        tokens.ok_or_else(|| AdminError::incomplete(request.name.as_str()))
    }

    /// The number of a user's tokens, if a glance shows that the user exists.
    async fn count_tokens(&self, name: &str) -> Option<u32> {
        let names = Some(vec![name.to_owned()]);
        let users = lost_responses::glance(self, &DescribeUsersRequest { names })
            .await?
            .users;
        let user = Some(users.into_iter().next()?.name);
        let tokens = lost_responses::glance(self, &DescribeTokensRequest { user })
            .await?
            .tokens;
        u32::try_from(tokens.len()).ok()
    }

    /// All users, by name.
    ///
    /// # Errors
    /// [`AdminError`]
    pub async fn list_users(&self) -> Result<Vec<UserDescription>, AdminError> {
        let request = DescribeUsersRequest { names: None };
        Ok(self.ask(&request, |_| None).await?.users)
    }

    /// The deleted users, whose certificates the cluster refuses. A cluster with brokers before release 0.5 has none.
    ///
    /// # Errors
    /// [`AdminError`]
    pub async fn list_deleted_users(&self) -> Result<Vec<DeletedUser>, AdminError> {
        let request = ListDeletedUsersRequest::new(false);
        match self.ask(&request, |_| None).await {
            Err(error) if error.has_no_common_version() => Ok(Vec::new()),
            listed => Ok(listed?.users),
        }
    }

    /// Ends the certificates of up to 1,000 users that another cluster has deleted. It changes no user, and cannot be undone.
    ///
    /// # Errors
    /// [`AdminError`]; `UnsupportedVersion` from a broker before release 0.5.
    pub async fn end_certificates(&self, users: Vec<DeletedUser>) -> Result<(), AdminError> {
        let request = EndCertificatesRequest::new(users);
        match self.ask(&request, |_| None).await {
            Err(error) if error.has_no_common_version() => Err(AdminError::Refused {
                subject: "deleted users".to_owned(),
                code: ErrorCode::UnsupportedVersion,
                message: "the broker is too old to end certificates: upgrade it".to_owned(),
            }),
            ended => ended.map(drop),
        }
    }

    /// Creates a token with which its bearer uses the admin endpoint as `user`. It cannot be shown again.
    ///
    /// # Errors
    /// [`AdminError`]; `IdentityExists` if the name is taken, `IdentityNotFound` if the user does not exist.
    pub async fn create_token(
        &self,
        name: impl Into<String>,
        user: impl Into<String>,
        expires: Option<Timestamp>,
    ) -> Result<Secret, AdminError> {
        let token = token::generate();
        let request = CreateTokenRequest {
            name: name.into(),
            user: user.into(),
            digest: token::digest(token.expose()),
            expires,
        };
        self.ask(&request, |_| None).await?;
        Ok(token)
    }

    /// Revokes a token.
    ///
    /// # Errors
    /// [`AdminError`]; `IdentityNotFound`
    pub async fn revoke_token(
        &self,
        name: impl Into<String>,
    ) -> Result<TokenDescription, AdminError> {
        let request = &RevokeTokenRequest { name: name.into() };
        let listed = lost_responses::glance(self, &DescribeTokensRequest { user: None }).await;
        let tokens = listed.map_or_else(Vec::new, |response| response.tokens);
        let before = tokens.into_iter().find(|token| token.name == request.name);
        let repetition = Repetition::if_known(before.is_some(), ErrorCode::IdentityNotFound);
        let attempt = move |_| self.ask(request, |_| None);
        let revoked = lost_responses::until_certain(self, repetition, attempt).await?;
        let token = revoked.map(|response| response.token).or(before);
        token.ok_or_else(|| AdminError::incomplete(request.name.as_str()))
    }

    /// All tokens by name, including those that have expired.
    ///
    /// # Errors
    /// [`AdminError`]
    pub async fn list_tokens(&self) -> Result<Vec<TokenDescription>, AdminError> {
        let request = DescribeTokensRequest { user: None };
        Ok(self.ask(&request, |_| None).await?.tokens)
    }
}
