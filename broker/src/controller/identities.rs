//! Changes of users and tokens, and the first administrator.

use std::path::PathBuf;
use std::sync::Arc;

use highwater_cluster::controller::identities::{
    FIRST_USER, alter_user, check_login_remains, create_first_user, create_token, delete_user,
    end_certificates, lacks_first_user, revoke_token,
};
use highwater_cluster::metadata::identities::{Token, User};
use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::ids::MetadataVersion;
use highwater_protocol::masked::Masked;
use highwater_protocol::messages::{
    AlterUserRequest, AlterUserResponse, CreateTokenRequest, CreateTokenResponse,
    DeleteUserRequest, DeleteUserResponse, EndCertificatesRequest, EndCertificatesResponse,
    PasswordDescription, RevokeTokenRequest, RevokeTokenResponse, TokenDescription,
    UserDescription,
};
use highwater_protocol::metadata_version::ENDED_CERTIFICATES;
use highwater_security::{Secret, random, scram};
use tracing::{debug, info};

use super::{Controller, Mandate};
use crate::controller::client::{ControllerRequest, IsVisible, Outcome};
use crate::resources::spawn;

fn new_secret() -> Masked {
    Masked::new(random::bytes::<32>())
}

/// Gives a cluster that has never had a user its administrator. A failure is tried again at the next tick; the start of
/// the broker reports a file that cannot be read.
pub(super) async fn keep_first_user(controller: &Arc<Controller>) {
    let file = controller.settings.first_user_password_file.as_ref();
    let Some(file) = file.filter(|_| lacks_first_user(&controller.image())) else {
        return;
    };
    let password = match read_password(file.clone()).await {
        Ok(password) => password,
        Err(error) => return debug!(error, "the first user is not created yet"),
    };
    let Ok(keys) = spawn::blocking(move || scram::new_keys(&password)).await else {
        return;
    };
    let created =
        controller.change(move |now| Ok(create_first_user(now.image, keys, &new_secret())?));
    match created.await {
        Ok((true, _)) => info!(user = FIRST_USER, "created the first administrator"),
        Ok((false, _)) => {}
        Err(error) => debug!(%error, "the first user is not created yet"),
    }
}

impl ControllerRequest for AlterUserRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        let certified = Mandate::certified_user();
        let changed = controller.change(move |now| {
            let decision = alter_user(now.image, &self, &new_secret())?;
            let after = Some(&decision.reply);
            check_login_remains(now.image, &self.name, after, certified.as_deref())?;
            Ok(decision.map(|user| describe_user(&self.name, &user)))
        });
        let (user, _) = changed.await?;
        Ok(AlterUserResponse { user })
    }

    fn is_visible(&self, _: &ClusterImage) -> Option<IsVisible<AlterUserResponse>> {
        let set = self.set.clone();
        Some(Box::new(move |response, image| {
            let name = &response.user.name;
            let user = image.security().identities().user(name);
            user.is_some_and(|user| {
                describe_user(name, user) == response.user
                    && set.iter().all(|keys| user.passwords.contains(keys))
            })
        }))
    }
}

impl ControllerRequest for DeleteUserRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        let certified = Mandate::certified_user();
        let clock = Arc::clone(&controller.clock);
        let deleted = controller.change(move |now| {
            let decision = delete_user(now.image, &self.name, clock.stamp())?;
            check_login_remains(now.image, &self.name, None, certified.as_deref())?;
            Ok(decision)
        });
        let (tokens, _) = deleted.await?;
        let tokens = u32::try_from(tokens).unwrap_or(u32::MAX);
        Ok(DeleteUserResponse { tokens })
    }

    fn is_visible(&self, _: &ClusterImage) -> Option<IsVisible<DeleteUserResponse>> {
        let name = self.name.clone();
        Some(Box::new(move |_, image| {
            image.security().identities().user(&name).is_none()
        }))
    }
}

impl ControllerRequest for EndCertificatesRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        let clock = Arc::clone(&controller.clock);
        let ended = controller
            .change(move |now| Ok(end_certificates(now.image, &self.users, clock.stamp())?));
        ended.await?;
        Ok(EndCertificatesResponse::new(false))
    }

    fn since(&self) -> MetadataVersion {
        ENDED_CERTIFICATES
    }

    fn is_visible(&self, _: &ClusterImage) -> Option<IsVisible<EndCertificatesResponse>> {
        let last = self.users.last().cloned();
        Some(Box::new(move |_, image| {
            let identities = image.security().identities();
            last.as_ref()
                .is_none_or(|one| identities.has_ended_certificate(&one.name, one.at))
        }))
    }
}

impl ControllerRequest for CreateTokenRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        let created = controller.change(move |now| {
            let decision = create_token(now.image, &self)?;
            Ok(decision.map(|token| describe_token(&self.name, &token)))
        });
        let (token, _) = created.await?;
        Ok(CreateTokenResponse { token })
    }

    fn is_visible(&self, _: &ClusterImage) -> Option<IsVisible<CreateTokenResponse>> {
        let digest = self.digest.clone();
        Some(Box::new(move |_, image| {
            let identities = image.security().identities();
            identities.token_by_digest(&digest).is_some()
        }))
    }
}

impl ControllerRequest for RevokeTokenRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        let revoked = controller.change(move |now| {
            let decision = revoke_token(now.image, &self.name)?;
            Ok(decision.map(|token| describe_token(&self.name, &token)))
        });
        let (token, _) = revoked.await?;
        Ok(RevokeTokenResponse { token })
    }

    fn is_visible(&self, _: &ClusterImage) -> Option<IsVisible<RevokeTokenResponse>> {
        let name = self.name.clone();
        Some(Box::new(move |_, image| {
            image.security().identities().token(&name).is_none()
        }))
    }
}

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

/// Reads the password on a blocking thread.
pub(crate) async fn read_password(path: PathBuf) -> Result<Secret, String> {
    match spawn::blocking(move || Secret::read(&path)).await {
        Ok(read) => read.map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    }
}
