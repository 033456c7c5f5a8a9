//! `highwater backup show` and `verify`, and the summary of a backup.

use std::path::Path;

use highwater_client::Timestamp;
use highwater_objects::Store;
use serde_json::{Value, json};

use super::archive::{Archive, BACKUP_FAULT_CODES};
use super::bucket::STORE_FAILED;
use super::manifest::{Manifest, Topic};
use super::scan::scan;
use crate::exit::{Exit, Failure, Failures, Outcome};
use crate::moment::format_timestamp;
use crate::output::{self, Table, printable};
use crate::progress::Progress;

/// The warning after the name of a compacted partition that ends at a point in time.
pub(super) const COMPACTED_BEFORE_CUT: &str =
    "is compacted: a key that was written again after the point in time may be missing";

pub(super) async fn show(path: &Path, store: Option<Store>, json: bool) -> Outcome {
    let archive = Archive::open(path, store).await?;
    print(&archive.manifest, &archive.checksum, json)?;
    Ok(Exit::Ok)
}

/// Reports every damaged partition.
pub(super) async fn verify(path: &Path, store: Option<Store>, json: bool) -> Outcome {
    let evaluate = |failure: Failure| match BACKUP_FAULT_CODES.contains(&&*failure.code) {
        true => Failure {
            exit: Exit::Findings,
            ..failure
        },
        false => failure,
    };
    let archive = Archive::open(path, store).await.map_err(evaluate)?;
    let topics = &archive.manifest.topics;
    let progress = Progress::bytes(Some(topics.iter().map(Topic::bytes).sum()));
    let places = topics.iter().enumerate();
    let places =
        places.flat_map(|(at, topic)| (0..topic.partitions.len()).map(move |one| (at, one)));
    let mut damage = Vec::new();
    for place in places {
        if let Err(failure) = scan(&archive, place, None, &progress).await {
            // Each further partition would wait for the store again.
            let is_last = failure.code == STORE_FAILED;
            damage.push(failure);
            if is_last {
                break;
            }
        }
    }
    progress.finish();
    let mut failures = Failures::new(json);
    damage
        .into_iter()
        .for_each(|one| failures.add(evaluate(one)));
    if let Some(exit) = failures.exit() {
        return Ok(exit);
    }
    print(&archive.manifest, &archive.checksum, json)?;
    if !json {
        output::print("the backup is intact\n")?;
    }
    Ok(Exit::Ok)
}

/// Prints the summary to stdout.
pub(super) fn print(manifest: &Manifest, checksum: &str, json: bool) -> Result<(), Failure> {
    match json {
        true => output::print_json(&to_json(manifest, checksum)),
        false => output::print(to_text(manifest, checksum)),
    }
}

/// Prints the summary to stderr, because the backup itself is on stdout.
pub(super) fn note(manifest: &Manifest, checksum: &str, json: bool) {
    match json {
        true => output::note_json(&to_json(manifest, checksum)),
        false => output::note_lines(to_text(manifest, checksum).trim_end()),
    }
}

/// One line for each warning.
pub(super) fn warnings(warnings: &[String]) -> String {
    let line = |one: &String| format!("warning: {}\n", printable(one));
    warnings.iter().map(line).collect()
}

fn records(topic: &Topic) -> u64 {
    let counts = topic.partitions.iter().map(|one| one.records);
    counts.fold(0, u64::saturating_add)
}

fn to_text(manifest: &Manifest, checksum: &str) -> String {
    let time = |millis| format_timestamp(Timestamp::from_millis(millis));
    let rows = Table::of(&manifest.topics)
        .text("TOPIC", |topic| topic.name.clone())
        .number("PARTITIONS", |topic| topic.partitions.len().to_string())
        .number("REPLICAS", |topic| topic.replicas.to_string())
        .number("RECORDS", |topic| records(topic).to_string())
        .number("SIZE", |topic| output::bytes(topic.bytes()))
        .number("GROUPS", |topic| topic.groups.len().to_string());
    let queues = Table::of(&manifest.queues)
        .text("QUEUE", |queue| queue.name.clone())
        .text("TOPICS", |queue| {
            Vec::from_iter(queue.topics.keys().cloned()).join(",")
        });
    let queues = match manifest.queues.is_empty() {
        true => String::new(),
        false => format!("\n{queues}"),
    };
    let schemas = manifest.schemas.as_ref().map(|dump| dump.versions.len());
    let schemas = schemas.map_or_else(String::new, |count| format!("schemas   {count}\n"));
    let mut left_out = printable(&manifest.left_out.join(", "));
    if !left_out.is_empty() {
        left_out = format!("left out  {left_out}\n");
    }
    let until = manifest
        .until_ms
        .map(|until| format!("until     {}\n", time(until)));
    format!(
        "cluster   {}\ncreated   {}\n{}{schemas}{left_out}checksum  {checksum}\n\n{rows}{queues}{}",
        printable(&manifest.cluster_id),
        time(manifest.created_at_ms),
        until.unwrap_or_default(),
        warnings(&manifest.warnings)
    )
}

fn to_json(manifest: &Manifest, checksum: &str) -> Value {
    let topics = manifest.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().enumerate().map(|(partition, one)| {
            json!({ "partition": partition, "start": one.start, "end": one.end, "records": one.records })
        });
        json!({
            "name": topic.name, "replicas": topic.replicas, "records": records(topic), "bytes": topic.bytes(),
            "settings": topic.settings, "groups": topic.groups, "partitions": partitions.collect::<Vec<_>>(),
        })
    });
    let queues = manifest.queues.iter().map(|queue| {
        json!({
            "name": queue.name, "kind": format!("{:?}", queue.kind).to_lowercase(), "paused": queue.paused,
            "settings": queue.settings, "topics": Vec::from_iter(queue.topics.keys()),
        })
    });
    json!({
        "checksum": checksum, "cluster_id": manifest.cluster_id, "created_at_ms": manifest.created_at_ms,
        "until_ms": manifest.until_ms, "warnings": manifest.warnings, "left_out": manifest.left_out,
        "topics": topics.collect::<Vec<_>>(),
        "queues": queues.collect::<Vec<_>>(), "schemas": manifest.schemas.as_ref().map_or(0, |dump| dump.versions.len()),
    })
}
