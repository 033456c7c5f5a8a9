//! What the head of a request asks for.

use axum::http::request::Parts;
use axum::http::{Method, header};
use highwater_protocol::ids::ClusterId;
use highwater_schemas::rest::Failure;

use super::codes;
use super::data::Format;
use crate::cluster::identity::kafka_cluster_id;

const V2: &str = "application/vnd.kafka.v2+json";
const V2_JSON: &str = "application/vnd.kafka.json.v2+json";
const V2_BINARY: &str = "application/vnd.kafka.binary.v2+json";
const V3: &str = "application/json";

const ROUTES: &str = "this port only takes records: POST /topics/NAME, POST /topics/NAME/partitions/NUMBER, \
                      or POST /v3/clusters/ID/topics/NAME/records";

pub(super) enum Route<'a> {
    /// The id of the cluster, which the route of v3 needs.
    Clusters,
    Produce {
        topic: &'a str,
        version: Version,
    },
}

#[derive(Clone, Copy)]
pub(super) enum Version {
    V2 {
        format: Format,
        /// For the records that name none.
        partition: Option<i64>,
    },
    V3,
}

/// Tools append their path to a configured URL, which may end with a slash.
fn segments(head: &Parts) -> impl Iterator<Item = &str> {
    head.uri.path().split('/').filter(|part| !part.is_empty())
}

pub(super) fn response_type(head: &Parts) -> &'static str {
    if segments(head).next() == Some("topics") {
        V2
    } else {
        V3
    }
}

impl<'a> Route<'a> {
    pub(super) fn of(head: &'a Parts, cluster: ClusterId) -> Result<Self, Failure> {
        let path: Vec<&str> = segments(head).collect();
        let (topic, version) = match path[..] {
            ["v3", "clusters"] if head.method == Method::GET => return Ok(Self::Clusters),
            ["topics", topic] => (topic, v2(head, None)?),
            ["topics", topic, "partitions", number] => {
                let partition = number.parse().map_err(|_| {
                    Failure::new(codes::PARTITION_NOT_FOUND, "a partition must be a number")
                })?;
                (topic, v2(head, Some(partition))?)
            }
            ["v3", "clusters", id, "topics", topic, "records"] => (topic, v3(head, id, cluster)?),
            _ => return Err(Failure::new(codes::NOT_FOUND, ROUTES)),
        };
        Ok(Self::Produce { topic, version })
    }
}

fn v2(head: &Parts, partition: Option<i64>) -> Result<Version, Failure> {
    let format = match posted_type(head)?.as_str() {
        V2_JSON => Format::Json,
        V2_BINARY => Format::Binary,
        _ => {
            let message = format!(
                "Content-Type must be {V2_JSON} or {V2_BINARY}; encode records with a schema yourself, and send them as binary"
            );
            return Err(Failure::new(codes::WRONG_CONTENT_TYPE, message));
        }
    };
    Ok(Version::V2 { format, partition })
}

fn v3(head: &Parts, id: &str, cluster: ClusterId) -> Result<Version, Failure> {
    if posted_type(head)? != V3 {
        let message = format!("Content-Type must be {V3}");
        return Err(Failure::new(codes::WRONG_CONTENT_TYPE, message));
    }
    let own = kafka_cluster_id(cluster);
    if id != own && id != cluster.to_string() {
        let message = format!("the path names another cluster; the id of this one is {own}");
        return Err(Failure::new(codes::NOT_FOUND, message));
    }
    Ok(Version::V3)
}

/// The content type without its parameters. No route takes one that a web page can send without asking first.
fn posted_type(head: &Parts) -> Result<String, Failure> {
    if head.method != Method::POST {
        return Err(Failure::new(codes::WRONG_METHOD, ROUTES));
    }
    let encoding = head.headers.get(header::CONTENT_ENCODING);
    if encoding.is_some_and(|encoding| encoding != "identity") {
        let message = "Content-Encoding is not supported; send the body without compression";
        return Err(Failure::new(codes::WRONG_CONTENT_TYPE, message));
    }
    let value = head.headers.get(header::CONTENT_TYPE);
    let text = value
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default();
    let kind = text.split(';').next().unwrap_or_default();
    Ok(kind.trim().to_ascii_lowercase())
}
