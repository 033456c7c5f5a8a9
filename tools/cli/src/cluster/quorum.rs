//! `highwater cluster quorum`

use highwater_client::QuorumDescription;

use crate::connect::Session;
use crate::exit::Outcome;
use crate::output::{Table, text_or};

/// Does it.
pub(super) async fn run(session: &Session) -> Outcome {
    let quorum = session.admin().describe_quorum().await?;
    session.reply(&quorum, &to_text(&quorum))
}

fn to_text(quorum: &QuorumDescription) -> String {
    let rows = Table::of(&quorum.members)
        .number("NODE", |member| member.node_id.to_string())
        .text("ADDRESS", |one| format!("{}:{}", one.host, one.port))
        .text("ROLE", |member| {
            match (member.node_id == quorum.leader_id, member.voter) {
                (true, _) => "leader".to_owned(),
                (false, true) => "voter".to_owned(),
                (false, false) => "learner".to_owned(),
            }
        })
        .number("MATCHED", |member| text_or(member.matched_index, "?"))
        .number("BEHIND", |member| {
            let behind = |matched| quorum.last_index.saturating_sub(matched);
            text_or(member.matched_index.map(behind), "?")
        });
    let snapshot = text_or(quorum.snapshot_index, "none");
    format!(
        "leader     {}\nterm       {}\nlast       {}\ncommitted  {}\nsnapshot   {snapshot}\n\n{rows}",
        quorum.leader_id, quorum.term, quorum.last_index, quorum.commit_index,
    )
}

#[cfg(test)]
mod tests {
    use highwater_client::{NodeId, QuorumMember};
    use highwater_protocol::messages::DescribeQuorumResponse;

    use super::*;

    fn sample() -> QuorumDescription {
        let member = |node, voter, matched_index| QuorumMember {
            node_id: NodeId::new(node),
            host: format!("b{node}"),
            port: 7171,
            voter,
            matched_index,
        };
        DescribeQuorumResponse {
            leader_id: NodeId::new(2),
            term: 7,
            last_index: 100,
            commit_index: 99,
            snapshot_index: Some(50),
            members: vec![
                member(1, true, Some(98)),
                member(2, true, Some(100)),
                member(4, false, None),
            ],
        }
        .into()
    }

    #[test]
    fn quorum_members_are_listed_with_their_role_and_lag() {
        assert_eq!(
            to_text(&sample()),
            "\
leader     2
term       7
last       100
committed  99
snapshot   50

NODE  ADDRESS  ROLE     MATCHED  BEHIND
   1  b1:7171  voter         98       2
   2  b2:7171  leader       100       0
   4  b4:7171  learner        ?       ?
"
        );
    }
}
