//! DescribeLoad, DescribeSettings and DumpDiagnostics: what one broker reports about itself. All of it is in memory.

pub(crate) mod load;
pub(crate) mod queues;
pub(crate) mod scrape;

use highwater_config::{BrokerConfig, Kind, Origin, Origins, SETTINGS, Setting};
use highwater_protocol::messages::{
    BrokerSetting, DescribeLoadRequest, DescribeSettingsRequest, DescribeSettingsResponse,
    DumpDiagnosticsRequest, DumpDiagnosticsResponse,
};

use self::scrape::scrape;
use super::{Answer, Call, Handle};
use crate::telemetry::recent_log::RecentLog;

impl Handle for DescribeLoadRequest {
    fn handle(self, call: Call<'_, Self>) -> Answer {
        let response = load::describe(call.shared, &self);
        call.now(response)
    }
}

impl Handle for DescribeSettingsRequest {
    fn handle(self, call: Call<'_, Self>) -> Answer {
        let settings = settings(&call.shared.config, &call.shared.origins);
        call.now(DescribeSettingsResponse { settings })
    }
}

impl Handle for DumpDiagnosticsRequest {
    fn handle(self, call: Call<'_, Self>) -> Answer {
        let response = DumpDiagnosticsResponse {
            log: RecentLog::text().into(),
            metrics: call.shared.metrics.render(scrape(call.shared)).into(),
        };
        call.now(response)
    }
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
        BrokerSetting {
            key: setting.key.to_owned(),
            value: match setting.kind {
                Kind::Text => without_credentials(value),
                _ => value,
            },
            source: source.to_string(),
            default,
            doc: setting.doc.to_owned(),
            is_individual: is_individual(setting),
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
    use super::*;

    #[test]
    fn urls_lose_their_credentials() {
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
    fn no_setting_holds_a_secret() {
        for setting in SETTINGS.iter().filter(|setting| setting.kind == Kind::Text) {
            let mut words = setting.key.split('.');
            let is_secret =
                words.any(|word| matches!(word, "password" | "secret" | "token" | "key"));
            assert!(!is_secret, "{}", setting.key);
        }
    }
}
