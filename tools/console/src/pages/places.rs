//! From a place as the command line writes it, such as `@-1h`, to an offset in each partition.

use highwater_client::range::{Bounds, Place};
use highwater_client::{Offset, OffsetSpec, PartitionId, Timestamp};
use maud::{Html, html};

use crate::look;
use crate::visit::{Problem, Visit};

/// Maximum number of rows in a preview.
pub(super) const SHOWN_MAX: usize = 200;

#[derive(Debug)]
pub(super) struct Resolved {
    pub(super) partition: PartitionId,
    pub(super) bounds: Bounds,
    /// An exact offset may be outside of the bounds.
    pub(super) to: Offset,
    /// The time of the first record from `to` on.
    time: Option<Timestamp>,
}

impl Resolved {
    pub(super) fn first_record(&self) -> Html {
        match self.time {
            Some(time) => html! { span.zoned { (look::time(time.millis())) " " span { "UTC" } } },
            None => html! { span.muted { "none yet" } },
        }
    }
}

/// In the chosen partitions of a topic, or in all if none is chosen.
pub(super) async fn resolve(
    visit: &Visit,
    topic: &str,
    chosen: &[PartitionId],
    place: Place,
) -> Result<Vec<Resolved>, Problem> {
    let admin = visit.admin();
    let all = admin.describe_topic(topic).await?.partitions;
    if let Some(missing) = chosen.iter().find(|id| id.get() as usize >= all.len()) {
        let message = format!("There is no partition {topic}/{missing}.");
        return Err(Problem::bad(message));
    }
    let mut partitions: Vec<_> = all.iter().map(|one| one.partition).collect();
    partitions.retain(|id| chosen.is_empty() || chosen.contains(id));
    let at = match place {
        Place::Time(time) => OffsetSpec::At(time),
        _ => OffsetSpec::Latest,
    };
    let specs =
        |id: &PartitionId| [OffsetSpec::Earliest, at, OffsetSpec::Latest].map(|spec| (*id, spec));
    let wanted: Vec<_> = partitions.iter().flat_map(specs).collect();
    let found = admin.list_partition_offsets(topic, &wanted).await?;
    let mut resolved = Vec::new();
    for (partition, found) in partitions.into_iter().zip(found.as_chunks::<3>().0) {
        let start = found[0].offset.unwrap_or_default();
        let end = found[2].offset.unwrap_or_default().max(start);
        let bounds = Bounds { start, end };
        let to = place.resolve(bounds, found[1].offset);
        resolved.push(Resolved {
            partition,
            bounds,
            to,
            time: None,
        });
    }
    let shown = resolved.iter().take(SHOWN_MAX);
    let wanted = shown.map(|one| (one.partition, OffsetSpec::FromOffset(one.to)));
    let wanted: Vec<_> = wanted.collect();
    let firsts = admin.list_partition_offsets(topic, &wanted).await?;
    for (one, first) in resolved.iter_mut().zip(firsts) {
        one.time = first.offset.and(first.timestamp);
    }
    Ok(resolved)
}

/// Says how many of this number of rows a preview leaves out.
pub(super) fn more(rows: usize) -> Html {
    html! { @if rows > SHOWN_MAX { p.muted { "And " (look::count(rows - SHOWN_MAX, "more partition")) "." } } }
}
