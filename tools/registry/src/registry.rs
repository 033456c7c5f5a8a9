//! The two ways to a registry: the native protocol of a cluster, and HTTP.

use std::time::Duration;

use base64::engine::{Engine as _, general_purpose::STANDARD};
use bytes::Bytes;
use highwater_client::{Admin, Client, system_trust_file};
use highwater_objects::Http;
use highwater_protocol::{masked::Masked, variable::meant};
use highwater_schemas::rest::{Api, Failure, unescape};

const HTTP_TIMEOUT: Duration = Duration::from_secs(15);

// The codes of the failures that arise in this client.
const BAD_REQUEST: u32 = 400;
const UNAVAILABLE: u32 = 50301;
const OUTCOME_UNKNOWN: u32 = 50302;

/// A registry.
#[derive(Debug, Clone)]
pub struct Registry {
    route: Route,
}

#[derive(Debug, Clone)]
enum Route {
    Native(Admin),
    Http(Endpoint),
}

#[derive(Debug, Clone)]
struct Endpoint {
    http: Http,
    /// It has no login, so messages may quote it.
    url: String,
    authorization: Option<Masked>,
}

impl Registry {
    /// The registry of a client's cluster.
    pub fn of(client: &Client) -> Self {
        let route = Route::Native(client.admin());
        Self { route }
    }

    /// The registry at `http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH]`. `HIGHWATER_CLI_REGISTRY_LOGIN` is the default login,
    /// and `HIGHWATER_CLI_REGISTRY_TRUST` names a file of authorities.
    pub fn at(url: &str) -> Result<Self, Failure> {
        let route = Route::Http(Endpoint::at(url)?);
        Ok(Self { route })
    }
}

impl Api for Registry {
    async fn send(&self, method: &str, target: &str, body: Bytes) -> Result<(u16, Bytes), Failure> {
        match &self.route {
            Route::Http(endpoint) => endpoint.send(method, target, body).await,
            Route::Native(admin) => {
                let response = admin.call_registry(method, target, body).await;
                response.map_err(|error| {
                    if error.may_have_committed() && method != "GET" {
                        let message = format!("{error}; the change may have been made");
                        return Failure::new(OUTCOME_UNKNOWN, message);
                    }
                    let code = if error.may_have_committed() {
                        OUTCOME_UNKNOWN
                    } else {
                        UNAVAILABLE
                    };
                    Failure::new(code, error)
                })
            }
        }
    }
}

impl Endpoint {
    fn at(url: &str) -> Result<Self, Failure> {
        // The message does not quote the URL, which may have a password.
        let malformed = || {
            Failure::new(
                BAD_REQUEST,
                "write the registry as http://HOST:PORT or https://HOST",
            )
        };
        let Some((scheme @ ("http" | "https"), rest)) = url.split_once("://") else {
            return Err(malformed());
        };
        // The login ends at the last `@`, so that no part of a password passes for the host.
        let (login, address) = match rest.rsplit_once('@') {
            Some((login, address)) => (Some(unescape(login)?), address),
            None => (variable("HIGHWATER_CLI_REGISTRY_LOGIN"), rest),
        };
        let url = url::Url::parse(&format!("{scheme}://{address}")).map_err(|_| malformed())?;
        let trust = variable("HIGHWATER_CLI_REGISTRY_TRUST").map(Into::into);
        let trust = trust.or_else(|| system_trust_file().filter(|_| scheme == "https"));
        let http = Http::new(trust.as_deref(), HTTP_TIMEOUT);
        Ok(Self {
            http: http.map_err(|error| Failure::new(BAD_REQUEST, error))?,
            url: url[..url::Position::AfterPath]
                .trim_end_matches('/')
                .to_owned(),
            authorization: login
                .map(|login| Masked::new(format!("Basic {}", STANDARD.encode(login)))),
        })
    }

    async fn send(&self, method: &str, target: &str, body: Bytes) -> Result<(u16, Bytes), Failure> {
        let mut request = hyper::Request::builder()
            .method(method)
            .uri(format!("{}{target}", self.url))
            .header("content-type", "application/vnd.schemaregistry.v1+json");
        if let Some(authorization) = &self.authorization {
            request = request.header("authorization", authorization.expose());
        }
        let request = request
            .body(body)
            .map_err(|error| Failure::new(BAD_REQUEST, error))?;
        let reason = match tokio::time::timeout(HTTP_TIMEOUT, self.http.send(request)).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(fault)) => reworded(&fault.to_string()),
            Err(_) => format!("{} takes over {HTTP_TIMEOUT:?}", self.url),
        };
        let message = format!("the registry cannot be used: {reason}");
        Err(Failure::new(UNAVAILABLE, message))
    }
}

/// An environment variable, unless it is empty.
fn variable(name: &str) -> Option<String> {
    let value = meant(&std::env::var(name).ok()?).to_owned();
    (!value.is_empty()).then_some(value)
}

/// The transport words its errors for object stores.
fn reworded(fault: &str) -> String {
    fault
        .replace("the object", "the answer")
        .replace("the store, or the source of its credentials,", "it")
        .replace("the region and the endpoint", "the URL")
}
