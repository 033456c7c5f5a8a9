//! The parameters of `GET /topics/T/records`.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_client::PartitionId;
use highwater_client::moment::now;
use highwater_client::range::{OffsetRange, Place, Times};

use super::cursor::{Cursor, PARTITIONS_MAX};
use super::filter::{Case, Filter};
use crate::visit::{Fields, Problem};

const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 10_000;
/// Maximum and default of `value_bytes`. It bounds the size of a line.
const VALUE_BYTES_MAX: usize = 1 << 20;

/// The order of the hits of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    Newest,
    Oldest,
}

/// A checked request for records.
#[derive(Debug, Clone)]
pub(super) struct Query {
    pub(super) topic: Arc<str>,
    pub(super) range: OffsetRange,
    /// Those of the cursor, once the range is fixed.
    pub(super) times: Times,
    /// `None` means all.
    pub(super) partitions: Option<BTreeSet<PartitionId>>,
    pub(super) filter: Arc<Filter>,
    pub(super) order: Order,
    /// Maximum number of hits of a search.
    pub(super) limit: usize,
    pub(super) follow: bool,
    /// A line has at most this many bytes of the value, of the key, and of the headers.
    pub(super) value_bytes: usize,
    /// Replaces `range`.
    pub(super) next: Option<Cursor>,
    pub(super) decoding: Arc<parking_lot::Mutex<super::decoding::Decoding>>,
}

impl Query {
    /// Checks the parameters. An error names the parameter.
    pub(super) fn parse(topic: &str, fields: &Fields) -> Result<Self, Problem> {
        let get = |name| Some(fields.text(name).trim()).filter(|text| !text.is_empty());
        let now = now();
        let place = |name, label| {
            let parsed = get(name).map(|text| {
                Place::parse(text, now).map_err(|error| Problem::bad(format!("{label}: {error}.")))
            });
            parsed.transpose()
        };
        let number = |name, default, range: std::ops::RangeInclusive<usize>| {
            let parsed = get(name).map_or(Some(default), |text| text.parse().ok());
            let (min, max) = (range.start(), range.end());
            let wrong = || Problem::bad(format!("{name} must be a number from {min} to {max}."));
            parsed.filter(|n| range.contains(n)).ok_or_else(wrong)
        };
        let follow = !matches!(get("follow"), None | Some("0" | "false"));
        let range = OffsetRange {
            from: place("from", "From")?.unwrap_or(if follow { Place::End } else { Place::Start }),
            until: place("until", "Until")?,
        };
        if follow && range.until.is_some() {
            return Err(Problem::bad("Until: following has no end. Leave it empty."));
        }
        if range.is_backwards() {
            return Err(Problem::bad("Until is before From."));
        }
        let case = match get("case") {
            None | Some("match") => Case::Match,
            Some("ignore") => Case::Ignore,
            Some(_) => return Err(Problem::bad("case must be match or ignore.")),
        };
        let filter = Filter::parse(get("where").unwrap_or_default(), case);
        let next = get("next").map(|text| {
            Cursor::parse(text)
                .ok_or_else(|| Problem::bad("next must be the text from an earlier response."))
        });
        Ok(Self {
            topic: topic.into(),
            range,
            times: range.times(),
            partitions: get("partition").map(parse_partitions).transpose()?,
            filter: Arc::new(filter.map_err(|error| Problem::bad(format!("Where: {error}.")))?),
            order: match get("order") {
                None | Some("newest") => Order::Newest,
                Some("oldest") => Order::Oldest,
                Some(_) => return Err(Problem::bad("order must be newest or oldest.")),
            },
            limit: number("limit", LIMIT_DEFAULT, 1..=LIMIT_MAX)?,
            follow,
            value_bytes: number("value_bytes", VALUE_BYTES_MAX, 0..=VALUE_BYTES_MAX)?,
            next: next.transpose()?,
            decoding: Arc::default(),
        })
    }

    /// Whether the request includes a partition.
    pub(super) fn wants(&self, partition: PartitionId) -> bool {
        let chosen = self.partitions.as_ref();
        chosen.is_none_or(|chosen| chosen.contains(&partition))
    }
}

/// The error for a request that names too many partitions.
pub(super) fn too_many_partitions() -> Problem {
    Problem::bad(format!(
        "Partitions: one search reads at most {PARTITIONS_MAX}. Name them, for example 0-{}.",
        PARTITIONS_MAX - 1
    ))
}

/// Parses `2`, `0,3` or `0-9`.
fn parse_partitions(text: &str) -> Result<BTreeSet<PartitionId>, Problem> {
    let mut chosen = BTreeSet::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (Ok(first), Ok(last)) = (first.trim().parse::<u32>(), last.trim().parse()) else {
            let message = format!("Partitions: {text:?} is not a list such as 2, 0,3 or 0-9.");
            return Err(Problem::bad(message));
        };
        let numbers = first.min(last)..=first.max(last);
        chosen.extend(numbers.take(PARTITIONS_MAX + 1).map(PartitionId::new));
        if chosen.len() > PARTITIONS_MAX {
            return Err(too_many_partitions());
        }
    }
    Ok(chosen)
}
