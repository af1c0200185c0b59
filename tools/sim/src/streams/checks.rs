//! Reads the views through the production read code, and compares them with the model.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use covey_state::catalog::{InstalledView, Phase};
use covey_state::entity::EntityKey;
use covey_state::row::{Columns, RowVersion};
use covey_state::rows::read::{self, AsOf, ReadTime};
use covey_state::time_span::MINUTE;
use covey_state::{GroupId, Key, Record, Rejection, Row, Timestamp, Value};

use super::cluster::Cluster;
use super::group::{Group, IN_MEMORY};
use super::model::recount::{self, Fate, Shown};
use super::model::{Erasure, Model};
use super::network::Access;
use super::schema::{FUNCTIONS, View, Write, card_name};

/// The rows of a view by entity, newest first, each with its write.
type Rows = BTreeMap<EntityKey, Vec<(Row, Write)>>;

/// A violated property, and the details.
type Violation = (&'static str, String);

/// A client's linearizable read of one entity. Unless the node reports the view as incomplete, it must have all surviving writes.
pub(super) async fn read(access: Access) {
    let control = access.control();
    let target = {
        let cluster = &mut *access.sim.lock();
        let active = control.declared().filter(|(_, it)| it.phase == Phase::Active);
        let view = cluster.pick(&Vec::from_iter(active.map(|(view, _)| view)));
        let write = cluster.rng.pick(&cluster.model.sent);
        write.and_then(|it| it.entity(view)).map(|entity| (view, entity))
    };
    let Some((view, entity)) = target else { return };
    let group = control.group_of(&entity);
    let checked = access.query(group, |cluster| {
        if cluster.groups[&group].data.has_moved([&entity].into_iter()) {
            return Err(Rejection::Moved(group));
        }
        if let Err((property, details)) = check_read(cluster, access.node, group, view, &entity) {
            cluster.fail(property, details);
        }
        Ok(())
    });
    // A read that fails has returned nothing wrong.
    drop(checked.await);
}

/// Compares all views with the model, and with each other. No derivation, erasure or recovery may be in progress.
pub(super) fn recount(cluster: &mut Cluster) {
    cluster.tally.count("recounts");
    let checked = check_events(cluster).and_then(|()| check_groups(cluster));
    if let Err((property, details)) = checked {
        cluster.fail(property, details);
    }
    cluster.has_outdated_rows = false;
    note_copies(cluster);
}

/// Tells the model which rows the groups have now. No view may lose them, unless its own group does.
pub(super) fn note_copies(cluster: &mut Cluster) {
    let control = Arc::clone(&cluster.control);
    for group in Vec::from_iter(cluster.groups.keys().copied()) {
        for (view, installed) in control.declared() {
            if cluster.has_outdated_rows && view != View::Payments {
                continue;
            }
            let rows = rows(
                &cluster.model,
                &cluster.groups[&group].data,
                (view, installed),
                None,
            );
            let rows = rows.unwrap_or_else(|(property, details)| {
                cluster.fail(property, details);
                Rows::new()
            });
            for (entity, rows) in rows {
                for (_, write) in rows {
                    let event = &cluster.model.events[&write.event];
                    if event.erasure != Some(Erasure::InProgress)
                        && let Some(version) = event.first_version(write.amount)
                    {
                        let copies = &mut cluster.hosted(group).data.copies;
                        copies.add(write.event, view, entity.clone(), version);
                    }
                }
            }
        }
    }
}

fn check_read(
    cluster: &mut Cluster,
    node: usize,
    group: GroupId,
    view: View,
    entity: &EntityKey,
) -> Result<(), Violation> {
    let control = Arc::clone(&cluster.nodes[node].control);
    let installed = control
        .view(view)
        .expect("a node keeps its views until it crashes");
    let views = control.stream_views();
    let incomplete = views.incomplete_groups(control.cluster_record(), &control.slots, installed);
    if incomplete.contains_key(&group) {
        cluster.tally.count("incomplete reads");
        return Ok(());
    }
    cluster.tally.count("checked reads");
    let model = &cluster.model;
    let data = &cluster.groups[&group].data;
    let mut rows = rows(model, data, (view, installed), Some(entity))?;
    let rows = rows.remove(entity).unwrap_or_default();
    for (id, event) in &model.events {
        let is_here = |write: &Write| write.entity(view).as_ref() == Some(entity);
        if event.erasure.is_none() && event.versions.iter().any(is_here) {
            let shown = rows
                .iter()
                .find(|(_, it)| it.event == *id)
                .map(|(_, it)| it.amount);
            let own = data.copies.get(*id, view, entity);
            let checked = model.check_read(*id, (view, entity), &cluster.floors(*id), own, shown);
            checked.map_err(|details| ("complete reads", details))?;
        }
    }
    check_entity(cluster, group, (view, installed), entity, &rows)
}

fn check_events(cluster: &mut Cluster) -> Result<(), Violation> {
    let control = Arc::clone(&cluster.control);
    let nothing: Shown = control.declared().map(|(view, _)| (view, Vec::new())).collect();
    let mut shown: BTreeMap<i64, Shown> = cluster
        .model
        .events
        .keys()
        .map(|id| (*id, nothing.clone()))
        .collect();
    let mut created_times = BTreeMap::new();
    for group in control.data_groups() {
        for (view, installed) in control.declared() {
            for (entity, rows) in rows(
                &cluster.model,
                &cluster.groups[&group].data,
                (view, installed),
                None,
            )? {
                check_entity(cluster, group, (view, installed), &entity, &rows)?;
                for (row, write) in rows {
                    let version = cluster.model.events[&write.event].last_version(write.amount);
                    let views = shown.entry(write.event).or_default();
                    views.entry(view).or_default().extend(version);
                    // A view keeps the created time of a lost version, if a write without one replaces it with an earlier event time.
                    let created_time = *created_times.entry(write.amount).or_insert(row.created_time);
                    if created_time != row.created_time && !cluster.model.events[&write.event].is_exposed() {
                        return Err(("equal times", format!("{view:?} has {write:?} as {row:?}")));
                    }
                }
            }
        }
    }
    let mut kept = 0;
    for (id, shown) in shown {
        let fate = recount::check(&cluster.model, id, cluster.floors(id), &shown);
        let fate = fate.map_err(|details| ("recount", details))?;
        kept += u64::from(fate == Fate::Kept);
        cluster.tally.count(match fate {
            Fate::Intact => "intact events",
            Fate::Rebuilt => "rebuilt events",
            Fate::DeletedAgain => "repeated deletions",
            Fate::Kept => "kept events",
            Fate::Lost => "lost events",
            Fate::Erased => "erased events",
            Fate::Uncertain => "events erased after their loss",
        });
    }
    // Later writes and erasures only lower the number.
    let recovery = control
        .cluster_record()
        .recoveries
        .streams
        .get(&control.stream().id);
    let reported = recovery.and_then(|it| it.result).map_or(0, |it| it.kept);
    if reported < kept {
        return Err((
            "reported events",
            format!("{kept} are kept, but {reported} were reported"),
        ));
    }
    Ok(())
}

/// Checks the invariants of the state machine, and that no record names an erased card.
fn check_groups(cluster: &Cluster) -> Result<(), Violation> {
    for (group, hosted) in &cluster.groups {
        let state = &hosted.data.state;
        if let Some(violation) = covey_plan::invariants::violations(state).first() {
            return Err(("invariants", format!("{group}: {violation}")));
        }
        for card in cluster.model.erased_cards.iter().map(|it| card_name(*it)) {
            let entity = EntityKey::text(&card);
            let value = Value::String(card);
            let names_card = |(key, record): &(&Key, &Record)| match (key, record) {
                (Key::Event(own, ..) | Key::History(own, ..) | Key::Replaced(own, ..), _)
                    if *own == entity =>
                {
                    true
                }
                (_, Record::Row(row)) => row.values.contains(&value),
                _ => false,
            };
            if let Some((key, _)) = state.entries().find(names_card) {
                return Err(("erasure", format!("{group} has {value:?} under {key:?}")));
            }
        }
    }
    Ok(())
}

/// Checks an entity's current row, its aggregates and the order of its simultaneous events against its rows.
fn check_entity(
    cluster: &mut Cluster,
    group: GroupId,
    (view, installed): (View, &InstalledView),
    entity: &EntityKey,
    rows: &[(Row, Write)],
) -> Result<(), Violation> {
    let as_of = AsOf {
        read_time: ReadTime::Before(cluster.now().plus_micros(MINUTE)),
        through: None,
    };
    let state = &cluster.groups[&group].data.state;
    let latest = read::latest_row(state, entity, installed, as_of).expect(IN_MEMORY);
    let newest = rows.first().map(|(_, it)| it.values(view));
    if latest.as_ref().map(|it| &it.values) != newest.as_ref() {
        return Err((
            "current row",
            format!("{view:?} of {entity:?} has {latest:?}, not {newest:?}"),
        ));
    }
    if view != View::Payments && !rows.is_empty() {
        let positions = Vec::from_iter(0..FUNCTIONS.len());
        let found = read::aggregates(state, installed, entity, as_of, &positions).expect(IN_MEMORY);
        let sum = Value::Float64(rows.iter().map(|(_, it)| it.amount as f64).sum());
        let last = Value::Float64(rows[0].1.amount as f64);
        let expected = [Value::Int64(rows.len() as i64), sum, last];
        if found != expected {
            return Err((
                "aggregates",
                format!("{view:?} of {entity:?} has {found:?}, not {expected:?}"),
            ));
        }
    }
    for (position, (later, one)) in rows.iter().enumerate() {
        let is_simultaneous = |(it, _): &&(Row, Write)| {
            it.event_time == later.event_time && it.created_time == later.created_time
        };
        for (_, other) in rows[position + 1..].iter().filter(is_simultaneous) {
            cluster.tally.count("compared ties");
            let pair = (one.event.min(other.event), one.event.max(other.event));
            let is_lower_last = one.event < other.event;
            if *cluster.model.tie_order.entry(pair).or_insert(is_lower_last) != is_lower_last {
                let details =
                    format!("{view:?} of {entity:?} orders the events {pair:?} unlike an earlier read");
                return Err(("tie order", details));
            }
        }
    }
    Ok(())
}

/// A view's rows in a group, of one entity or of all. Each must be what a client wrote, under the right entity.
fn rows(
    model: &Model,
    data: &Group,
    (view, installed): (View, &InstalledView),
    only: Option<&EntityKey>,
) -> Result<Rows, Violation> {
    let scan = read::Scan {
        installed,
        as_of: AsOf::EVERYTHING,
        times: Timestamp::MIN..Timestamp::MAX,
        columns: Columns::All,
    };
    let first = EntityKey(Vec::new());
    let from = (only.unwrap_or(&first), RowVersion::newest_at(Timestamp::MAX));
    let mut found = Vec::new();
    let scanned = read::rows(&data.state, &scan, from, &mut |entity, row| {
        if only.is_some_and(|it| it != entity) {
            return ControlFlow::Break(());
        }
        found.push((entity.clone(), row.clone()));
        ControlFlow::Continue(())
    });
    scanned.expect(IN_MEMORY);
    let mut rows = Rows::new();
    for (entity, row) in found {
        let write = match row.values.first() {
            Some(Value::Int64(amount)) => model.write(*amount),
            _ => None,
        };
        let is_written = |it: &&Write| {
            it.entity(view).as_ref() == Some(&entity)
                && it.values(view) == row.values
                && it.event_time == row.event_time
        };
        let Some(write) = write.filter(is_written) else {
            return Err((
                "written rows",
                format!("{view:?} of {entity:?} has {row:?}, which no client wrote"),
            ));
        };
        let own = rows.entry(entity).or_default();
        if own.iter().any(|(_, it)| it.event == write.event) {
            return Err((
                "one row per event",
                format!("{view:?} has {write:?} next to another version"),
            ));
        }
        own.push((row, write.clone()));
    }
    Ok(rows)
}
