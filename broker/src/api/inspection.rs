//! DescribeLoad, DescribeSettings and DumpDiagnostics: what one broker reports about itself. All of it is in memory.

pub(crate) mod load;
pub(crate) mod queues;
pub(crate) mod scrape;

use std::sync::Arc;
use std::time::Duration;

use highwater_config::{BrokerConfig, Kind, Origin, Origins, SETTINGS, Setting};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{
    BrokerSetting, DescribeLoadRequest, DescribeSettingsRequest, DescribeSettingsResponse,
    DumpDiagnosticsRequest, DumpDiagnosticsResponse,
};

use self::scrape::scrape;
use super::Response;
use super::{ApiError, Call, Handle, log_level};
use crate::resources::spawn;
use crate::service::eventual::Eventual;
use crate::shared::Shared;
use crate::telemetry::recent_log::RecentLog;

/// Longest wait for lags that have to be measured first. The console gives a broker 2 s to describe its load, while a support
/// bundle, like Prometheus, gives it 10 s for its metrics.
const LOAD_TIME_LIMIT: Duration = Duration::from_millis(500);
pub(crate) const SCRAPE_TIME_LIMIT: Duration = Duration::from_secs(2);

impl Handle for DescribeLoadRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let shared = Arc::clone(call.shared);
        call.later(async move {
            if self.metrics {
                shared.coordinators.ask_for_lags(LOAD_TIME_LIMIT).await;
            }
            inspect(shared, move |shared| load::describe(shared, &self)).await
        })
    }
}

impl Handle for DescribeSettingsRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let settings = settings(&call.shared.config, &call.shared.origins);
        let log_level = Some(log_level::describe(&call.shared.config));
        call.now(DescribeSettingsResponse {
            settings,
            log_level,
        })
    }
}

impl Handle for DumpDiagnosticsRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let shared = Arc::clone(call.shared);
        call.later(async move {
            shared.coordinators.ask_for_lags(SCRAPE_TIME_LIMIT).await;
            let dump = inspect(shared, |shared| DumpDiagnosticsResponse {
                log: RecentLog::text().into(),
                metrics: shared.metrics.render(scrape(shared)).into(),
            });
            dump.await
        })
    }
}

/// Scans the replicas on a blocking thread, because a write to a hung disk holds the locks of its replica. Only one scan runs at
/// a time, so a hung disk blocks at most one thread here.
async fn inspect<T: Send + 'static>(
    shared: Arc<Shared>,
    look: impl FnOnce(&Shared) -> T + Send + 'static,
) -> Result<T, ApiError> {
    let turn = Arc::clone(&shared.telemetry.inspection_lock)
        .lock_owned()
        .await;
    let seen = spawn::blocking(move || {
        let _turn = turn;
        look(&shared)
    });
    seen.await
        .map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))
}

/// The settings in force.
pub(crate) fn settings(config: &BrokerConfig, origins: &Origins) -> Vec<BrokerSetting> {
    let defaults = BrokerConfig::default();
    let settings = SETTINGS.iter().map(|setting| {
        let value = config.value(setting.key).unwrap_or_default();
        let default = defaults.value(setting.key).unwrap_or_default();
        let source = match origins.of(setting.key) {
            Origin::Default if value != default => &Origin::Code,
            origin => origin,
        };
        let follows_machine = setting.follows_cores() && value == default;
        BrokerSetting {
            key: setting.key.to_owned(),
            value: match setting.kind {
                Kind::Text => without_credentials(value),
                _ => value,
            },
            source: source.to_string(),
            default,
            doc: setting.doc.to_owned(),
            is_individual: follows_machine || is_individual(setting),
        }
    });
    settings.collect()
}

fn is_individual(setting: &Setting) -> bool {
    matches!(setting.key, "node.id" | "rack")
        || matches!(
            setting.kind,
            Kind::Path
                | Kind::Address { .. }
                | Kind::Addresses
                | Kind::Listeners { .. }
                | Kind::Hosts
        )
}

/// No setting is meant for a secret, but a URL can carry one in its user information or its query.
fn without_credentials(value: String) -> String {
    let Some((scheme, rest)) = value.split_once("://") else {
        return value;
    };
    let (user, rest) = rest
        .rsplit_once('@')
        .map_or(("", rest), |(_, rest)| ("***@", rest));
    let (rest, query) = rest
        .split_once('?')
        .map_or((rest, ""), |(rest, _)| (rest, "?***"));
    // With an @ in the query, the rest above is a part of the query.
    match value.find('?') < value.rfind('@') && value.contains('?') {
        true => format!("{scheme}://***"),
        false => format!("{scheme}://{user}{rest}{query}"),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures_util::FutureExt as _;
    use futures_util::future::try_join;
    use highwater_protocol::messages::LoadDetail;

    use super::*;
    use crate::EmbeddedBroker;
    use crate::access::tests::{World, eventually};
    use crate::api::{Peer, carry_out};

    #[tokio::test]
    async fn lags_are_not_measured_until_the_metrics_are_read() {
        let world = World::start(highwater_config::SecurityMode::Off, |_| {}).await;
        let lags = &world.shared().coordinators.lags;
        assert!(lags.get().is_none());
        let request = DumpDiagnosticsRequest { reserved: false };
        let dump = carry_out(world.shared(), Peer::default(), request);
        dump.await.unwrap();
        let has_lag = async || lags.get().is_some_and(|all| !all.lags.is_empty());
        eventually("the group's lag is measured", has_lag).await;
        world.broker.shutdown().await.unwrap();
    }

    #[tokio::test]
    async fn diagnostic_requests_waiting_for_a_lock_do_not_block_the_network_thread() {
        let broker = EmbeddedBroker::start().await.unwrap();
        let shared = broker.running().shared();
        let ((locked, is_locked), (release, is_released)) = (mpsc::channel(), mpsc::channel());
        let health = Arc::clone(&shared.cluster.health);
        // A scrape needs this lock, as it needs those that a hung write keeps.
        let holder = std::thread::spawn(move || {
            let _held = health.monitor();
            locked.send(()).unwrap();
            is_released.recv_timeout(Duration::from_secs(30))
        });
        is_locked.recv().unwrap();
        let load = DescribeLoadRequest {
            history_steps: 0,
            recent_minutes: 1,
            metrics: true,
            detail: LoadDetail::Broker,
            topics: None,
        };
        let mut responses = Box::pin(try_join(
            carry_out(shared, Peer::default(), load),
            carry_out(
                shared,
                Peer::default(),
                DumpDiagnosticsRequest { reserved: false },
            ),
        ));
        assert!(responses.as_mut().now_or_never().is_none());
        release.send(()).unwrap();
        holder.join().unwrap().unwrap();
        let (load, dump) = responses.await.unwrap();
        assert!(!load.metrics.is_empty() && !dump.metrics.is_empty());
        broker.shutdown().await.unwrap();
    }

    #[test]
    fn credentials_and_query_strings_in_urls_are_redacted() {
        for (value, shown) in [
            ("rack?1@a", "rack?1@a"),
            ("https://id.example/keys", "https://id.example/keys"),
            ("https://a:secret@id.example/", "https://***@id.example/"),
            ("https://id.example/k?t=secret", "https://id.example/k?***"),
            ("https://id.example/k?t=a@secret", "https://***"),
        ] {
            assert_eq!(without_credentials(value.to_owned()), shown);
        }
    }

    /// DescribeSettings shows every value, so a secret must be in a file that a setting names.
    #[test]
    fn no_broker_setting_has_a_name_that_suggests_it_holds_a_plaintext_secret() {
        for setting in SETTINGS.iter().filter(|setting| setting.kind == Kind::Text) {
            let mut words = setting.key.split('.');
            let is_secret =
                words.any(|word| matches!(word, "password" | "secret" | "token" | "key"));
            assert!(!is_secret, "{}", setting.key);
        }
    }
}
