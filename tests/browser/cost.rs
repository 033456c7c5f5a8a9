//! The CPU time that the console costs the brokers.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use highwater_client::NewTopic;
use highwater_console::THREAD_NAME;

use crate::site::Site;
use crate::webdriver::Browser;
use crate::{is_full, report};

/// The unit of the times in `/proc`.
const TICK: Duration = Duration::from_millis(10);
/// 1% of a core.
const VIEWER_MAX: Duration = Duration::from_millis(10);

/// CPU time per second.
struct Usage {
    /// Of all brokers, with their consoles.
    brokers: Duration,
    /// Of the threads of their consoles.
    consoles: Duration,
}

/// User and system time of the process or thread with this directory in `/proc`.
fn cpu_time(dir: &Path) -> Duration {
    let stat = fs::read_to_string(dir.join("stat")).unwrap();
    let (_, fields) = stat.rsplit_once(')').unwrap();
    let ticks = fields.split_whitespace().skip(11).take(2);
    let ticks = ticks.map(|ticks| ticks.parse::<u32>().unwrap());
    TICK * ticks.sum::<u32>()
}

fn console_thread(process: &Path) -> PathBuf {
    let threads = fs::read_dir(process.join("task")).unwrap();
    let mut threads = threads.map(|thread| thread.unwrap().path());
    let is_console = |thread: &PathBuf| {
        fs::read_to_string(thread.join("comm")).is_ok_and(|name| name.trim() == THREAD_NAME)
    };
    threads.find(is_console).unwrap()
}

/// Watches the brokers for a fixed time. With `--full`, that covers several of the slowest updates.
fn measure(site: &Site) -> Usage {
    let processes = site.cluster.processes();
    let processes = processes.map(|broker| PathBuf::from(format!("/proc/{}", broker.pid())));
    let processes: Vec<_> = processes.collect();
    let threads: Vec<_> = processes.iter().map(|dir| console_thread(dir)).collect();
    let sum = |dirs: &[PathBuf]| dirs.iter().map(|dir| cpu_time(dir)).sum::<Duration>();
    let (began, brokers, consoles) = (Instant::now(), sum(&processes), sum(&threads));
    std::thread::sleep(Duration::from_secs(if is_full() { 31 } else { 1 }));
    let per_second = |time: Duration| time.div_f64(began.elapsed().as_secs_f64());
    Usage {
        brokers: per_second(sum(&processes).saturating_sub(brokers)),
        consoles: per_second(sum(&threads).saturating_sub(consoles)),
    }
}

fn share(per_second: Duration) -> String {
    format!("{:.2}% of a core", per_second.as_secs_f64() * 100.0)
}

/// Reports what the overview and the list of topics cost while they are open.
pub(crate) fn of_a_viewer(browser: &Browser, site: &Site) {
    let watch = |address: &str| {
        browser.go(address);
        measure(site)
    };
    let before = watch("about:blank");
    let pages = ["/", "/topics"].map(|path| (path, watch(&site.url(path))));
    // Work that is left over from the preparation must not hide the cost.
    let idle = before.brokers.min(watch("about:blank").brokers);
    println!("    the brokers without a viewer: {}", share(idle));
    for (path, usage) in pages {
        let cost = usage.brokers.saturating_sub(idle).max(usage.consoles);
        let (all, console) = (share(cost), share(usage.consoles));
        let what =
            format!("a viewer of {path} costs {all} (the console's thread: {console}); per second");
        report(&what, cost, VIEWER_MAX);
    }
}

pub(crate) fn a_small_cluster_with_and_without_a_viewer(browser: &Browser) {
    let site = Site::start(3, &[]);
    for topic in ["orders", "payments", "invoices"] {
        site.create(NewTopic::new(topic).partitions(4));
    }
    let what = "the consoles' threads without a viewer, per second";
    report(what, measure(&site).consoles, Duration::ZERO);
    of_a_viewer(browser, &site);
}
