//! What a running broker shows: its ready line, routes and metrics, and the status and the JSON fields of each step in
//! `tests/releases/steps.txt`.

use std::collections::BTreeSet;

use highwater_rig::BrokerProcess;
use serde_json::Value;

use super::surface::{Surface, facts, holds, parts};
use super::workdir::{Workdir, http, kafka_listener, patiently, start};
use super::{items, members, releases_dir, text};

/// Routes whose schemas refer to themselves are followed this deep.
const DEPTH_MAX: usize = 8;

pub(crate) fn observe(earlier: &Surface) -> Surface {
    let work = Workdir::new();
    let launch = work.launch("data", "127.0.0.1:0");
    let launch = launch.settings(["groups.partitions=2", "transactions.partitions=2"]);
    let broker = start(&launch);
    let (from, listener) = kafka_listener();
    let source = start(&work.launch("source", "127.0.0.1:0").settings([listener]));
    work.ok(&format!("topic create mirrored -b {}", source.address()));
    let get = |request: &str| http(broker.admin_address(), request, "", None).1;

    let mut surface = routes(&serde_json::from_str(&get("GET /openapi.json")).unwrap());
    let (_, pairs) = broker.ready_line().split_once("ready: ").unwrap();
    let names = pairs.split(' ').step_by(2).map(str::to_owned);
    surface.insert("ready line".to_owned(), names.collect());
    let steps = std::fs::read_to_string(releases_dir().join("steps.txt")).unwrap();
    let is_step = |line: &&str| !line.is_empty() && !line.starts_with('#');
    for step in steps.lines().filter(is_step) {
        let (line, input) = step.split_once(" < ").unwrap_or((step, ""));
        if line.starts_with("cluster health") {
            // If a sync of an earlier step has stalled, the disk counts as down until the broker's next round of probes.
            let address = broker.address();
            work.ok(&format!("cluster health --wait healthy -b {address}"));
        }
        let words = line.replace("SOURCE", &from.to_string());
        let facts = perform(&work, &broker, &words, &input.replace("\\n", "\n"));
        surface.insert(format!("output {}", line.trim_start_matches('!')), facts);
    }
    // Some metrics appear at the next tick. The comparison reports those that never do.
    let _ = patiently(|| {
        surface.extend(metrics(&get("GET /metrics")));
        let is_complete = parts(earlier, "metric").all(|(name, facts)| {
            let now = surface.get(&format!("metric {name}"));
            now.is_none_or(|now| facts.iter().all(|fact| holds(fact, now)))
        });
        is_complete.then_some(()).ok_or_else(String::new)
    });
    surface
}

fn perform(work: &Workdir, broker: &BrokerProcess, line: &str, input: &str) -> BTreeSet<String> {
    let (status, output) = if line.starts_with(char::is_uppercase) {
        let (status, body) = http(broker.admin_address(), line, input, None);
        (i32::from(status), body)
    } else {
        let ended = match line.strip_prefix('!') {
            Some(offline) => work.run(offline, input),
            None => work.run(&format!("{line} -b {}", broker.address()), input),
        };
        match ended.stdout.trim().is_empty() {
            true => (ended.status, ended.stderr),
            false => (ended.status, ended.stdout),
        }
    };
    let last_line = output.lines().last().unwrap_or_default();
    let json = serde_json::from_str::<Value>(&output).or_else(|_| serde_json::from_str(last_line));
    let mut facts = BTreeSet::new();
    if let Ok(json) = json {
        fields(&json, "", &mut facts);
    }
    // Findings, and what is listed for a recent period, depend on the machine and on the moment.
    let lists = ["findings[]", "skipped[]", "unchecked[]", "history[]"];
    facts.retain(|fact| !lists.iter().any(|list| fact.contains(list)));
    if line.starts_with("doctor") || line.starts_with("top ") {
        facts.retain(|fact| fact.matches('.').count() <= 1 && !fact.contains("[]"));
    }
    if !line.starts_with("doctor") {
        facts.insert(format!("status {status}"));
    }
    facts
}

/// Every field as its path and its type.
fn fields(value: &Value, at: &str, facts: &mut BTreeSet<String>) {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    facts.insert(format!("{} {kind}", if at.is_empty() { "." } else { at }));
    for item in items(value) {
        fields(item, &format!("{at}[]"), facts);
    }
    for (name, member) in members(value) {
        fields(member, &format!("{at}.{name}"), facts);
    }
}

/// Every route with its parameters, and the fields of its request and its successful responses.
fn routes(openapi: &Value) -> Surface {
    let mut surface = Surface::new();
    for (path, methods) in members(&openapi["paths"]) {
        for (method, route) in members(methods).filter(|(name, _)| *name != "parameters") {
            let part = format!("route {} {path}", method.to_uppercase());
            let facts = facts(&mut surface, part);
            for parameter in items(&route["parameters"]) {
                facts.insert(format!("?{}", text(&resolved(openapi, parameter)["name"])));
            }
            let responses =
                members(&route["responses"]).map(|(status, body)| (status.as_str(), body));
            let successes = responses.filter(|(status, _)| status.starts_with('2'));
            for (label, body) in successes.chain([("request", &route["requestBody"])]) {
                for (_, content) in members(&resolved(openapi, body)["content"]) {
                    properties(openapi, &content["schema"], &format!("{label} "), 0, facts);
                }
            }
        }
    }
    surface
}

fn resolved<'a>(openapi: &'a Value, node: &'a Value) -> &'a Value {
    match text(&node["$ref"]).strip_prefix('#') {
        Some(pointer) => resolved(openapi, openapi.pointer(pointer).unwrap()),
        None => node,
    }
}

fn properties(
    openapi: &Value,
    schema: &Value,
    at: &str,
    depth: usize,
    facts: &mut BTreeSet<String>,
) {
    if depth > DEPTH_MAX {
        return;
    }
    let schema = resolved(openapi, schema);
    let combined = ["allOf", "oneOf", "anyOf"].map(|key| items(&schema[key]));
    for part in combined.into_iter().flatten() {
        properties(openapi, part, at, depth + 1, facts);
    }
    if let Some(item) = schema.get("items") {
        properties(openapi, item, &format!("{at}[]"), depth + 1, facts);
    }
    for (name, property) in members(&schema["properties"]) {
        let path = format!("{at}.{name}");
        properties(openapi, property, &path, depth + 1, facts);
        facts.insert(path);
    }
}

/// Every metric with its type and the labels of its samples.
fn metrics(page: &str) -> Surface {
    let mut surface = Surface::new();
    for family in page.split("# TYPE ").skip(1) {
        let (name, kind) = family.lines().next().unwrap().split_once(' ').unwrap();
        let facts = facts(&mut surface, format!("metric {name}"));
        facts.insert(format!("type {kind}"));
        let lines = family.lines().skip(1);
        let samples: Vec<_> = lines.filter(|line| !line.starts_with('#')).collect();
        // A counter or histogram with labels has no sample before its first event.
        if samples.is_empty() && kind != "gauge" {
            facts.insert("label null".to_owned());
        }
        let pairs = samples
            .iter()
            .flat_map(|sample| sample.split(['{', ',']).skip(1));
        let labels = pairs.filter_map(|pair| pair.split_once("=\""));
        facts.extend(labels.map(|(label, _)| format!("label {label}")));
    }
    surface
}
