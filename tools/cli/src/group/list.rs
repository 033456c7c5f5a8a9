//! `highwater group list`

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use highwater_client::{AdminError, GroupPosition, ListedGroup};
use highwater_diagnosis::{GroupScope, Lag, Scope, SnapshotTaker};
use highwater_protocol::views::{GroupListing, GroupSummary};

use super::{State, engine_name, state_name};
use crate::connect::{Session, part_of};
use crate::coordinators;
use crate::exit::{Exit, Outcome};
use crate::output::{self, Table, or_dash, short_duration};

/// A leader that hangs delays the list by at most this for each request.
const DEADLINE_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
#[command(after_help = "\
LAG is the number of offsets that a group has not handled, and WAITING the age of the oldest of these
records. `≥` marks a sum with partitions whose leaders do not respond:
`highwater group describe NAME` shows which.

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
    let rows = measure(session, groups).await;
    if session.json {
        output::print_json(&rows.iter().map(|row| &row.listing).collect::<Vec<_>>())?;
    } else if rows.is_empty() && exit == Exit::Ok {
        output::note(if states.is_empty() {
            "no groups yet; `highwater consume TOPIC --group NAME` makes one"
        } else {
            "no group is in this state"
        });
    } else {
        output::print(to_rows(&rows))?;
    }
    Ok(exit)
}

struct Row {
    listing: GroupListing,
    lag: Option<Lag>,
}

/// Adds the lag, without a request for each group. Where that fails the list is still useful, so it is no error.
async fn measure(session: &Session, groups: Vec<ListedGroup>) -> Vec<Row> {
    if groups.is_empty() {
        return Vec::new();
    }
    let names = groups.iter().map(|group| group.group_id.clone());
    let scope = Scope {
        groups: GroupScope::Named(names.collect()),
        deadline: part_of(session.timeout, DEADLINE_MAX),
        ..Scope::BASIC
    };
    let snapshot = SnapshotTaker::new(session.admin()).snapshot(&scope).await;
    let found: BTreeMap<_, _> = snapshot.all_groups().map(|one| (&one.name, one)).collect();
    let mut unknown = 0;
    let rows = groups.into_iter().map(|group| {
        let found = found.get(&group.group_id);
        let positions = found.and_then(|found| found.measured_positions());
        unknown += u64::from(positions.is_none());
        let lags = positions.unwrap_or_default().iter();
        let lags = lags.map(GroupPosition::measured_lag);
        Row {
            listing: GroupListing::new(GroupSummary::from(&group), lags),
            lag: found.and_then(|found| found.lag()),
        }
    });
    let rows = rows.collect();
    if unknown > 0 {
        let groups = output::count(unknown, "group");
        output::note(format_args!(
            "the lag of {groups} is not complete: `highwater group describe NAME` has more"
        ));
    }
    rows
}

fn to_rows(rows: &[Row]) -> Table<'_, Row> {
    let records = |lag: Lag| {
        let at_least = if lag.is_complete { "" } else { "≥ " };
        format!("{at_least}{}", lag.records)
    };
    Table::of(rows)
        .text("NAME", |row| row.listing.summary.name.clone())
        .text("STATE", |row| {
            state_name(row.listing.summary.state).to_owned()
        })
        .number("MEMBERS", |row| row.listing.summary.members.to_string())
        .text("PROTOCOL", |row| {
            engine_name(row.listing.summary.protocol).to_owned()
        })
        .number("LAG", |row| or_dash(row.lag.map(records)))
        .number("WAITING", |row| {
            or_dash(row.lag.map(|lag| short_duration(lag.time)))
        })
}

#[cfg(test)]
mod tests {
    use highwater_client::{GroupEngine, GroupState};
    use serde_json::json;

    use super::*;

    fn listing(lags: &[Option<(u64, Duration)>]) -> GroupListing {
        let summary = GroupSummary {
            name: "billing".to_owned(),
            state: GroupState::Stable,
            members: 3,
            protocol: GroupEngine::Consumer,
        };
        GroupListing::new(summary, lags.iter().copied())
    }

    #[test]
    fn groups_are_listed_with_their_state_and_lag() {
        let time = Duration::from_secs(12);
        let row = Row {
            listing: listing(&[Some((5, time)), Some((2, Duration::ZERO))]),
            lag: Some(Lag {
                records: 7,
                time,
                last_commit: None,
                is_complete: true,
            }),
        };
        assert_eq!(
            to_rows(std::slice::from_ref(&row)).to_string(),
            "NAME     STATE   MEMBERS  PROTOCOL  LAG  WAITING\n\
             billing  stable        3  consumer    7      12s\n"
        );
        let expected = json!({
            "name": "billing", "state": "stable", "members": 3, "protocol": "consumer",
            "lag_records": 7, "lag_seconds": 12.0,
        });
        assert_eq!(json!(row.listing), expected);
    }

    #[test]
    fn group_lag_is_unknown_if_the_lag_of_any_partition_is_unknown() {
        assert_eq!(listing(&[]).lag_records, None);
        assert_eq!(
            listing(&[Some((5, Duration::ZERO)), None]).lag_records,
            None
        );
    }
}
