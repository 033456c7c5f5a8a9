//! Tells a program about its record through the environment.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use highwater_client::{Job, RecordView};
use tokio::process::Command;

/// Linux may refuse to start a program whose environment has over 128 KiB, and no record must cause that.
const KEY_BYTES_MAX: usize = 32 << 10;
const HEADERS_BYTES_MAX: usize = 32 << 10;
const HEADER_PREFIX: &str = "HIGHWATER_JOB_HEADER_";

pub(super) fn set(command: &mut Command, queue: &str, job: &Job) {
    let record = job.record();
    let key = record.key.as_deref().filter(|k| k.len() <= KEY_BYTES_MAX);
    let text = |text: String| Some(text.into_bytes());
    for (name, value) in [
        ("QUEUE", text(queue.to_owned())),
        ("TOPIC", text(job.topic().to_string())),
        ("PARTITION", text(job.partition().to_string())),
        ("OFFSET", text(job.offset().to_string())),
        ("ATTEMPT", text(job.attempt().to_string())),
        ("KEY", key.map(<[u8]>::to_vec)),
        ("KEY_BASE64", key.map(|k| BASE64_STANDARD.encode(k).into())),
    ] {
        let name = format!("HIGHWATER_JOB_{name}");
        match value.filter(|value| !value.contains(&0)) {
            Some(value) => command.env(name, OsStr::from_bytes(&value)),
            None => command.env_remove(name),
        };
    }
    // This worker may itself be the program of another worker's job.
    for (name, _) in std::env::vars_os() {
        if name.as_bytes().starts_with(HEADER_PREFIX.as_bytes()) {
            command.env_remove(name);
        }
    }
    command.envs(of_headers(&record.headers));
}

/// Of headers with the same variable, the last one decides.
fn of_headers<'a>(
    headers: impl IntoIterator<Item = (&'a str, Option<&'a [u8]>)>,
) -> BTreeMap<String, &'a OsStr> {
    let (mut variables, mut capacity) = (BTreeMap::new(), HEADERS_BYTES_MAX);
    for (name, value) in headers {
        let name = name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
        let name = format!("{HEADER_PREFIX}{}", name.to_ascii_uppercase());
        match value.filter(|value| !value.contains(&0) && name.len() + value.len() <= capacity) {
            Some(value) => {
                capacity -= name.len() + value.len();
                variables.insert(name, OsStr::from_bytes(value))
            }
            None => variables.remove(&name),
        };
    }
    variables
}

/// All headers, in the form of `consume --output json`.
pub(super) fn headers_as_json(job: &Job) -> serde_json::Result<String> {
    let headers: Vec<_> = job.record().headers.iter().collect();
    let record = serde_json::to_value(RecordView {
        topic: job.topic().as_str(),
        partition: job.partition(),
        offset: job.offset(),
        timestamp: job.record().timestamp,
        key: None,
        value: None,
        headers: &headers,
    })?;
    let headers = record.get("headers").map(ToString::to_string);
    Ok(headers.unwrap_or_else(|| "[]".to_owned()) + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_that_does_not_fit_into_a_variable_is_left_out() {
        let large = vec![b'x'; HEADERS_BYTES_MAX];
        let variables = of_headers([
            ("large", Some(&large[..])),
            ("binary", Some(&b"outdated"[..])),
            ("binary", Some(&b"a\0b"[..])),
            ("null", None),
            ("a=b\0", Some(&b"kept"[..])),
        ]);
        let kept = ("HIGHWATER_JOB_HEADER_A_B_".to_owned(), OsStr::new("kept"));
        assert_eq!(variables, BTreeMap::from([kept]));
    }
}
