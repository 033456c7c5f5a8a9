//! The file of `kafka-reassign-partitions.sh --reassignment-json-file`.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;

use highwater_client::ReplicaMove;
use highwater_config::input;
use highwater_protocol::text::{self, TextError};
use serde::Deserialize;

use super::move_replicas::parse_move;
use crate::exit::{Exit, Failure};

/// Size limit of a file: enough for 100,000 partitions with long names.
const FILE_BYTES_MAX: u64 = 32 << 20;

const FORM: &str =
    r#"write {"version":1,"partitions":[{"topic":"orders","partition":0,"replicas":[1,2,3]}]}"#;

/// Unknown fields are ignored, as in Kafka.
#[derive(Deserialize)]
struct Reassignments {
    version: Option<i64>,
    partitions: Vec<Reassignment>,
}

#[derive(Deserialize)]
struct Reassignment {
    topic: String,
    partition: u32,
    replicas: Vec<u32>,
    #[serde(default)]
    log_dirs: Vec<String>,
}

/// All moves of a file, or of standard input for `-`.
pub(super) fn read(path: &Path) -> Result<Vec<ReplicaMove>, Failure> {
    let name = path.display();
    let bytes = input::read(path, FILE_BYTES_MAX);
    let text = bytes
        .and_then(|bytes| text::decode(&bytes))
        .map_err(|error| {
            let exit = match &error {
                TextError::Io(error) if error.kind() == ErrorKind::NotFound => Exit::NotFound,
                _ => Exit::Error,
            };
            Failure::new(exit, "InvalidFile", format!("cannot read {name}: {error}"))
        })?;
    parse(&text).map_err(|problem| {
        Failure::new(Exit::Error, "InvalidFile", format!("{name}: {problem}")).hint(FORM)
    })
}

fn parse(text: &str) -> Result<Vec<ReplicaMove>, String> {
    let file: Reassignments = serde_json::from_str(text).map_err(|error| error.to_string())?;
    if let Some(version) = file.version.filter(|version| *version != 1) {
        return Err(format!("it has version {version}, and only 1 is known"));
    }
    if file.partitions.is_empty() {
        return Err("it names no partition".to_owned());
    }
    let mut named = BTreeSet::new();
    let moves = file.partitions.iter().map(|one| {
        let name = format!("{}/{}", one.topic, one.partition);
        if !named.insert(name.clone()) {
            return Err(format!("{name} is named twice"));
        }
        if one.replicas.is_empty() {
            return Err(format!("{name} has no replicas"));
        }
        if one.log_dirs.iter().any(|dir| dir != "any") {
            return Err(format!(
                "{name}: a broker has one data directory, so log_dirs can only be \"any\""
            ));
        }
        let nodes: Vec<_> = one.replicas.iter().map(u32::to_string).collect();
        parse_move(&format!("{name}={}", nodes.join(","))).map_err(|why| format!("{name}: {why}"))
    });
    moves.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = r#"{"topic":"a","partition":7,"replicas":[3,1],"log_dirs":["any","any"]}"#;

    fn file(partitions: &str) -> String {
        format!(r#"{{"version":1,"partitions":[{partitions}]}}"#)
    }

    #[test]
    fn a_reassignment_file_means_the_same_as_arguments() {
        let (moves, wanted) = (parse(&file(ONE)).unwrap(), parse_move("a/7=3,1").unwrap());
        assert_eq!(format!("{moves:?}"), format!("[{wanted:?}]"));
    }

    #[test]
    fn a_bad_reassignment_file_is_refused_with_the_cause() {
        for (text, cause) in [
            (String::new(), "EOF"),
            (r#"{"topics":[{"topic":"a"}]}"#.to_owned(), "`partitions`"),
            (file(""), "no partition"),
            (file(ONE).replace(":1,", ":2,"), "version 2"),
            (file(&[ONE, ONE].join(",")), "a/7 is named twice"),
            (file(ONE).replace("3,1", ""), "a/7 has no replicas"),
            (file(ONE).replace("3,1", "3,3"), "node 3 is named twice"),
            (file(ONE).replace("3,1", "-1"), "`-1`"),
            (file(ONE).replacen("any", "/data", 1), "log_dirs"),
        ] {
            let problem = parse(&text).unwrap_err();
            assert!(problem.contains(cause), "{text}: {problem}");
        }
    }
}
