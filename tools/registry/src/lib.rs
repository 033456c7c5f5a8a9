//! A client of schema registries, and the decoding of records with their schemas.

#![forbid(unsafe_code)]

mod decoder;
pub mod json;
#[cfg(test)]
mod tests;
mod text;

use std::{env::var, time::Duration};

use base64::engine::{Engine as _, general_purpose::STANDARD};
use bytes::Bytes;
use highwater_client::{Admin, Client, system_trust_file};
use highwater_objects::Http;
use highwater_protocol::{masked::Masked, variable::meant};
use highwater_schemas::rest::{Api, Entry, Failure, escape, unescape};
use highwater_schemas::{REFERENCES_BYTES_MAX, REFERENCES_MAX, Schema};

pub use decoder::{Decoder, Local, Part, SchemaId};
pub use text::{Where, diff, pretty};

/// For a request by URL.
const TIMEOUT: Duration = Duration::from_secs(15);

/// A registry. A broker whose release has none answers with status 501.
#[derive(Debug, Clone)]
pub struct Registry(Route);

#[derive(Debug, Clone)]
enum Route {
    Native(Admin),
    /// With the URL, and the login apart from it.
    Http(Http, String, Option<Masked>),
}

impl Registry {
    /// The registry of a client's cluster.
    pub fn of(client: &Client) -> Self {
        Self(Route::Native(client.admin()))
    }

    /// The registry at `http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH]`. `HIGHWATER_CLI_REGISTRY_LOGIN` is the default login,
    /// and `HIGHWATER_CLI_REGISTRY_TRUST` names a file of authorities.
    pub fn at(url: &str) -> Result<Self, Failure> {
        let bad = || {
            Failure::new(
                400,
                "write the registry as http://HOST:PORT or https://HOST",
            )
        };
        let Some((scheme @ ("http" | "https"), rest)) = url.split_once("://") else {
            return Err(bad());
        };
        let variable = |name| Some(meant(&var(name).ok()?).to_owned()).filter(|it| !it.is_empty());
        // At the last `@`, so that no part of a password passes for the host.
        let (login, rest) = match rest.rsplit_once('@') {
            Some((login, rest)) => (Some(unescape(login)?), rest),
            None => (variable("HIGHWATER_CLI_REGISTRY_LOGIN"), rest),
        };
        let url = url::Url::parse(&format!("{scheme}://{rest}")).map_err(|_| bad())?;
        let url = url[..url::Position::AfterPath].trim_end_matches('/');
        let trust = variable("HIGHWATER_CLI_REGISTRY_TRUST").map(Into::into);
        let trust = trust.or_else(|| system_trust_file().filter(|_| scheme == "https"));
        let http =
            Http::new(trust.as_deref(), TIMEOUT).map_err(|error| Failure::new(400, error))?;
        let login = login.map(|login| Masked::new(format!("Basic {}", STANDARD.encode(login))));
        Ok(Self(Route::Http(http, url.to_owned(), login)))
    }

    /// The entry at `target`, its schema, and the memory that the schema takes.
    pub async fn schema(&self, target: &str) -> Result<(Entry, Schema, usize), Failure> {
        let invalid = |reason: &str| Failure::new(42201, format!("{target}: {reason}"));
        let entry: Entry = self.get(target).await?;
        // Depth first, so each follows those that it names. Of two with one name, the entry's own wins, as in the broker.
        let (mut open, mut bytes) = (vec![(String::new(), entry.clone())], 0);
        let mut done: Vec<(String, String)> = Vec::new();
        while let Some((_, last)) = open.last() {
            let seen = || (done.iter().map(|one| &one.0)).chain(open.iter().map(|one| &one.0));
            let mut named = last.references.iter().flatten().take(REFERENCES_MAX);
            let Some(next) = named.find(|one| seen().all(|name| *name != one.name)) else {
                done.extend(open.pop().map(|(name, entry)| (name, entry.schema)));
                continue;
            };
            let mut own = entry.references.iter().flatten();
            let next = own.find(|own| own.name == next.name).unwrap_or(next);
            let at = version_path(&next.subject, next.version);
            let found: Entry = self.get(&format!("{at}?deleted=true")).await?;
            bytes += found.schema.len();
            if open.len() + done.len() > REFERENCES_MAX || bytes > REFERENCES_BYTES_MAX {
                return Err(invalid("it refers to over 100 schemas, or over 8 MiB"));
            }
            open.push((next.name.clone(), found));
        }
        done.pop();
        let references: Vec<_> = done.iter().map(|one| (&*one.0, &*one.1)).collect();
        let schema = Schema::parse(entry.kind()?, &entry.schema, &references);
        let schema = schema.map_err(|error| invalid(&error.0))?;
        let memory = schema.memory();
        Ok((entry, schema, memory))
    }
}

/// The path of a subject's version.
pub fn version_path(subject: &str, version: impl std::fmt::Display) -> String {
    format!("/subjects/{}/versions/{version}", escape(subject))
}

impl Api for Registry {
    async fn send(&self, method: &str, target: &str, body: Bytes) -> Result<(u16, Bytes), Failure> {
        let (http, url, login) = match &self.0 {
            Route::Http(http, url, login) => (http, url, login),
            Route::Native(admin) => {
                let answer = admin.call_registry(method, target, body).await;
                return answer.map_err(|error| match error.code() {
                    "UnsupportedVersion" => Failure::new(501, error),
                    _ => Failure::new(50301 + u32::from(error.may_have_committed()), error),
                });
            }
        };
        let mut request = hyper::Request::builder()
            .method(method)
            .uri(format!("{url}{target}"))
            .header("content-type", "application/vnd.schemaregistry.v1+json");
        if let Some(login) = login {
            request = request.header("authorization", login.expose());
        }
        let request = request.body(body).map_err(|why| Failure::new(400, why))?;
        let away = |why| Failure::new(50301, format!("the registry cannot be used: {why}"));
        let answer = tokio::time::timeout(TIMEOUT, http.send(request)).await;
        let answer = answer.map_err(|_| away(format!("{url} takes over {TIMEOUT:?}")))?;
        // The transport words its errors for object stores.
        answer.map_err(|fault| {
            let why = fault.to_string().replace("the object", "the answer");
            let why = why.replace("the store, or the source of its credentials,", "it");
            away(why.replace("the region and the endpoint", "the URL"))
        })
    }
}
