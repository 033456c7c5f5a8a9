//! The console of a closed cluster.

use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::http::Request;
use highwater_broker::EmbeddedBroker;
use highwater_client::{
    Client, ClientConfig, ClientTls, Credentials, NewTopic, NodeId, Secret, UserChange,
};
use highwater_config::SecurityMode;
use highwater_security::pki::{Holder, Pki, YEAR, end_of};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::reading::{attributes, until};
use super::{Browser, console_with, create, options};
use crate::dispatch::{self, Peer};
use crate::{Cluster, Console, Options, ServerTls};

const NODE: Holder = Holder::Node(NodeId::new(1));
pub(super) const PASSWORD: &str = "correct horse";

pub(super) struct Closed {
    /// Without credentials.
    pub(super) config: ClientConfig,
    pub(super) admin: Client,
    pki: Pki,
    _broker: (EmbeddedBroker, TempDir),
}

impl Closed {
    pub(super) async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::create(&dir.path().join("pki"), None).unwrap();
        pki.issue(&NODE, &["127.0.0.1".to_owned()], end_of(&NODE, YEAR))
            .unwrap();
        let files = pki.broker_files(NodeId::new(1));
        let password = dir.path().join("password");
        Secret::from(PASSWORD).write(&password).unwrap();
        let mut config = ClientConfig::default();
        config.tls = Some(ClientTls::from_files(&files.node_trust, None).unwrap());
        let broker = EmbeddedBroker::start_with(|config| {
            config.security.mode = Some(SecurityMode::On);
            config.tls.node_certificate = Some(files.node.certificate);
            config.tls.node_key = Some(files.node.key);
            config.tls.node_trust = Some(files.node_trust);
            config.login.first_user_password_file = Some(password);
        });
        let broker = broker.await.unwrap();
        config.bootstrap.push(broker.address().to_string());
        let admin = Client::builder()
            .config(config.clone())
            .credentials(Credentials::password("admin", PASSWORD));
        Self {
            admin: admin.connect().await.unwrap(),
            config,
            pki,
            _broker: (broker, dir),
        }
    }

    pub(super) fn console(&self) -> Console {
        let mut options = options();
        options.tls = Some(ServerTls::from_files(self.pki.key_files(&NODE)).unwrap());
        self.console_with(options)
    }

    pub(super) fn console_with(&self, options: Options) -> Console {
        let mut cluster = Cluster::new(self.config.clone());
        cluster.is_closed = true;
        console_with(options, cluster)
    }
}

pub(super) async fn logged_in(console: &Console, user: &str, password: &str) -> Browser {
    let browser = Browser::new(console);
    let login = &[("user", user), ("password", password)];
    browser.post("/login", login).await.says(303, "");
    browser
}

#[tokio::test]
async fn a_console_session_has_only_the_permissions_of_the_logged_in_user() {
    let closed = Closed::start().await;
    let console = closed.console();
    for name in ["orders", "salaries"] {
        create(&closed.admin, NewTopic::new(name)).await;
    }
    let stranger = Browser::new(&console);
    for route in crate::routes::all() {
        let path = route.path.replace(['{', '}'], "");
        assert_eq!(stranger.status(route.method, &path).await, 401, "{path}");
    }
    let reply = stranger.get("/topics?q=a").await;
    assert_eq!(reply.header("location"), "/login?next=%2Ftopics%3Fq%3Da");

    let admin = logged_in(&console, "admin", PASSWORD).await;
    let address = "/access/users/create?name=alice";
    let shown = admin.acts(address, "only what rules allow", &[]).await;
    let password = attributes(&shown.text(), "data-copy=\"").remove(0);
    let address = "/access/rules/add?principal=alice&operation=read&name=ord*";
    admin.does(address, "prefix \"ord\"").await;
    let check = |user: &str, operation: &str| {
        format!("/access/check?user={user}&operation={operation}&name=orders")
    };
    for (user, operation, expected) in [
        ("alice", "describe", "Yes. A rule allows"),
        ("alice", "delete", "No. No rule"),
        ("admin", "delete", "is an administrator"),
    ] {
        admin.sees(&check(user, operation), expected).await;
    }

    let alice = logged_in(&console, "alice", &password).await;
    admin.sees("/topics", "salaries").await;
    let topics = alice.get("/topics").await.words();
    assert!(topics.contains("orders"), "{topics}");
    assert!(!topics.contains("salaries"), "{topics}");
    alice.sees("/", "Describe on Cluster").await;
    let reply = alice.get("/topics/orders/partitions").await;
    reply.says(200, "healthy");
    let reply = alice.get("/topics/salaries/partitions").await;
    reply.says(403, "No rule allows");
    let address = "/topics/orders/delete";
    let reply = alice.post(address, &[("confirm", "orders")]).await;
    reply.says(403, "User:alice");
    let address = "/access/rules/add?principal=alice&operation=all&name=*";
    let reply = alice.post(address, &[]).await;
    reply.says(403, "User:alice");
    // Describe without Read.
    admin.does("/create-topic?name=ledger", "ledger").await;
    let record = [("value", "x")];
    let reply = admin.post("/topics/ledger/records", &record).await;
    reply.says(200, "offset");
    let rule = "/access/rules/add?principal=alice&operation=describe&name=ledger";
    admin.does(rule, "ledger").await;
    alice.sees("/topics/ledger/records", "the right Read").await;
    let page = alice.sees("/transactions", "the right Read").await.words();
    assert!(!page.contains("No transaction is open"), "{page}");
    for page in [
        "/groups",
        "/brokers",
        "/changes",
        "/transactions",
        "/access",
        "/access/rules",
        "/settings",
    ] {
        admin.get(page).await;
        let seen = alice.get(page).await;
        let is_empty = seen.status == 200 && !seen.text().contains("<table");
        assert!(is_empty, "{page}: {}", seen.words());
    }

    let deny = "principal=*&permission=deny&operation=all&name=orders";
    let address = format!("/access/rules/add?{deny}");
    admin.does(&address, "wins").await;
    let address = check("alice", "describe");
    admin.sees(&address, "No. A rule denies").await;
    alice.sees_no("/topics", "orders").await;
    let address = format!("/access/rules/delete?{deny}");
    admin.does(&address, "Deny").await;
    alice.sees("/topics", "orders").await;
    let address = "/access/quotas/set?name=alice&limit=produce-bytes&value=10MiB";
    admin.does(address, "10.0 MiB").await;
    let address = "/access/tokens/create?name=ci&user=alice";
    let reply = admin.acts(address, "until", &[]).await;
    reply.says(200, "hwt_");
    admin.crawls().await;
    admin.does("/access/tokens/revoke?name=ci", "refuse").await;
    let address = "/access/quotas/set?name=alice&limit=produce-bytes";
    admin.does(address, "loses").await;
    admin.sees("/access/quotas", "No quotas").await;
    let address = "/access/users/role?name=alice";
    admin.does(address, "everything").await;
    alice.sees("/topics", "salaries").await;

    let address = "/access/users/password?name=alice";
    let typed = [("password", "new")];
    admin.does_with(address, "old password", &typed).await;
    until(async || alice.get("/topics").await.status == 303).await;
    let address = "/access/users/delete?name=alice";
    admin.confirms(address, "closed", "alice").await;

    let cookie = admin.cookie.lock().clone().unwrap();
    admin.post("/logout", &[]).await.says(303, "");
    let reply = stranger.send("GET", "/", &[("cookie", &cookie)], "").await;
    assert_eq!(reply.status, 401);
}

#[tokio::test]
async fn the_overview_calls_no_cluster_healthy_whose_topics_the_viewer_cannot_see() {
    let closed = Closed::start().await;
    let console = closed.console();
    let user = UserChange::new("alice").password(PASSWORD);
    closed.admin.admin().create_user(user).await.unwrap();
    let admin = logged_in(&console, "admin", PASSWORD).await;
    let rule = "/access/rules/add?principal=alice&operation=describe&resource=cluster";
    admin.does(rule, "alice").await;
    admin.sees("/", "Healthy").await;
    let alice = logged_in(&console, "alice", PASSWORD).await;
    let page = alice.sees("/", "topics may be missing").await;
    assert!(!page.words().contains("Healthy"));
}

#[tokio::test]
async fn the_cookie_of_a_session_is_useless_to_other_users_of_the_machine() {
    let closed = Closed::start().await;
    let console = closed.console();
    let admin = logged_in(&console, "admin", PASSWORD).await;
    let cookie = admin.cookie.lock().clone().unwrap();
    let own = crate::owner::of_this_process();
    for (owner, status) in [(Some(own + 1), 401), (None, 401), (Some(own), 200)] {
        let peer = Peer {
            address: IpAddr::from([127, 0, 0, 1]),
            is_encrypted: false,
            owner,
        };
        let request = Request::get("/topics").header("cookie", cookie.as_str());
        let request = request.body(Body::empty()).unwrap();
        let reply = dispatch::serve(Arc::clone(&console.state), peer, request).await;
        assert_eq!(reply.status(), status, "{owner:?}");
    }
}

/// A login as it would arrive from another machine.
async fn remote_login(
    console: &Console,
    last: u8,
    is_encrypted: bool,
    form: &str,
) -> axum::response::Response {
    let peer = Peer {
        address: IpAddr::from([10, 0, 0, last]),
        is_encrypted,
        owner: None,
    };
    let request = Request::post("/login").header("host", "10.0.0.100:7170");
    let request = request.body(Body::from(form.to_owned())).unwrap();
    dispatch::serve(Arc::clone(&console.state), peer, request).await
}

#[tokio::test]
async fn password_guessing_is_throttled_without_locking_out_other_addresses() {
    let closed = Closed::start().await;
    let console = closed.console();
    let bob = UserChange::new("bob").password("right");
    closed.admin.admin().create_user(bob).await.unwrap();
    let guesses = (0..50).map(|_| remote_login(&console, 1, true, "user=bob&password=wrong"));
    let guesses = futures_util::future::join_all(guesses).await;
    let evaluated = guesses.iter().filter(|reply| reply.status() == 401).count();
    assert!((5..10).contains(&evaluated), "{evaluated}");
    let deferred = guesses.iter().filter(|reply| reply.status() == 429).count();
    assert_eq!(deferred, 50 - evaluated);

    // Each of these hangs up while its password is being checked.
    for _ in 0..5 {
        let mut guess = Box::pin(remote_login(&console, 3, true, "user=eve&password=wrong"));
        assert!(futures_util::FutureExt::now_or_never(&mut guess).is_none());
    }
    let reply = remote_login(&console, 3, true, "user=eve&password=wrong").await;
    assert_eq!(reply.status(), 429);

    let right = "user=bob&password=right&next=//evil.example";
    let plain = remote_login(&console, 2, false, right).await;
    assert_eq!(plain.headers()["location"], "https://10.0.0.100:7170/login");
    assert!(!plain.headers().contains_key("set-cookie"));
    let other = remote_login(&console, 2, true, right).await;
    assert_eq!(other.headers()["location"], "/");
    let cookie = other.headers()["set-cookie"].to_str().unwrap();
    assert!(cookie.starts_with("__Host-"), "{cookie}");
    let flags = "HttpOnly; SameSite=Lax; Secure";
    assert!(cookie.ends_with(flags), "{cookie}");
}

#[tokio::test]
async fn a_console_with_preconfigured_credentials_can_be_opened_only_through_its_secret_url() {
    let closed = Closed::start().await;
    let mut config = closed.config.clone();
    config.credentials = Some(Credentials::password("admin", PASSWORD));
    let console = console_with(options(), Cluster::new(config));
    let browser = Browser::new(&console);
    assert_eq!(browser.status("GET", "/topics").await, 401);
    let reply = browser.get("/login?key=wrong").await;
    reply.says(401, "contains the key");
    let login = &[("user", "admin"), ("password", PASSWORD)];
    let reply = browser.post("/login", login).await;
    reply.says(401, "contains the key");
    let url = console.url();
    let reply = browser.get(&url[url.find("/login").unwrap()..]).await;
    reply.says(303, "");
    browser.sees("/access", "administrator").await;
}

#[tokio::test]
async fn the_https_listener_reloads_its_certificate_when_the_files_change() {
    let closed = Closed::start().await;
    let console = closed.console();
    let fetch = async |tls: &ClientTls, host: &'static str| {
        let stream = TcpStream::connect(console.address()).await?;
        let connecting = TlsConnector::from(tls.config()).connect(host.try_into().unwrap(), stream);
        let mut stream = connecting.await?;
        let request = b"GET /login HTTP/1.1\r\nHost: localhost\r\n\r\n";
        stream.write_all(request).await?;
        let mut status = [0; 12];
        stream.read_exact(&mut status).await?;
        assert_eq!(&status, b"HTTP/1.1 200");
        std::io::Result::Ok(())
    };
    let usual = closed.config.tls.as_ref().unwrap();
    fetch(usual, "127.0.0.1").await.unwrap();
    fetch(usual, "new.example").await.unwrap_err();

    // The client inside a broker accepts that broker's certificate under any name, and no other.
    let files = closed.pki.broker_files(NodeId::new(1));
    let inside = |pinned: &std::path::Path| {
        ClientTls::inside_broker(files.user_trust.clone().unwrap(), pinned.to_owned()).unwrap()
    };
    let (own, other) = (inside(&files.node.certificate), inside(&files.node_trust));
    fetch(&own, "new.example").await.unwrap();
    fetch(&other, "127.0.0.1").await.unwrap_err();

    let names = ["127.0.0.1", "new.example"].map(str::to_owned);
    let end = end_of(&NODE, YEAR);
    closed.pki.issue(&NODE, &names, end).unwrap();
    until(async || fetch(usual, "new.example").await.is_ok()).await;
}
