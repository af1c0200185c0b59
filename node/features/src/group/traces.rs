//! Finds a group's stored data for some entities, so that it can be erased.
//!
//! Join keys are compared as strings, because a row may have been rejected for the type of its key.

mod copies;
mod events;
pub(super) mod indexed;
mod raw_keys;
mod receipts;
mod search;
mod suppressed;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::entity::EntityKey;
pub use covey_state::governance::erasure::index::{key_text, key_to_string, value_texts};
use covey_state::governance::erasure::{ERASURE_BATCH_MAX, PredictionLogPosition};
use covey_state::monitoring::prediction_log::{ServedColumn, ServedRows};
use covey_state::record::DeadLetter;
use covey_state::row::{Columns, RowVersion};
use covey_state::serving::receipt::key_digest;
use covey_state::serving::retrieval::POSITION_COLUMN;
use covey_state::{
    ClusterFeature, Digest, Fault, GroupId, Key, Record, StateReader, Timestamp, Value, ViewId,
};

pub use self::copies::{FeatureValues, MissingValues, ValueScan};
pub use self::events::{EventMatches, EventScan};
pub use self::search::{Search, TraceMatches};
pub use self::suppressed::{KeyLayout, KeyMatches, KeyScan};
use super::{Bounds, Query, Reply, run_query};

/// The number of predictions scanned per reply.
const PREDICTIONS_PER_PAGE: usize = 200_000;

/// Join keys of entities, as strings, each in the same order.
pub(super) type KeyStrings = BTreeSet<Vec<String>>;

/// Searches a group with linearizable consistency, through its value index once all nodes have one.
pub async fn run_search(
    ctx: &Context,
    caller: &Caller,
    group: GroupId,
    search: Search,
) -> Result<TraceMatches, Failure> {
    let has_index = ctx
        .control
        .current()
        .version()
        .supports(ClusterFeature::TargetedErasure);
    let search = if has_index { Search::Indexed(Box::new(search)) } else { search };
    loop {
        let bounds = Bounds::fresh(Consistency::Linearizable);
        // Memory for a page from another node is released after the page has been read.
        let step = &caller.attempt();
        match run_query(ctx, step, group, bounds, Query::Traces(search.clone())).await? {
            (Reply::Traces(TraceMatches::Indexing), _) => {}
            (Reply::Traces(found), _) => return Ok(found),
            _ => return Err(Failure::internal("searching a group", "unexpected response type")),
        }
    }
}

/// The digests of the events of a stream that a prediction may be for: the one that it recorded, or else those that its ID and its
/// columns name. `names` are the stream's join keys.
pub fn logged_events(rows: &ServedRows, row: usize, stream: &str, names: &[String]) -> Vec<u64> {
    if let Some(recorded) = rows.event_digest(row) {
        return vec![recorded];
    }
    let text = |name: &String| {
        let mut columns = rows.keys.iter().chain(&rows.features);
        key_text(&columns.find(|column| column.name == *name)?.values[row])
    };
    let in_columns: Option<Vec<String>> = names.iter().map(text).collect();
    let ids = in_columns.into_iter().chain([vec![rows.ids[row].clone()]]);
    ids.map(|id| key_digest(stream, &id)).collect()
}

/// Searches a view of the group.
pub(super) fn find(group: &dyn StateReader, search: &Search) -> Result<TraceMatches, Fault> {
    find_up_to(group, search, ERASURE_BATCH_MAX)
}

/// `limit` is the maximum number of dead letters or outcomes.
fn find_up_to(group: &dyn StateReader, search: &Search, limit: usize) -> Result<TraceMatches, Fault> {
    match search {
        Search::Rows { view, entity } => count_rows(group, *view, entity).map(TraceMatches::Rows),
        Search::DeadLetters { view, keys } => {
            dead_letters(group, *view, limit, |letter| is_letter_of(letter, keys))
        }
        Search::RawEvents { view, names, keys } => dead_letters(group, *view, limit, |letter| {
            raw_keys::event_has(letter, names, keys)
        }),
        Search::Predictions { names, keys, after } => {
            predictions(group, after, |rows| matching_ids(rows, names, keys))
        }
        Search::LoggedValues {
            features,
            values,
            after,
        } => predictions(group, after, |rows| ids_with_values(rows, features, values)),
        Search::Outcomes { deployment, ids } => {
            outcomes(group, deployment, limit, ids).map(TraceMatches::Outcomes)
        }
        Search::Receipts { digests, from } => {
            receipts::find(group, from, |it| !it.key_digests.is_disjoint(digests))
        }
        Search::ReceiptCopies {
            digests,
            values,
            from,
        } => receipts::find(group, from, |it| {
            !it.key_digests.is_disjoint(digests) && receipts::has_output(it, values)
        }),
        Search::SuppressionChanges { after, from, .. } => suppression_changes(group, *after, *from),
        Search::Indexed(search) => find_up_to(group, search, limit),
        Search::UnmatchedLetters { view, keys } => {
            let is_unmatched = |letter: &DeadLetter| {
                letter.row.key.iter().any(Value::is_null) && !is_letter_of(letter, keys)
            };
            dead_letters(group, *view, usize::MAX, is_unmatched).map(into_count)
        }
        Search::Suppressed(scan) => Ok(TraceMatches::Suppressed(Box::new(scan.run(group)?))),
        Search::Events(scan) => scan.run(group).map(TraceMatches::Events),
        Search::HistoryRows(scan) => scan.run_in_blocks(group).map(TraceMatches::Events),
        Search::EventLetters {
            view,
            fields,
            names,
            keys,
        } => dead_letters(group, *view, limit, |letter| {
            events::texts(fields, &letter.row.key, &letter.row.values).is_some_and(|it| keys.contains(&it))
                || raw_keys::event_has(letter, names, keys)
        }),
        Search::LoggedEvents {
            stream,
            names,
            digests,
            after,
        } => predictions(group, after, |rows| ids_of_events(rows, stream, names, digests)),
        Search::LoggedEventIds {
            stream,
            names,
            ids,
            after,
        } => {
            let digests = event_digests(stream, ids);
            predictions(group, after, |rows| ids_of_events(rows, stream, names, &digests))
        }
        Search::MissingValues(scan) => scan.run(group).map(TraceMatches::MissingValues),
        Search::LoggedCopies { copies, after } => {
            predictions(group, after, |rows| copies::ids_with_copies(rows, copies))
        }
        Search::Count(search) => find_up_to(group, search, usize::MAX).map(into_count),
    }
}

fn into_count(found: TraceMatches) -> TraceMatches {
    match found {
        TraceMatches::DeadLetters(letters) => TraceMatches::Rows(letters.len() as u64),
        TraceMatches::Outcomes(outcomes) => TraceMatches::Rows(outcomes.len() as u64),
        TraceMatches::Rows(_)
        | TraceMatches::Predictions { .. }
        | TraceMatches::Receipts { .. }
        | TraceMatches::Events(_)
        | TraceMatches::MissingValues(_)
        | TraceMatches::Indexing
        | TraceMatches::SuppressionChanges { .. }
        | TraceMatches::Suppressed(_) => found,
    }
}

fn is_letter_of(letter: &DeadLetter, keys: &KeyStrings) -> bool {
    let strings: Vec<String> = letter.row.key.iter().map(key_to_string).collect();
    keys.contains(&strings) || raw_keys::mentions(letter, keys)
}

fn count_rows(group: &dyn StateReader, view: ViewId, entity: &EntityKey) -> Result<u64, Fault> {
    let mut rows = 0;
    group.history((entity, view), Timestamp::MAX, Columns::Only(&[]), &mut |_| {
        rows += 1;
        ControlFlow::Continue(())
    })?;
    let newest = Reverse(RowVersion::newest_at(Timestamp::MAX));
    group.scan_borrowed(
        &Key::Replaced(entity.clone(), view, newest),
        &mut |key, _| match key {
            Key::Replaced(owner, in_view, _) if owner == entity && *in_view == view => {
                rows += 1;
                ControlFlow::Continue(())
            }
            _ => ControlFlow::Break(()),
        },
    )?;
    Ok(rows)
}

fn dead_letters(
    group: &dyn StateReader,
    view: ViewId,
    limit: usize,
    is_match: impl Fn(&DeadLetter) -> bool,
) -> Result<TraceMatches, Fault> {
    let mut found = BTreeSet::new();
    group.scan_borrowed(
        &Key::DeadLetter(view, 0, 0),
        &mut |key, record| match (key, record) {
            (Key::DeadLetter(owner, index, ordinal), Record::DeadLetter(letter))
                if *owner == view && found.len() < limit =>
            {
                if is_match(letter) {
                    found.insert((*index, *ordinal));
                }
                ControlFlow::Continue(())
            }
            _ => ControlFlow::Break(()),
        },
    )?;
    Ok(TraceMatches::DeadLetters(found))
}

fn predictions(
    group: &dyn StateReader,
    after: &PredictionLogPosition,
    matching: impl Fn(&ServedRows) -> BTreeSet<String>,
) -> Result<TraceMatches, Fault> {
    let mut found = Vec::new();
    let mut next = None;
    let mut scanned = 0;
    group.scan_borrowed(&after.key(), &mut |key, record| {
        let (Key::Served(deployment, day, index, ordinal), Record::Served(rows)) = (key, record) else {
            return ControlFlow::Break(());
        };
        let position = PredictionLogPosition {
            deployment: deployment.clone(),
            day: *day,
            index: *index,
            ordinal: *ordinal,
        };
        if position == *after {
            return ControlFlow::Continue(());
        }
        let ids = matching(rows);
        if !ids.is_empty() {
            found.push((position.clone(), ids));
        }
        scanned += rows.len();
        if scanned < PREDICTIONS_PER_PAGE {
            return ControlFlow::Continue(());
        }
        next = Some(position);
        ControlFlow::Break(())
    })?;
    Ok(TraceMatches::Predictions { found, next })
}

/// The ids of the predictions for these entities. Empty if the deployment's requests lack one of the join keys.
fn matching_ids(rows: &ServedRows, names: &[String], keys: &KeyStrings) -> BTreeSet<String> {
    let column = |name: &String| {
        let mut columns = rows.keys.iter().chain(&rows.features);
        columns.find(|column| column.name == *name)
    };
    let Some(columns) = names.iter().map(column).collect::<Option<Vec<_>>>() else {
        return BTreeSet::new();
    };
    let is_match = |row: &usize| {
        let strings = columns.iter().map(|column| key_to_string(&column.values[*row]));
        keys.contains(&strings.collect::<Vec<_>>())
    };
    let matching = (0..rows.len()).filter(is_match);
    matching.map(|row| rows.ids[row].clone()).collect()
}

/// The ids of the predictions with one of the values in a join key or in one of the named features.
fn ids_with_values(
    rows: &ServedRows,
    features: &BTreeSet<String>,
    values: &BTreeSet<String>,
) -> BTreeSet<String> {
    let is_named = |column: &&ServedColumn| features.contains(&column.name);
    let keys = rows
        .keys
        .iter()
        .filter(|key| key.name != POSITION_COLUMN || is_named(key));
    let mut ids = BTreeSet::new();
    for column in keys.chain(rows.features.iter().filter(is_named)) {
        for (value, id) in column.values.iter().zip(&rows.ids) {
            if key_text(value).is_some_and(|text| values.contains(&text)) {
                ids.insert(id.clone());
            }
        }
    }
    ids
}

fn event_digests(stream: &str, ids: &KeyStrings) -> BTreeSet<u64> {
    ids.iter().map(|id| key_digest(stream, id)).collect()
}

/// The ids of the predictions that may be for events with these digests.
fn ids_of_events(
    rows: &ServedRows,
    stream: &str,
    names: &[String],
    digests: &BTreeSet<u64>,
) -> BTreeSet<String> {
    let is_match = |row: &usize| {
        let events = logged_events(rows, *row, stream, names);
        events.iter().any(|it| digests.contains(it))
    };
    (0..rows.len())
        .filter(is_match)
        .map(|row| rows.ids[row].clone())
        .collect()
}

fn suppression_changes(
    group: &dyn StateReader,
    after: Timestamp,
    from: Digest,
) -> Result<TraceMatches, Fault> {
    let mut found = Vec::new();
    let mut next = None;
    group.scan_borrowed(&Key::Suppression(from), &mut |key, record| {
        let (Key::Suppression(hash), Record::Suppression(entry)) = (key, record) else {
            return ControlFlow::Break(());
        };
        if found.len() == ERASURE_BATCH_MAX {
            next = Some(*hash);
            return ControlFlow::Break(());
        }
        if entry.revision > after {
            found.push((*hash, *entry));
        }
        ControlFlow::Continue(())
    })?;
    Ok(TraceMatches::SuppressionChanges { found, next })
}

fn outcomes(
    group: &dyn StateReader,
    deployment: &str,
    limit: usize,
    ids: &BTreeSet<String>,
) -> Result<BTreeSet<(Timestamp, String)>, Fault> {
    let mut found = BTreeSet::new();
    let first = Key::Outcome(deployment.to_owned(), Timestamp::MIN, String::new());
    group.scan_borrowed(&first, &mut |key, _| match key {
        Key::Outcome(owner, start, id) if owner == deployment && found.len() < limit => {
            if ids.contains(id) {
                found.insert((*start, id.clone()));
            }
            ControlFlow::Continue(())
        }
        _ => ControlFlow::Break(()),
    })?;
    Ok(found)
}

#[cfg(test)]
mod tests {
    use covey_state::registry::VersionId;
    use covey_state::{DataType, MemoryState};
    use covey_testkit::sample;

    use super::*;
    use crate::group::replay::TestGroup;

    fn keys(strings: &[&str]) -> KeyStrings {
        strings.iter().map(|text| vec![(*text).to_owned()]).collect()
    }

    #[test]
    fn search_finds_only_rows_and_dead_letters_of_the_entity() {
        let mut replay = TestGroup::new(sample::weather());
        let wind = |wind| vec![Value::Float64(wind), Value::Null];
        for (origin, at) in [("12", 1), ("12", 2), ("120", 3)] {
            replay.push(Value::String(origin.to_owned()), at, wind(1.0));
        }
        // A key of the wrong type is still the key of this entity.
        let rejected = replay.push(Value::Int64(12), 4, wind(1.0));
        replay.push(Value::Int64(120), 5, wind(1.0));
        let view = ViewId::new(1);
        let rows = |entity| find(&replay.group, &Search::Rows { view, entity }).unwrap();
        assert_eq!(rows(EntityKey::text("12")), TraceMatches::Rows(2));
        assert_eq!(rows(EntityKey::text("1")), TraceMatches::Rows(0));
        let letters = Search::DeadLetters {
            view,
            keys: keys(&["12"]),
        };
        let expected = TraceMatches::DeadLetters([(rejected, 0)].into());
        assert_eq!(find(&replay.group, &letters).unwrap(), expected);
    }

    #[test]
    fn predictions_are_found_by_the_join_keys_of_their_requests() {
        let cards = ServedColumn {
            name: "card".to_owned(),
            data_type: DataType::Int64,
            values: [7, 8, 7].map(Value::Int64).to_vec(),
        };
        let rows = ServedRows {
            version: VersionId::default(),
            ids: ["a", "b", "c"].map(str::to_owned).to_vec(),
            at: vec![Timestamp::from_micros(5); 3],
            scores: vec![0.5; 3],
            keys: vec![cards],
            part: None,
            features: Vec::new(),
        };
        let position = |index| PredictionLogPosition {
            deployment: "live".to_owned(),
            day: Timestamp::from_micros(0),
            index,
            ordinal: 0,
        };
        let group: MemoryState = [3, 4]
            .map(|index| (position(index).key(), rows.clone().into()))
            .into_iter()
            .collect();
        let search = |name: &str, after| {
            let names = vec![name.to_owned()];
            let keys = keys(&["7"]);
            match find(&group, &Search::Predictions { names, keys, after }).unwrap() {
                TraceMatches::Predictions { found, next: None } => found,
                other => panic!("{other:?}"),
            }
        };
        let ids: BTreeSet<String> = ["a", "c"].map(str::to_owned).into();
        assert_eq!(
            search("card", PredictionLogPosition::first()),
            [(position(3), ids.clone()), (position(4), ids.clone())]
        );
        assert_eq!(search("card", position(3)), [(position(4), ids)]);
        assert_eq!(search("shop", PredictionLogPosition::first()), []);
    }
}
