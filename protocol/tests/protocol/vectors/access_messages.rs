//! The frames and records of rules, quotas and throttles.

use bytes::Bytes;
use highwater_protocol::ids::{MetadataVersion, NodeId};
use highwater_protocol::messages::*;
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::metadata_version::SECURITY;

use super::messages::check;
use super::metadata_records::check_since;

fn acl() -> Acl {
    let (read, topic) = (AclOperation::Read, ResourceKind::Topic);
    Acl::allow("User:alice", read, topic, "orders.").prefixed()
}

#[test]
fn acl_messages_and_metadata_records_match_their_vectors() {
    let filter = AclFilter {
        principal: Some("User:alice".into()),
        operation: Some(AclOperation::Read),
        name: Some("orders.eu".into()),
        covering: true,
        ..AclFilter::ALL
    };
    assert!(filter.selects(&acl()));
    let acls = || vec![acl()];
    let created = CreateAclsResponse { created: 1 };
    check(76, &CreateAclsRequest { acls: acls() }, &created);
    let deleted = DeleteAclsResponse {
        filters: vec![DeletedAcls { acls: acls() }],
    };
    let filters = vec![filter.clone()];
    check(77, &DeleteAclsRequest { filters }, &deleted);
    let described = DescribeAclsResponse { acls: acls() };
    check(78, &DescribeAclsRequest { filter }, &described);
    check_since(SECURITY, &MetadataRecord::AclAdded { acl: acl() });
    check_since(SECURITY, &MetadataRecord::AclRemoved { acl: acl() });
}

#[test]
fn forward_request_and_response_match_their_vectors() {
    let request = ForwardRequest {
        principal: "User:alice".into(),
        groups: vec!["ops".into()],
        is_local_administrator: false,
        address: Some("10.0.0.9:50000".into()),
        proof: None,
        request: Bytes::from_static(&[0, 67, 0, 1, 0, 0, 0, 0, 0]),
    };
    let response = Bytes::from_static(&[0, 0, 0, 0, 0, 0, 0, 3, 0, 3]);
    check(81, &request, &ForwardResponse { response });
}

#[test]
fn quota_messages_and_metadata_records_match_their_vectors() {
    let prefix = || "team.".to_owned();
    let quota = || Quota {
        entity: QuotaEntity::TopicPrefix,
        name: Some(prefix()),
        limit: QuotaLimit::StorageBytes,
        value: Some(1 << 30),
    };
    let request = AlterQuotasRequest {
        quotas: vec![quota()],
    };
    check(79, &request, &AlterQuotasResponse { changed: 1 });
    let described = DescribeQuotasResponse {
        quotas: vec![quota()],
        full: vec![prefix()],
    };
    check(80, &DescribeQuotasRequest { reserved: false }, &described);
    let request = MeasureStorageRequest {
        prefixes: vec![prefix()],
    };
    check(86, &request, &MeasureStorageResponse { bytes: vec![4096] });
    check_since(SECURITY, &MetadataRecord::QuotaChanged { quota: quota() });
    let reached = MetadataRecord::StorageQuotaReached {
        prefix: prefix(),
        reached: true,
    };
    check_since(SECURITY, &reached);
}

#[test]
fn throttle_messages_and_metadata_records_match_their_vectors() {
    let throttle = MoveThrottle {
        node_id: Some(NodeId::new(2)),
        kind: ThrottleKind::Follower,
        bytes_per_second: Some(1 << 20),
    };
    let request = AlterThrottlesRequest {
        throttles: vec![throttle.clone()],
        validate_only: false,
    };
    check(96, &request, &AlterThrottlesResponse { changed: 1 });
    let throttles = request.throttles;
    let all = DescribeThrottlesRequest { reserved: false };
    check(97, &all, &DescribeThrottlesResponse { throttles });
    check_since(
        MetadataVersion::new(4),
        &MetadataRecord::ThrottleChanged { throttle },
    );
}
