//! The records that a topic loses when it gets a shorter retention.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_client::moment::now;
use highwater_client::{Admin, AdminError, LoadQuery, Offset, OffsetSpec, PartitionId, Timestamp};
use highwater_protocol::codec::Reserved;
use highwater_protocol::messages::{ConfigChange, DescribeSettingsRequest};

use crate::job_losses::TopicLimits;
use crate::trim_losses::FirstKept;

/// Time for a broker to tell the sizes of its partitions.
const WAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// A value of a setting, with the unit that brokers give to a bare number: `30` is `30 ms`, and not 30 days.
#[must_use]
pub fn with_unit(key: &str, value: &str) -> String {
    let is_bare = value
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'_');
    match key.rsplit_once('.') {
        Some((_, unit @ ("ms" | "bytes"))) if is_bare => {
            format!("{value} {unit}")
        }
        _ => value.to_owned(),
    }
}

/// The records that new settings do not keep. Whole segments expire, so some of them may stay for longer.
#[derive(Debug, Clone, Default)]
pub struct Expiry {
    /// The number of those records. For a limit of the size, it is estimated from the average record.
    pub records: u64,
    /// The number of all records.
    pub of: u64,
    /// Where the partitions then start.
    pub kept: FirstKept,
}

impl Expiry {
    /// What changes of a topic's settings delete; `None` if they keep as much as the present ones.
    ///
    /// # Errors
    /// [`AdminError`] if the settings or the offsets cannot be read.
    pub async fn of(
        admin: &Admin,
        topic: &str,
        changes: &[ConfigChange],
    ) -> Result<Option<Self>, AdminError> {
        let mut before = TopicLimits::default();
        before.read(admin, [topic.to_owned()].into()).await?;
        let mut after = before.clone();
        for ConfigChange { key, value } in changes {
            let value = match value {
                Some(value) if key == "cleanup.policy" => Some(value.to_ascii_lowercase()),
                Some(value) => Some(with_unit(key, value)),
                None => value_of_broker(admin, key).await?,
            };
            after.set(topic, key, value.as_deref());
        }
        let age_before = before.retention(topic).or(before.default_retention(topic));
        let age = lower(age_before, after.retention(topic));
        let bytes = lower(before.retained_bytes(topic), after.retained_bytes(topic));
        if age.is_none() && bytes.is_none() {
            return Ok(None);
        }
        let mut by_age = OffsetSpec::Earliest;
        if let Some(age) = age {
            let age = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
            by_age = OffsetSpec::At(Timestamp::from_millis(now().millis().saturating_sub(age)));
        }
        let fitting = match bytes {
            Some(bytes) => Some(records_within(admin, topic, bytes).await?),
            None => None,
        };
        let mut wanted = Vec::new();
        for one in admin.describe_topic(topic).await?.partitions {
            for spec in [OffsetSpec::Earliest, by_age, OffsetSpec::Latest] {
                wanted.push((one.partition, spec));
            }
        }
        let mut expiry = Self::default();
        let found = admin.list_partition_offsets(topic, &wanted).await?;
        for [start, kept, end] in found.as_chunks().0 {
            let partition = start.partition;
            let [start, end] = [start, end].map(|one| one.offset.unwrap_or_default());
            let mut kept = kept.offset.unwrap_or(end);
            if let Some(fitting) = &fitting {
                // If the size is unknown, all records may go.
                let records = fitting.get(&partition).copied().unwrap_or(0);
                kept = kept.max(Offset::new(end.get().saturating_sub(records)));
            }
            expiry.of += end.records_since(start);
            if kept > start {
                expiry.records += kept.records_since(start);
                expiry.kept.insert(partition, kept);
            }
        }
        Ok(Some(expiry))
    }
}

/// The new limit, if it is lower. `None` is no limit.
fn lower<T: Ord>(before: Option<T>, after: Option<T>) -> Option<T> {
    after.filter(|after| before.is_none_or(|before| *after < before))
}

async fn value_of_broker(admin: &Admin, key: &str) -> Result<Option<String>, AdminError> {
    let request = DescribeSettingsRequest {
        reserved: false,
        also_reserved: Reserved,
    };
    let mut settings = admin.ask_any_broker(&request).await?.settings.into_iter();
    Ok(settings.find(|one| one.key == key).map(|one| one.value))
}

/// How many records of the average size fit into so many bytes, in each partition whose leader responds.
async fn records_within(
    admin: &Admin,
    topic: &str,
    bytes: u64,
) -> Result<BTreeMap<PartitionId, u64>, AdminError> {
    let cluster = admin.describe_cluster().await?;
    let query = LoadQuery::new().replicas().only([topic]);
    let loads = admin.describe_loads(&cluster, &query, WAIT_TIMEOUT).await;
    let topics = loads
        .iter()
        .flat_map(|(_, load)| load)
        .flat_map(|load| &load.topics);
    let leaders = topics
        .flat_map(|topic| &topic.replicas)
        .filter(|one| one.is_leader);
    let fitting = leaders.map(|one| {
        let records = u128::from(one.log_end.records_since(one.log_start));
        let fitting = records * u128::from(bytes) / u128::from(one.size_bytes.max(1));
        (one.partition, u64::try_from(fitting).unwrap_or(u64::MAX))
    });
    Ok(fitting.collect())
}
