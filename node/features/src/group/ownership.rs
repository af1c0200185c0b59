//! Detects a query that was routed by an outdated slot table. Without this, an entity that has moved would read as missing.

use covey_state::topology::split::ShardState;
use covey_state::{Fault, StateReader};

use super::bulk::BulkQuery;
use super::{Query, ViewRead};

/// Whether the group has given away slots that the query needs. `cuts_through` is from the query's [`super::Bounds`].
pub(super) fn has_moved(
    group: &dyn StateReader,
    query: &Query,
    cuts_through: Option<u64>,
) -> Result<bool, Fault> {
    let Some(state) = ShardState::read(group)? else {
        return Ok(false);
    };
    let Some(last) = state.children.last() else {
        return Ok(false);
    };
    if let Some(known) = cuts_through {
        return Ok(last.index > known);
    }
    let is_foreign = |read: &ViewRead| read.entities.iter().any(|entity| !state.shard.owns(entity));
    Ok(match query {
        Query::Vectors(reads) => reads.iter().any(is_foreign),
        Query::Bulk(BulkQuery::Features(features)) => is_foreign(&features.read),
        Query::Rows(_, rows) => rows.iter().any(|(entity, _)| !state.shard.owns(entity)),
        Query::Copies(_, events) => events.iter().any(|(entity, _)| !state.shard.owns(entity)),
        Query::Events(_, ids) => ids.iter().any(|id| !state.shard.owns(id)),
        // Dead letters and predictions never move, and an erasure searches former owners too.
        Query::Letters { .. } | Query::LetterDetails(_) | Query::Traces(_) | Query::Erased(_) => false,
        Query::Point
        | Query::Spine(_)
        | Query::History(..)
        | Query::Newest(_)
        | Query::NewRows(_)
        | Query::Current(_)
        | Query::Nearest(_)
        | Query::FilteredNearest(_)
        | Query::Bulk(
            BulkQuery::Examples(_)
            | BulkQuery::Grid(_)
            | BulkQuery::StrictGrid(..)
            | BulkQuery::CalendarGrid(..),
        ) => true,
    })
}

#[cfg(test)]
mod tests {
    use covey_state::entity::EntityKey;
    use covey_state::row::RowVersion;
    use covey_state::topology::split::{Cut, Shard};
    use covey_state::{GroupId, Key, MemoryState, Record, ViewId};

    use super::*;

    #[test]
    fn parent_rejects_moved_entities_and_scans_that_miss_its_cut() {
        let (kept, given) = Shard::ALL.halves().unwrap();
        let state = ShardState {
            shard: kept,
            pending: None,
            children: vec![Cut {
                parent: GroupId::new(1),
                child: GroupId::new(2),
                shard: given,
                index: 9,
            }],
            lineage: Vec::new(),
        };
        let parent: MemoryState = [(Key::Shard, Record::from(state))].into_iter().collect();
        let read = |shard: Shard| {
            let mut entities = (0..).map(|number: u32| EntityKey::text(number.to_string()));
            let entity = entities.find(|entity| shard.owns(entity)).unwrap();
            Query::Rows(ViewId::new(1), vec![(entity, RowVersion::OLDEST)])
        };
        assert!(!has_moved(&parent, &read(kept), None).unwrap());
        assert!(has_moved(&parent, &read(given), None).unwrap());
        let scan = Query::Current(ViewId::new(1));
        for (known, expected) in [(None, true), (Some(8), true), (Some(9), false)] {
            assert_eq!(has_moved(&parent, &scan, known).unwrap(), expected, "{known:?}");
        }
        assert!(!has_moved(&MemoryState::default(), &scan, None).unwrap());
    }
}
