//! The groups of `many-groups`. They have no members, and each commits offsets for the first partition of one topic.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use anyhow::{Context, Result, ensure};
use highwater_kafka::api::Request;
use highwater_kafka::error::codes::GROUP_ID_NOT_FOUND;
use highwater_kafka::messages::delete_groups::{DeleteGroupsRequest, DeleteGroupsResponse};
use highwater_kafka::messages::find_coordinator::FindCoordinatorRequest;
use highwater_kafka::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    OffsetCommitResponse,
};
use highwater_kafka::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestTopic, OffsetFetchResponse,
};

use super::client::{Client, address_of};
use super::connection::{Connection, check};

fn group_name(topic: &str, group: usize) -> String {
    format!("{topic}-{group}")
}

pub(super) fn commit_request(topic: &str, group: usize, offset: u64) -> OffsetCommitRequest {
    OffsetCommitRequest {
        group_id: group_name(topic, group),
        topics: vec![OffsetCommitRequestTopic {
            name: topic.to_owned(),
            partitions: vec![OffsetCommitRequestPartition {
                committed_offset: offset as i64,
                ..OffsetCommitRequestPartition::default()
            }],
            ..OffsetCommitRequestTopic::default()
        }],
        ..OffsetCommitRequest::default()
    }
}

pub(super) fn check_commit(response: &OffsetCommitResponse) -> Result<()> {
    let mut results = response.topics.iter().flat_map(|one| &one.partitions);
    let result = results.next().context("the response is empty")?;
    check(result.error_code, None)
}

pub(super) struct Groups<'a> {
    pub(super) client: &'a Client,
    pub(super) topic: &'a str,
    pub(super) count: usize,
}

impl Groups<'_> {
    /// Commits offset 0 for each group. Returns the addresses of their coordinators.
    pub(super) async fn create(&self) -> Result<Vec<String>> {
        let request = |group: usize| commit_request(self.topic, group, 0);
        let outcome = |_: usize, response: OffsetCommitResponse| check_commit(&response);
        self.for_each(request, outcome).await
    }

    /// Checks that each group has the offset that was acknowledged last.
    pub(super) async fn verify(&self, acknowledged: &[u64]) -> Result<()> {
        let request = |group: usize| OffsetFetchRequest {
            group_id: group_name(self.topic, group),
            topics: Some(vec![OffsetFetchRequestTopic {
                name: self.topic.to_owned(),
                partition_indexes: vec![0],
            }]),
            ..OffsetFetchRequest::default()
        };
        let outcome = |group: usize, response: OffsetFetchResponse| -> Result<()> {
            check(response.error_code, None)?;
            let mut results = response.topics.iter().flat_map(|one| &one.partitions);
            let result = results.next().context("the response is empty")?;
            check(result.error_code, None)?;
            let (expected, found) = (acknowledged[group], result.committed_offset);
            ensure!(
                found == expected as i64,
                "offset {expected} was committed, but the group has offset {found}"
            );
            Ok(())
        };
        self.for_each(request, outcome).await.map(drop)
    }

    /// Deletes those of the groups that exist.
    pub(super) async fn delete(&self) -> Result<()> {
        let request = |group: usize| DeleteGroupsRequest {
            groups_names: vec![group_name(self.topic, group)],
        };
        let outcome = |_: usize, response: DeleteGroupsResponse| -> Result<()> {
            let result = response.results.first().context("the response is empty")?;
            match result.error_code {
                GROUP_ID_NOT_FOUND => Ok(()),
                code => check(code, None),
            }
        };
        self.for_each(request, outcome).await.map(drop)
    }

    /// Sends a request for each group to its coordinator, and returns their addresses. A retry begins with the first group.
    async fn for_each<R: Request>(
        &self,
        request: impl Fn(usize) -> R,
        outcome: impl Fn(usize, R::Response) -> Result<()>,
    ) -> Result<Vec<String>> {
        let attempt = || async {
            let metadata = self.client.metadata(&[]).await?;
            let mut seed = self.client.seed().await?;
            let mut connections = BTreeMap::<i32, Connection>::new();
            let mut addresses = Vec::new();
            for group in 0..self.count {
                let find = FindCoordinatorRequest {
                    key: group_name(self.topic, group),
                    ..FindCoordinatorRequest::default()
                };
                let found = seed.ask(&find).await?;
                check(found.error_code, found.error_message.as_deref())
                    .context("looking for a coordinator")?;
                let address = address_of(&metadata, found.node_id)?;
                let connection = match connections.entry(found.node_id) {
                    Entry::Occupied(open) => open.into_mut(),
                    Entry::Vacant(place) => place.insert(Connection::open(&address).await?),
                };
                let response = connection.ask(&request(group)).await?;
                outcome(group, response)
                    .with_context(|| format!("{} for {}", R::KEY.name(), find.key))?;
                addresses.push(address);
            }
            anyhow::Ok(addresses)
        };
        self.client.retry(attempt).await
    }
}
