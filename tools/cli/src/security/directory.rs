//! The configuration files beside the certificates: `highwater.toml` for each node, `client.toml` for each user. One that
//! exists is never replaced, because operators edit them.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use highwater_client::NodeId;
use highwater_config::BROKER_PORT;
use highwater_security::pki::{Holder, Pki, end_of, random_password};
use highwater_security::tls::Facts;

use crate::exit::Failure;

/// Every node's certificate has them, for tools on its own machine and for published ports of containers.
const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The password of the user `admin`, in its directory.
pub(super) const PASSWORD_FILE: &str = "password";

/// `ID=HOST[,HOST]`
#[derive(Debug, Clone)]
pub(super) struct Node {
    pub(super) id: NodeId,
    /// At least one; others connect to the first.
    pub(super) hosts: Vec<String>,
}

impl FromStr for Node {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const FORM: &str = "write ID=HOST without a port, such as 1=db1.example";
        let (id, hosts) = text.split_once('=').ok_or(FORM)?;
        let id = id.parse::<i32>().ok().and_then(|id| u32::try_from(id).ok());
        let hosts: Vec<_> = hosts.split(',').map(str::to_owned).collect();
        let is_name = |host: &str| {
            host.chars()
                .all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c))
        };
        let is_host =
            |host: &String| host.parse::<IpAddr>().is_ok() || !host.is_empty() && is_name(host);
        let id = NodeId::new(id.filter(|_| hosts.iter().all(is_host)).ok_or(FORM)?);
        Ok(Self { id, hosts })
    }
}

/// The first administrator.
pub(super) fn admin() -> Holder {
    Holder::User("admin".to_owned())
}

/// Makes everything that a new cluster needs.
pub(super) fn init(
    dir: &Path,
    domain: Option<&str>,
    nodes: &[Node],
    lifetime: Duration,
) -> Result<Pki, Failure> {
    check_distinct(nodes)?;
    let pki = Pki::create(dir, domain)?;
    issue(&pki, nodes, &["admin".to_owned()], lifetime)?;
    let password = random_password();
    let store = |path: PathBuf| password.write(&path).map_err(|why| unwritten(&path, &why));
    store(pki.dir_of(&admin()).join(PASSWORD_FILE))?;
    for node in nodes {
        let dir = pki.dir_of(&Holder::Node(node.id));
        store(dir.join("admin.password"))?;
        let path = dir.join("highwater.toml");
        let more = "# Delete this line and its file when the cluster has had its first start.\n\
            security.first.user.password.file = \"admin.password\"\n";
        let written =
            std::fs::read_to_string(&path).and_then(|text| std::fs::write(&path, text + more));
        written.map_err(|error| unwritten(&path, &error))?;
    }
    Ok(pki)
}

/// Makes certificates and configurations, and returns their holders.
pub(super) fn issue(
    pki: &Pki,
    nodes: &[Node],
    users: &[String],
    lifetime: Duration,
) -> Result<Vec<Holder>, Failure> {
    check_distinct(nodes)?;
    let mut issued = Vec::new();
    for node in nodes {
        let (holder, mut hosts) = (Holder::Node(node.id), node.hosts.clone());
        let missing = LOCAL_HOSTS
            .iter()
            .filter(|local| !node.hosts.iter().any(|host| host == *local));
        hosts.extend(missing.map(|&local| local.to_owned()));
        pki.issue(&holder, &hosts, end_of(&holder, lifetime))?;
        issued.push(holder);
    }
    let members = members(pki)?;
    for node in nodes {
        let path = pki.dir_of(&Holder::Node(node.id)).join("highwater.toml");
        write(&path, &broker_file(pki, node, &members), false)?;
    }
    for user in users {
        let holder = Holder::User(user.clone());
        pki.issue(&holder, &[], end_of(&holder, lifetime))?;
        let bootstrap: Vec<_> = members.iter().map(|host| address(host, 7171)).collect();
        write_client_file(pki, &holder, &bootstrap, false)?;
        issued.push(holder);
    }
    Ok(issued)
}

fn check_distinct(nodes: &[Node]) -> Result<(), Failure> {
    let mut ids: Vec<_> = nodes.iter().map(|node| node.id).collect();
    ids.sort_unstable();
    match ids.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(twice) => Err(Failure::usage(format!("node {} is named twice", twice[0]))),
        None => Ok(()),
    }
}

/// The nodes that are not revoked.
pub(super) fn valid_nodes(pki: &Pki) -> Result<Vec<Holder>, Failure> {
    let mut nodes = Vec::new();
    for holder in pki.holders()? {
        if matches!(holder, Holder::Node(_)) && !pki.is_revoked(&holder)? {
            nodes.push(holder);
        }
    }
    Ok(nodes)
}

/// The hosts of the nodes that are not revoked. Each appears once, although a node may have the host of one that it replaces.
fn members(pki: &Pki) -> Result<Vec<String>, Failure> {
    let mut members = Vec::new();
    for holder in valid_nodes(pki)? {
        let facts = Facts::read(&pki.key_files(&holder).certificate);
        let facts = facts.map_err(|error| Failure::error(error.to_string()))?;
        let host = facts.hosts.into_iter().next();
        let host = host.filter(|host| !members.contains(host));
        members.extend(host);
    }
    Ok(members)
}

fn broker_file(pki: &Pki, node: &Node, members: &[String]) -> String {
    let host = &node.hosts[0];
    // Several brokers on one machine have a loopback address each.
    let (own, admin) = match host.parse::<IpAddr>() {
        Ok(address) if address.is_loopback() => (host.as_str(), host.as_str()),
        Ok(IpAddr::V6(_)) => ("::", "127.0.0.1"),
        _ => ("0.0.0.0", "127.0.0.1"),
    };
    let seeds = members.iter().map(|host| address(host, BROKER_PORT));
    let seeds: Vec<_> = seeds.collect();
    let mut text = format!(
        "# Node {id} of the security domain {domain}. `highwater config explain KEY` describes each setting.\n\
         security.mode = \"on\"\n\
         node.id = {id}\n\
         listen = {:?}\n\
         advertised.listen = {:?}\n\
         kafka.listeners = [{:?}]\n\
         admin.listen = {:?}\n\
         schemas.listen = {:?}\n\
         cluster.seeds = {seeds:?}\n",
        address(own, 7171),
        address(host, 7171),
        address(own, 9092),
        address(admin, 7180),
        address(own, 7190),
        id = node.id,
        domain = pki.domain(),
    );
    for (key, path) in pki.settings(node.id) {
        let name = path.file_name().unwrap_or_default().display();
        text.push_str(&format!("{key} = \"{name}\"\n"));
    }
    text
}

/// Writes the `client.toml` of a user; an existing one only if it `replaces`.
pub(super) fn write_client_file(
    pki: &Pki,
    user: &Holder,
    bootstrap: &[String],
    replaces: bool,
) -> Result<(), Failure> {
    let path = pki.dir_of(user).join("client.toml");
    let text = format!(
        "# For --client-config, HIGHWATER_CLIENT_CONFIG, or as ~/.config/highwater/client.toml with the files that it names.\n\
         bootstrap = {bootstrap:?}\n\
         tls.trust.file = \"nodes-ca.pem\"\n\
         tls.certificate.file = \"user.pem\"\n\
         tls.key.file = \"user.key\"\n"
    );
    write(&path, &text, replaces)
}

fn address(host: &str, port: u16) -> String {
    match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}

/// Writes a file; an existing one only if it `replaces`.
fn write(path: &Path, text: &str, replaces: bool) -> Result<(), Failure> {
    if !replaces && path.exists() {
        return Ok(());
    }
    // With `--secure` the file is in the data directory of the running broker.
    let reached = highwater_storage::data_dir::pinned::reach(path);
    std::fs::write(reached, text).map_err(|error| unwritten(path, &error))
}

fn unwritten(path: &Path, error: &std::io::Error) -> Failure {
    Failure::error(format!("cannot write {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use highwater_security::pki::YEAR;

    use super::*;

    fn nodes(texts: &[&str]) -> Vec<Node> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn generated_seed_lists_omit_duplicate_hosts_and_revoked_nodes() {
        let dir = tempfile::tempdir().unwrap();
        let pki = init(dir.path(), None, &nodes(&["1=a", "2=b", "3=c"]), YEAR).unwrap();
        pki.revoke(&Holder::Node(NodeId::new(3))).unwrap();
        issue(&pki, &nodes(&["4=b"]), &["alice".to_owned()], YEAR).unwrap();
        for (file, line) in [
            ("node-4/highwater.toml", r#"seeds = ["a:7175", "b:7175"]"#),
            ("user-alice/client.toml", r#"= ["a:7171", "b:7171"]"#),
        ] {
            let text = std::fs::read_to_string(dir.path().join(file)).unwrap();
            assert!(text.contains(line), "{text}");
        }
        let valid = [1, 2, 4].map(|id| Holder::Node(NodeId::new(id)));
        assert_eq!(valid_nodes(&pki).unwrap(), valid);
        let twice = issue(&pki, &nodes(&["5=d", "5=e"]), &[], YEAR).unwrap_err();
        assert_eq!(twice.message, "node 5 is named twice");
        assert!(!dir.path().join("node-5").exists());
    }
}
