//! The console in real Chromium, against real broker processes. `.ci/browser` installs what this needs, and runs it.
//!
//! The scenarios run one after the other in one browser. Arguments choose scenarios by a part of their names. Times are printed
//! and not asserted, because they depend on the machine. With `--full`, the scenarios have their full sizes,
//! and their time limits are asserted too; that needs an optimized build and a quiet machine.
#![allow(clippy::unwrap_used)] // In a test, a panic is the report.

mod audit;
mod cost;
mod failover;
mod first_steps;
mod guards;
mod http;
mod pages;
mod payloads;
mod previews;
mod process;
mod queues;
mod scale;
mod schemas;
mod searches;
mod shop;
mod site;
mod webdriver;

use std::cell::LazyCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use highwater_tests::waiting::DEADLINE;
use site::Site;
use webdriver::{Browser, pictures};

/// Whether the running scenario has missed a limit. It goes on, so that its other figures are printed.
static IS_TOO_SLOW: AtomicBool = AtomicBool::new(false);

enum Scenario {
    /// Shares one broker with the others of this kind.
    Shared(fn(&Browser, &Site)),
    /// Starts its own brokers.
    Alone(fn(&Browser)),
}

macro_rules! scenarios {
    ($($kind:ident($function:path),)*) => { &[$((stringify!($function), Scenario::$kind($function))),*] };
}

const SCENARIOS: &[(&str, Scenario)] = scenarios![
    Shared(first_steps::create_send_and_follow),
    Shared(first_steps::deleting_needs_the_name_and_the_permission),
    Shared(first_steps::the_keyboard_is_enough),
    Shared(payloads::markup_stays_text),
    Shared(payloads::large_numbers_keep_their_digits),
    Shared(payloads::a_record_of_20_megabytes),
    Shared(payloads::times_are_in_one_zone),
    Shared(previews::a_shorter_retention_names_its_unit_and_its_victims),
    Shared(previews::a_trim_before_a_future_time_is_refused),
    Shared(previews::a_trim_counts_unread_records_and_pending_letters),
    Shared(previews::times_are_those_of_records_and_not_of_batches),
    Shared(previews::the_lag_includes_partitions_that_were_never_read),
    Shared(searches::a_range_of_times_has_its_late_records),
    Shared(searches::a_decimal_is_compared_as_a_number),
    Shared(schemas::records_are_decoded_and_lead_to_their_schema),
    Shared(schemas::a_schema_is_registered_evolved_and_used_to_send_a_record),
    Shared(schemas::the_operator_names_another_registry_or_a_file),
    Shared(queues::dead_letters_are_discarded_and_redriven),
    Shared(guards::other_sites_are_refused),
    Shared(pages::a_refresh_keeps_the_readers_place),
    Shared(pages::two_clicks_on_a_button_are_one_action),
    Shared(scale::following_counts_every_record),
    Shared(scale::a_search_is_stopped_and_continued),
    Alone(scale::thousands_of_topics),
    Alone(cost::a_small_cluster_with_and_without_a_viewer),
    Alone(guards::a_closed_cluster_needs_a_login),
    Alone(pages::every_page_is_valid_named_and_reachable),
    Alone(failover::the_broker_that_serves_the_page_is_killed),
    Alone(failover::a_leader_is_killed),
];

fn main() -> ExitCode {
    let words = std::env::args().skip(1);
    let filters: Vec<_> = words.filter(|word| !word.starts_with('-')).collect();
    let is_chosen =
        |name: &str| filters.is_empty() || filters.iter().any(|part| name.contains(part));
    let mut chosen = SCENARIOS.iter().collect::<Vec<_>>();
    chosen.retain(|(name, _)| is_chosen(name));
    assert!(!chosen.is_empty(), "no scenario has such a name");
    std::fs::create_dir_all(pictures()).unwrap();
    let browser = Browser::start();
    let shared = LazyCell::new(|| Site::start(1, &[]));
    let mut failed = Vec::new();
    for (name, scenario) in chosen {
        println!("{name}");
        let began = Instant::now();
        IS_TOO_SLOW.store(false, Ordering::Relaxed);
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            match scenario {
                Scenario::Shared(run) => run(&browser, &shared),
                Scenario::Alone(run) => run(&browser),
            }
            assert_eq!(browser.complaints(), [""; 0], "the browser's log");
            assert!(!IS_TOO_SLOW.load(Ordering::Relaxed), "a limit is missed");
        }));
        let result = if outcome.is_ok() { "ok" } else { "FAILED" };
        println!("    {result} after {:.1?}", began.elapsed());
        if outcome.is_err() {
            failed.push(name);
            browser.screenshot(&pictures().join(format!("failed-{}.png", name.replace("::", "-"))));
        }
        browser.go("about:blank");
        browser.complaints();
    }
    let dir = pictures().display().to_string();
    println!("failed: {failed:?}; the screenshots are in {dir}");
    ExitCode::from(u8::from(!failed.is_empty()))
}

fn is_full() -> bool {
    std::env::args().any(|word| word == "--full")
}

/// Prints a time. With `--full`, it must be within its limit.
fn report(what: &str, time: Duration, limit: Duration) {
    println!("    {what}: {time:.2?} (the aim is {limit:?})");
    IS_TOO_SLOW.fetch_or(time > limit && is_full(), Ordering::Relaxed);
}
