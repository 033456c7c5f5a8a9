//! Network namespaces with one network between the brokers and another between each broker and its clients. Each can be
//! cut independently.
//!
//! ```text
//!            hub namespace: bridge                  198.19.N.128/25
//!          /         |          \
//!   broker 1      broker 2      broker 3            each in a namespace, listens on 198.18.N.i
//!          \         |          /
//!            the test's own namespace: clients      198.19.N.4i/30
//! ```
//!
//! The addresses are from the range that is reserved for benchmarks, so no packet leaves this machine. A cut link
//! silently drops packets, like a broken switch. A path between two brokers can be cut in one direction: the receiver
//! drops packets from the sender's address. A link can also be slow in both directions, with a queue in front of it, as
//! slow links have.

use std::net::Ipv4Addr;
use std::process::{Command, Output};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Prefix of all names that are created here. It identifies the leftovers of killed runs.
const PREFIX: &str = "hwt";

/// The address range between clients and brokers has no capacity for more.
const BROKERS_MAX: usize = 16;

/// How long a packet may wait in the queue of a slow link before it is dropped.
const QUEUE_MS_MAX: u32 = 400;

/// Priority of the rules that drop packets. It is before that of the rule that delivers them.
const DROP_RULE: u32 = 10;
const DELIVER_RULE: u32 = 100;

/// Networks are created one at a time.
static MAKING: Mutex<()> = Mutex::new(());

/// Namespaces of brokers and the links between them. Removed when dropped.
#[derive(Debug)]
pub struct Namespaces {
    /// Third byte of every address.
    number: u8,
    /// Names of the namespaces: the hub, then one for each broker.
    names: Vec<String>,
}

impl Namespaces {
    /// Creates the network for this many brokers.
    ///
    /// # Panics
    /// When the network cannot be created. This needs root and the `ip` program. The test is not skipped without them,
    /// because a skipped test looks like a successful one.
    #[must_use]
    pub fn new(brokers: usize) -> Self {
        assert!(brokers <= BROKERS_MAX);
        let _turn: MutexGuard<'_, ()> = MAKING.lock().unwrap_or_else(PoisonError::into_inner);
        install();
        remove_leftovers();
        let number = claim_number();
        let name = |what: &str| format!("{PREFIX}-{}-{number}-{what}", std::process::id());
        let names = std::iter::once(name("hub"))
            .chain((1..=brokers).map(|broker| name(&broker.to_string())));
        // From here on, a failure removes everything that was created.
        let made = Self {
            number,
            names: names.collect(),
        };
        for name in &made.names {
            ip(&format!("netns add {name}"));
            ip_in(name, "link set lo up");
        }
        ip_in(made.hub(), "link add bridge type bridge");
        ip_in(made.hub(), "link set bridge up");
        for index in 0..brokers {
            made.connect(index, brokers);
        }
        made
    }

    fn connect(&self, index: usize, brokers: usize) {
        let (name, hub, number) = (self.name(index), self.hub(), self.number);
        let address = self.address(index);
        ip_in(name, &format!("addr add {address}/32 dev lo"));
        // The system's own rule has the highest priority, and would deliver packets that are to be dropped. It is
        // replaced by one with a lower priority.
        ip_in(name, &format!("rule add pref {DELIVER_RULE} lookup local"));
        ip_in(name, "rule del pref 0");
        // ARP requests use the address of the link, so they are never dropped.
        let announce = "echo 2 > /proc/sys/net/ipv4/conf/all/arp_announce";
        run("ip", &["netns", "exec", name, "sh", "-c", announce]);

        let pair = format!("link add brokers type veth peer name b{index} netns {hub}");
        ip_in(name, &pair);
        ip_in(hub, &format!("link set b{index} master bridge up"));
        let at = |index: usize| format!("198.19.{number}.{}", 129 + index);
        ip_in(name, &format!("addr add {}/25 dev brokers", at(index)));
        ip_in(name, "link set brokers up");
        for other in (0..brokers).filter(|other| *other != index) {
            let (to, via) = (self.address(other), at(other));
            let route = format!("route add {to} via {via} dev brokers src {address}");
            ip_in(name, &route);
        }

        let link = self.client_link(index);
        let [ours, theirs] = [1, 2].map(|end| format!("198.19.{number}.{}", 4 * index + end));
        let pair = format!("link add {link} type veth peer name clients netns {name}");
        ip(&pair);
        ip_in(name, &format!("addr add {theirs}/30 dev clients"));
        ip_in(name, "link set clients up");
        ip(&format!("addr add {ours}/30 dev {link}"));
        ip(&format!("link set {link} up"));
        ip(&format!("route add {address} via {theirs} dev {link}"));
    }

    /// Address of a broker, for clients and for other brokers.
    ///
    /// # Panics
    /// When there is no such broker.
    #[must_use]
    pub fn address(&self, index: usize) -> Ipv4Addr {
        let last = u8::try_from(index + 1).expect("few brokers");
        Ipv4Addr::new(198, 18, self.number, last)
    }

    /// The command prefix that runs a command in a broker's namespace.
    #[must_use]
    pub fn enter(&self, index: usize) -> Vec<String> {
        let prefix = ["ip", "netns", "exec", self.name(index)];
        prefix.map(str::to_owned).to_vec()
    }

    /// Cuts a broker off from the other brokers, or connects it again.
    ///
    /// # Panics
    /// When the system refuses it.
    pub fn set_brokers_link(&self, index: usize, link: Link) {
        ip_in(self.hub(), &format!("link set b{index} {}", link.word()));
    }

    /// Drops the packets that one broker sends to another, but not those in the other direction; or lets them through
    /// again.
    ///
    /// # Panics
    /// When the system refuses it.
    pub fn set_path(&self, from: usize, to: usize, link: Link) {
        let change = match link {
            Link::Cut => "add",
            Link::Up => "del",
        };
        let priority = DROP_RULE + u32::try_from(from).expect("few brokers");
        let sender = self.address(from);
        let rule = format!("rule {change} pref {priority} from {sender} blackhole");
        ip_in(self.name(to), &rule);
    }

    /// Limits the rate of a broker's link to the other brokers in both directions. `None` removes the limit.
    ///
    /// # Panics
    /// When the system refuses it.
    pub fn set_brokers_rate(&self, index: usize, kbit_per_second: Option<u32>) {
        let ours = ["-n", self.name(index), "qdisc"];
        let theirs = ["-n", self.hub(), "qdisc"];
        let link = format!("b{index}");
        for (end, device) in [(ours, "brokers"), (theirs, link.as_str())] {
            let change = match kbit_per_second {
                None => format!("del dev {device} root"),
                Some(rate) => format!(
                    "replace dev {device} root tbf rate {rate}kbit burst 16kb latency {QUEUE_MS_MAX}ms"
                ),
            };
            let arguments: Vec<&str> = end.into_iter().chain(change.split(' ')).collect();
            run("tc", &arguments);
        }
    }

    /// Cuts a broker off from clients, or connects it again.
    ///
    /// # Panics
    /// When the system refuses it.
    pub fn set_clients_link(&self, index: usize, link: Link) {
        // At the broker's end, because the route to the broker must stay at ours, where it drops packets.
        let change = format!("link set clients {}", link.word());
        ip_in(self.name(index), &change);
    }

    fn hub(&self) -> &str {
        &self.names[0]
    }

    fn name(&self, index: usize) -> &str {
        &self.names[index + 1]
    }

    fn client_link(&self, index: usize) -> String {
        // A link's name has 15 characters at most.
        format!("{PREFIX}{}c{index}", self.number)
    }
}

/// Whether a link carries packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Link {
    /// The link carries packets.
    Up,
    /// The link drops packets.
    Cut,
}

impl Link {
    fn word(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Cut => "down",
        }
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        // A link is removed with the namespace at either end. Parts that were not created cannot be removed, which is
        // no error.
        for name in &self.names {
            let _ = try_ip(&format!("netns del {name}"));
        }
        for index in 0..self.names.len() - 1 {
            let _ = try_ip(&format!("link del {}", self.client_link(index)));
        }
        let _ = try_ip(&format!("route del blackhole {}", services(self.number)));
    }
}

/// Installs the `ip` program if it is missing.
fn install() {
    if Command::new("ip").arg("-V").output().is_ok() {
        return;
    }
    let install = "apt-get update -qq && apt-get install -y -qq --no-install-recommends iproute2";
    let done = Command::new("sh").args(["-c", install]).output();
    assert!(
        done.as_ref().is_ok_and(|done| done.status.success()),
        "network namespaces take the ip program (package iproute2), which is missing and cannot be \
         installed: {done:?}"
    );
}

/// Removes the namespaces and routes of killed runs.
fn remove_leftovers() {
    let list = ip("netns list");
    for line in list.lines() {
        let name = line.split_whitespace().next().unwrap_or_default();
        let mut parts = name.split('-');
        let (prefix, process, number) = (parts.next(), parts.next(), parts.next());
        let (Some(PREFIX), Some(process), Some(number)) = (prefix, process, number) else {
            continue;
        };
        if std::path::Path::new("/proc").join(process).exists() {
            continue;
        }
        // The brokers of the killed run are still running.
        for pid in ip(&format!("netns pids {name}")).lines() {
            let _ = Command::new("kill").args(["-9", pid]).output();
        }
        let _ = try_ip(&format!("netns del {name}"));
        if let Ok(number) = number.parse() {
            let _ = try_ip(&format!("route del blackhole {}", services(number)));
        }
    }
}

/// Reserves an unused number for the addresses by creating a route. This route also drops packets for a broker whose
/// link is down, which would otherwise take the default route.
fn claim_number() -> u8 {
    let [.., own] = std::process::id().to_be_bytes();
    let mut last = None;
    for number in (0..=u8::MAX).map(|step| own.wrapping_add(step)) {
        let claim = format!("route add blackhole {}", services(number));
        let claimed = try_ip(&claim).expect("the ip program can be run");
        if claimed.status.success() {
            return number;
        }
        last = Some(String::from_utf8_lossy(&claimed.stderr).into_owned());
    }
    panic!("no network can be made (it takes root, CAP_NET_ADMIN): {last:?}");
}

fn services(number: u8) -> String {
    format!("198.18.{number}.0/24")
}

/// Runs `ip`.
///
/// # Panics
/// When it fails.
fn ip(arguments: &str) -> String {
    let arguments: Vec<&str> = arguments.split_whitespace().collect();
    run("ip", &arguments)
}

/// Runs `ip` for a namespace.
fn ip_in(namespace: &str, arguments: &str) {
    ip(&format!("-n {namespace} {arguments}"));
}

/// Runs a program of iproute2.
///
/// # Panics
/// When it fails.
fn run(program: &str, arguments: &[&str]) -> String {
    let done = Command::new(program).args(arguments).output();
    let done = done.expect("programs of iproute2 can be run");
    assert!(
        done.status.success(),
        "{program} {arguments:?}: {} Network namespaces take root (CAP_NET_ADMIN and CAP_SYS_ADMIN).",
        String::from_utf8_lossy(&done.stderr)
    );
    String::from_utf8_lossy(&done.stdout).into_owned()
}

fn try_ip(arguments: &str) -> std::io::Result<Output> {
    let arguments = arguments.split_whitespace();
    Command::new("ip").args(arguments).output()
}
