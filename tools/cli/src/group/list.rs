//! `highwater group list`

use clap::Args;
use highwater_client::{AdminError, ListedGroup};
use highwater_protocol::views::GroupSummary;
use serde_json::{Value, json};

use super::{State, engine_name, state_name};
use crate::connect::Session;
use crate::coordinators;
use crate::exit::{Exit, Outcome};
use crate::output::{self, Table};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  highwater group list
  highwater group list --state empty
  highwater group list -o json | jq -r '.[].name'")]
pub(super) struct ListArgs {
    /// Only groups in these states; can be repeated, or separated by commas
    #[arg(long = "state", value_name = "STATE", value_delimiter = ',')]
    states: Vec<State>,
}

pub(super) async fn run(args: &ListArgs, session: &Session) -> Outcome {
    let states: Vec<_> = args.states.iter().map(|state| state.wanted()).collect();
    let admin = session.admin();
    let ask = async || {
        let list = admin.list_groups(&states).await?;
        Ok::<_, AdminError>((list.groups, list.loading))
    };
    let (groups, exit) = coordinators::list(ask).await?;
    if session.json {
        output::print_json(&groups.iter().map(to_json).collect::<Vec<_>>())?;
    } else if groups.is_empty() && exit == Exit::Ok {
        output::note(if states.is_empty() {
            "no groups yet; `highwater consume TOPIC --group NAME` makes one"
        } else {
            "no group is in this state"
        });
    } else {
        output::print(to_rows(&groups))?;
    }
    Ok(exit)
}

fn to_json(group: &ListedGroup) -> Value {
    json!(GroupSummary::from(group))
}

fn to_rows(groups: &[ListedGroup]) -> Table<'_, ListedGroup> {
    Table::of(groups)
        .text("NAME", |group| group.group_id.clone())
        .text("STATE", |group| state_name(group.state).to_owned())
        .number("MEMBERS", |group| group.members.to_string())
        .text("PROTOCOL", |group| engine_name(group.engine).to_owned())
}

#[cfg(test)]
mod tests {
    use highwater_client::{GroupEngine, GroupState};

    use super::*;

    #[test]
    fn groups_are_listed_with_their_state() {
        let group = ListedGroup {
            group_id: "billing".to_owned(),
            engine: GroupEngine::Consumer,
            state: GroupState::Stable,
            members: 3,
            protocol_type: "consumer".to_owned(),
        };
        assert_eq!(
            to_rows(std::slice::from_ref(&group)).to_string(),
            "NAME     STATE   MEMBERS  PROTOCOL\nbilling  stable        3  consumer\n"
        );
        assert_eq!(to_json(&group)["state"], "stable");
    }
}
