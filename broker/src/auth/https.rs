//! Gets one small document over HTTPS, without proxies and redirections.

use std::io::{self, Error};
use std::path::Path;
use std::time::Duration;

use axum::http::{Request, StatusCode, header};
use highwater_objects::Http;
use highwater_security::tls::ClientTls;

use crate::resources::spawn;

/// Time limit for all of it. Logins may wait for it.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Size limit of the document.
pub(super) const BYTES_MAX: usize = 1 << 20;

/// The document at an address whose certificate one of the authorities in `trust_file` has signed.
pub(crate) async fn get(url: &str, trust_file: &Path) -> io::Result<Vec<u8>> {
    let request = Request::get(url).header(header::ACCEPT, "application/json");
    let request = request.body(()).map_err(Error::other)?;
    if request.uri().scheme_str() != Some("https") {
        return Err(Error::other("it does not begin with https://"));
    }
    let trust_file = trust_file.to_owned();
    let http = spawn::blocking(move || client(&trust_file)).await??;
    let response = tokio::time::timeout(TIMEOUT, http.send_once(request, BYTES_MAX + 1)).await?;
    let (status, document) = response.map_err(Error::other)?;
    if status != StatusCode::OK {
        return Err(Error::other(format!("status {status}")));
    }
    if document.len() > BYTES_MAX {
        return Err(Error::other("length limit exceeded"));
    }
    Ok(document)
}

fn client(trust_file: &Path) -> io::Result<Http> {
    let tls = ClientTls::from_files(trust_file, None);
    let tls = tls.map_err(|error| Error::other(format!("oidc.trust.file {error}")))?;
    Ok(Http::with_tls(Some(&tls), TIMEOUT))
}
