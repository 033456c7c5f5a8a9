//! The security mode, certificates and logins.

use std::time::Duration;

use crate::check::{Check, Evaluator, WARNING, alert, grown};
use crate::text::short_duration;

/// A certificate that ends sooner is a finding.
const RENEWAL: Duration = Duration::from_secs(30 * 24 * 3600);

pub(super) const CHECKS: &[Check] = &[
    Check {
        code: "cluster-open",
        title: "The cluster is open",
        meaning: "`security.mode` is not on, so everybody who reaches a broker can read, write and delete everything.",
        remedy: "Secure the cluster, unless its network is trusted: make certificates with `highwater security init --node ID=HOST`, and restart the brokers with them, first with `security.mode = permissive` and then with `on`. A single broker only needs `--secure`.",
        see: Some("operating/SECURITY.md#securing-a-running-cluster"),
        alert: alert(
            "min by (job) (highwater_security_mode{mode=\"on\"}) == 0",
            60,
        ),
        evaluator: Evaluator::Broker(|reading| {
            let mode = &reading.load.security_mode;
            let is_open = mode != "on" && !reading.load.is_loopback;
            is_open.then(|| format!("listens on a network with security.mode {mode}"))
        }),
        ..WARNING
    },
    Check {
        code: "certificate-expiring",
        title: "A certificate expires soon",
        meaning: "A certificate, or the last authority of a trust file, ends within 30 days. After that no connection can be opened.",
        remedy: "Run `highwater security renew --dir DIR` on the directory of `security init`, which with `--secure` is `security` in the data directory; an authority needs `--authorities`. Copy the new files to the brokers, and run `highwater security reload`.",
        see: Some("operating/SECURITY.md#rotation"),
        alert: alert("highwater_tls_certificate_expiry_seconds < 30 * 86400", 10),
        evaluator: Evaluator::Broker(|reading| {
            let (all, now) = (&reading.load.certificates, reading.load.current.end);
            let first = all.iter().min_by_key(|one| one.expires)?;
            let left = first.expires.millis().saturating_sub(now.millis());
            let role = &first.certificate;
            let span = Duration::from_millis(left.unsigned_abs());
            let when = match left {
                ..=0 => format!("expired {} ago", short_duration(span)),
                _ if span < RENEWAL => format!("expires in {}", short_duration(span)),
                _ => return None,
            };
            Some(format!("has a certificate ({role}) that {when}"))
        }),
        ..WARNING
    },
    Check {
        code: "certificate-refused",
        title: "New certificate files are unusable",
        meaning: "The earlier certificates stay in force, but the next start of the broker fails, or locks clients out.",
        remedy: "Correct the file that the broker's log names (`new certificates are refused`), and run `highwater security reload`.",
        see: Some("operating/SECURITY.md#rotation"),
        alert: alert(
            "highwater_tls_files_refused == 1 or increase(highwater_tls_reload_failures_total[1h]) > 0",
            0,
        ),
        evaluator: Evaluator::Recent(|reading| {
            let lasting = reading.present("tls_files_refused");
            let lasting = lasting.map(|_| "still has the files of a failed reload".to_owned());
            grown(
                reading,
                "tls_reload_failures",
                1,
                ("has had", "failed reload"),
            )
            .or(lasting)
        }),
        ..WARNING
    },
    Check {
        code: "logins-failing",
        title: "Logins fail",
        meaning: "A client has wrong credentials, or somebody guesses passwords.",
        remedy: "Correct the client's credentials, or block its address. The broker's log has the address, the user and the reason (`login failed`).",
        see: Some("operating/SECURITY.md#identity"),
        alert: alert(
            "increase(highwater_logins_failed_total[10m]) + increase(highwater_logins_deferred_total[10m]) >= 10",
            0,
        ),
        evaluator: Evaluator::Recent(|reading| {
            let deferred = reading.growth("logins_deferred");
            let least = 10_u64.saturating_sub(deferred).max(1);
            grown(reading, "logins_failed", least, ("has had", "failed login"))
        }),
        ..WARNING
    },
    Check {
        code: "oidc-keys-failing",
        title: "The keys of the identity provider cannot be read",
        meaning: "The last good keys stay in force, so logins fail once the provider uses new ones.",
        remedy: "Make the keys readable at `oidc.keys.url` or `oidc.keys.file`, or correct that setting. The broker's log has the reason (`the last good keys stay in force`).",
        see: Some("operating/SECURITY.md#identity"),
        alert: alert("increase(highwater_oidc_key_failures_total[1h]) > 0", 0),
        evaluator: Evaluator::Recent(|r| {
            grown(r, "oidc_key_failures", 1, ("has had", "failed attempt"))
        }),
        ..WARNING
    },
    Check {
        code: "audit-incomplete",
        title: "The audit log misses events",
        meaning: "The file cannot be written, or events arrive faster than the broker can write them. With `audit.required`, changes are refused meanwhile.",
        remedy: "Make `audit.file` writable, or free space on its disk. If events are dropped, check whether `audit.all` is needed.",
        see: Some("operating/SECURITY.md#audit"),
        alert: alert(
            "highwater_audit_failing == 1 or increase(highwater_audit_dropped_total[10m]) > 0",
            0,
        ),
        evaluator: Evaluator::Recent(|reading| {
            let is_failing = reading.gauge("audit_failing").is_some_and(|is| is > 0.0);
            let failing = is_failing.then(|| "cannot write its audit log".to_owned());
            failing.or_else(|| grown(reading, "audit_dropped", 1, ("has dropped", "event")))
        }),
        ..WARNING
    },
];
