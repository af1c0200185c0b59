//! Routes pushes and reads as a node does: by a slot table that may be stale, and again when a group reports that it has split.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, bail};
use covey_cluster::Consistency;
use covey_state::entity::EntityKey;
use covey_state::machine::output::CommandOutput;
use covey_state::row::IncomingRow;
use covey_state::rows::marks::RowMarks;
use covey_state::rows::read::{AsOf, ReadTime, aggregates};
use covey_state::topology::split::{Fragments, ShardState, SlotTable};
use covey_state::{Command, GroupId, Key, Record, Rejection, Request, StateReader as _, Timestamp, Value};
use covey_storage::GroupView;

use super::{EntityRead, Gateway, Guarantee, SPAN, SPLIT_VIEW, SplitEvent, Totals, slot_of};
use crate::ledger::{EVENTS_END, Fact, SCHEMA_VERSION};
use crate::node::{GROUP, position};

/// Maximum number of tables that one attempt uses.
const ROUNDS_MAX: usize = 3;

/// The count and the sum over the longest window, which holds every row.
const TOTALS: [usize; 2] = [4, 5];

/// The log index of each group that responded to a push.
pub(super) type Positions = BTreeMap<GroupId, u64>;

/// The command that pushes these rows.
pub(super) fn push_command<'a>(facts: impl IntoIterator<Item = &'a Fact>) -> Command {
    let row = |fact: &Fact| IncomingRow {
        key: vec![Value::String(fact.key.clone())],
        event_time: Timestamp::from_micros(fact.at),
        created_time: Timestamp::from_micros(fact.at),
        values: vec![Value::Int64(fact.amount)],
    };
    Command::PushRows {
        view: SPLIT_VIEW,
        schema_version: SCHEMA_VERSION,
        rows: facts.into_iter().map(row).collect(),
        faults: BTreeMap::new(),
        copies: Vec::new(),
        deleted: BTreeSet::new(),
        omitted: Default::default(),
        partial: false,
        marks: RowMarks::default(),
    }
}

/// Sends every fragment of a push under the request's ID. Returns `None` if it was rejected.
pub(super) async fn push(
    gateway: &Gateway,
    mut table: SlotTable,
    request: &Request,
    facts: &[Fact],
) -> Result<Option<Positions>> {
    let mut fragments = Fragments::new(GROUP, facts.iter().map(|fact| slot_of(&fact.key)).collect());
    let mut total = 0;
    let mut positions = Positions::new();
    for _ in 0..ROUNDS_MAX {
        for fragment in fragments.remaining(&table) {
            let rows: Vec<&Fact> = fragment.rows.iter().map(|row| &facts[*row]).collect();
            let request = Request {
                command: push_command(rows),
                ..request.clone()
            };
            let (index, outcome) = gateway.commit(fragment.group, &request).await?;
            let output = match outcome {
                Ok(output) => output,
                Err(Rejection::Moved(_)) => continue,
                Err(Rejection::TooOld(_)) => return Ok(None),
                Err(other) => {
                    gateway.trace.split_event(SplitEvent::Rejected(other.to_string()));
                    return Ok(None);
                }
            };
            positions.insert(fragment.group, index);
            if let (shard, CommandOutput::Rows { accepted, .. }) = output.fragment()
                && fragments.record(shard).is_some()
            {
                total += u64::from(*accepted);
            }
        }
        table = gateway.control.table();
        if fragments.remaining(&table).is_empty() {
            let event = SplitEvent::Acknowledged(facts.to_vec(), total);
            gateway.trace.split_event(event);
            return Ok(Some(positions));
        }
    }
    bail!("the split is not published yet")
}

/// Reads an entity from its owner.
pub(super) async fn read(
    gateway: &Gateway,
    mut table: SlotTable,
    key: String,
    guarantee: Guarantee,
) -> Result<EntityRead> {
    let positions = match &guarantee {
        Guarantee::OwnWrites(_, positions) => positions.clone(),
        Guarantee::Pinned(group, index, _) => Positions::from([(*group, *index)]),
        Guarantee::Linearizable(_) | Guarantee::Local => Positions::new(),
    };
    if positions.keys().any(|group| table.root(*group) != GROUP) {
        table = gateway.control.table();
    }
    for _ in 0..ROUNDS_MAX {
        let group = table.group_of_slot(SPAN, slot_of(&key));
        let (index, through) = match guarantee {
            Guarantee::Pinned(..) => {
                let pinned = table.position(&positions, group);
                (pinned, pinned)
            }
            _ => (positions.get(&group).copied(), None),
        };
        let consistency = match guarantee {
            Guarantee::Linearizable(_) => Consistency::Linearizable,
            _ => index.map_or(Consistency::Local, Consistency::AtLeast),
        };
        let entity = EntityKey::text(key.as_str());
        let call = gateway.read(group, consistency, move |view| {
            read_totals(view, &entity, through)
        });
        if let Some((index, totals)) = call.await? {
            return Ok(EntityRead {
                key,
                group,
                index,
                totals,
                guarantee,
            });
        }
        table = gateway.control.table();
    }
    bail!("the split is not published yet")
}

/// The index of a state and an entity's totals in it; `None` if the entity has moved.
fn read_totals(view: &GroupView, entity: &EntityKey, through: Option<u64>) -> Result<Option<(u64, Totals)>> {
    if ShardState::read(view)?.is_some_and(|state| !state.shard.owns(entity)) {
        return Ok(None);
    }
    let Some(Record::View(installed)) = view.get(&Key::Schema(SPLIT_VIEW, SCHEMA_VERSION))? else {
        return Ok(Some((position(view)?, (0, 0))));
    };
    let as_of = AsOf {
        read_time: ReadTime::Before(Timestamp::from_micros(EVENTS_END)),
        through,
    };
    let values = aggregates(view, &installed, entity, as_of, &TOTALS)?;
    #[allow(clippy::cast_possible_truncation, reason = "sums are small integers")]
    let integer = |index: usize| {
        let number = values.get(index).and_then(|value| value.as_number());
        number.map(|number| number as i64).context("totals are numbers")
    };
    Ok(Some((position(view)?, (integer(0)?, integer(1)?))))
}
