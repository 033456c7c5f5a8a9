//! The first administrator of a cluster. The controller creates it (`controller/identities.rs`); a starting broker waits for
//! that, so that its first client can log in.

use std::time::Duration;

use highwater_cluster::controller::identities::lacks_first_user;
use highwater_config::{BrokerConfig, SecurityMode};
use tracing::warn;

use crate::controller::identities::read_password;
use crate::server::StartError;
use crate::shared::cluster::Cluster;
use crate::shared::security::Security;

/// How long a start waits. A controller that has the setting needs one tick.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Waits for the first user, and warns if a closed cluster has no administrator.
pub(crate) async fn wait(
    cluster: &Cluster,
    config: &BrokerConfig,
    security: &Security,
) -> Result<(), StartError> {
    wait_for_user(config, cluster).await?;
    let image = cluster.metadata.image();
    let mut users = image.security().identities().users();
    if security.mode == SecurityMode::On && !users.any(|(_, user)| user.administrator) {
        warn!(
            "security.mode is on and the cluster has no administrator. Set security.first.user.password.file, or use admin.token \
             (docs/operating/SECURITY.md)"
        );
    }
    Ok(())
}

/// Waits until the cluster has had a user, if this broker is set to give it one. From then on the file is not needed.
async fn wait_for_user(config: &BrokerConfig, cluster: &Cluster) -> Result<(), StartError> {
    let file = config.login.first_user_password_file.as_ref();
    let Some(file) = file.filter(|_| lacks_first_user(&cluster.metadata.image())) else {
        return Ok(());
    };
    let password = read_password(file.clone()).await;
    password.map_err(StartError::FirstUser)?;
    let has_user = |image: &_| !lacks_first_user(image);
    if !cluster.metadata.wait_for(has_user, WAIT_MAX).await {
        warn!(
            "the cluster has no user yet: the broker that is the controller needs security.first.user.password.file, too"
        );
    }
    Ok(())
}
