//! Scenarios for the rules of elections from an empty ISR.

use highwater_cluster::replication::log_comparison::{LogOutline, confirmed};
use highwater_protocol::messages::EpochSpan;

use super::*;

/// The disk of broker 1 has undone a truncation, so its log ends in an epoch of which nothing was committed.
#[test]
fn a_log_that_contains_no_other_is_not_confirmed() {
    let outline = |epoch, end| {
        let (epoch, end) = (LeaderEpoch::new(epoch), Offset::new(end));
        LogOutline {
            start: Offset::ZERO,
            end,
            high_watermark: Offset::ZERO,
            epochs: vec![EpochSpan { epoch, end }],
        }
    };
    let (undone, right) = (outline(2, 15), outline(1, 14));
    let [one, two, three] = [1, 2, 3].map(NodeId::new);
    assert_eq!(
        confirmed(&[(one, &undone), (two, &right), (three, &right)]),
        Some(two)
    );
}

/// All three brokers of a partition are killed, and report that to a new controller one after the other.
#[test]
fn brokers_that_die_together_all_stay_eligible() {
    let mut image = on_three_nodes(3);
    for number in 1..=3_u8 {
        let (node_id, epoch) = (NodeId::new(number.into()), BrokerEpoch::new(number.into()));
        image = applied(image, &[registered(number, epoch)]);
        let ready = decide::unfence_broker(&image, node_id, epoch).unwrap();
        image = applied(image, &ready.records);
    }
    let nodes = [1, 2, 3].map(NodeId::new).to_vec();
    let in_sync = PartitionImage {
        leader: Some(nodes[0]),
        replicas: nodes.clone(),
        isr: nodes.clone(),
        ..Default::default()
    };
    let id = image.topic("t").unwrap().id;
    image = applied(image, &[in_sync.record(id, PartitionId::ZERO)]);
    let (mut policy, _) = controller(4, &image, 3);
    for number in 1..=3_u8 {
        let report = ReportDeathRequest {
            node_id: NodeId::new(number.into()),
            directory: DirectoryId::from_bytes([number; 16]),
            broker_epoch: BrokerEpoch::new(number.into()),
        };
        let (_, now) = controller(4, &image, 3);
        let records = policy.decide_death(&now, &report).unwrap().records;
        image = applied(image, &records);
    }
    assert_eq!(image.topic("t").unwrap().partitions[0].elr, nodes);
}
