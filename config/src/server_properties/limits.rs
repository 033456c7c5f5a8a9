//! Adapts the limits of a container that Kafka accepts, but that exceed ours or contradict our defaults.

use highwater_protocol::properties::Property;

use super::{Assignments, Translation};
use crate::broker::BrokerConfig;
use crate::relations::FRAME_OVERHEAD_BYTES;
use crate::setting::Kind;
use crate::table::find;

const BATCH: &str = "message.max.bytes";
const FRAME: &str = "socket.request.max.bytes";
const SEGMENT: &str = "log.segment.bytes";
const IDLE: &str = "connections.max.idle.ms";

/// Makes a batch fit into a frame and into a segment. A warning names each value that changes.
pub(super) fn adapt(translation: &mut Translation<'_>, all: &mut Assignments) {
    let mut limits = Limits { translation, all };
    let defaults = BrokerConfig::default();
    let overhead = u64::from(FRAME_OVERHEAD_BYTES);
    for key in [FRAME, SEGMENT, IDLE] {
        limits.cap(key, largest(key));
    }
    limits.cap(BATCH, largest(BATCH).min(largest(FRAME) - overhead));
    if let Some((segment, line)) = limits.get(SEGMENT) {
        if !limits.all.contains_key(BATCH)
            && segment < defaults.topic_defaults.max_message_bytes.into()
        {
            limits.set(BATCH, segment, line);
        }
        limits.cap(BATCH, segment);
    }
    let Some((batch, line)) = limits.get(BATCH) else {
        return;
    };
    for (key, needed, default) in [
        (
            FRAME,
            batch + overhead,
            defaults.network.frame_bytes_max.into(),
        ),
        (SEGMENT, batch, defaults.topic_defaults.segment_bytes),
    ] {
        if limits.get(key).map_or(default, |(bytes, _)| bytes) < needed {
            limits.set(key, needed, line);
        }
    }
}

/// The largest value of one of our sizes or durations.
fn largest(key: &str) -> u64 {
    match find(key).map(|setting| setting.kind) {
        Some(Kind::Size { max, .. } | Kind::Duration { max_ms: max, .. }) => max,
        _ => u64::MAX,
    }
}

struct Limits<'a, 'b> {
    translation: &'a mut Translation<'b>,
    all: &'a mut Assignments,
}

impl Limits<'_, '_> {
    /// The number and the line of a setting.
    fn get(&self, key: &str) -> Option<(u64, usize)> {
        let one = self.all.get(key)?;
        let is_never = key == IDLE && one.value == "-1";
        Some((
            if is_never {
                u64::MAX
            } else {
                one.value.parse().ok()?
            },
            one.line,
        ))
    }

    fn cap(&mut self, key: &str, max: u64) {
        if let Some((_, line)) = self.get(key).filter(|(number, _)| *number > max) {
            self.set(key, max, line);
        }
    }

    /// `line` is that of the setting which causes the change.
    fn set(&mut self, key: &str, number: u64, line: usize) {
        let origin = self.translation.origin(line);
        let warning = format!("{origin}: to fit the broker's limits, `{key}` becomes {number}");
        self.translation.contents.warnings.push(warning);
        let (key, value) = (key.to_owned(), number.to_string());
        self.all.insert(key.clone(), Property { line, key, value });
    }
}
