//! Erases the rows of found events that are older than the retention of a stream or of one of its views. Since cluster version 5.
//!
//! Replicas drop expired records at different times, so no command can select one event's expired rows. Each entity with such a row
//! instead loses all its rows up to that time, which have expired too.
//!
//! A view stores its rows in blocks, so it keeps some of them after a compaction has removed their events from the stream. A view that
//! has the entities' join keys is therefore searched itself.

use std::collections::BTreeMap;

use covey_features::stream::{Projection, kept_values};
use covey_runtime::error::Failure;
use covey_state::access::ObjectKind;
use covey_state::catalog::InstalledView;
use covey_state::catalog::computed::StreamRow;
use covey_state::catalog::joined_values::JoinedValues;
use covey_state::entity::EntityKey;
use covey_state::{Timestamp, Value};

use super::erase_until;
use super::search::{Matches, expired_copies};
use crate::erasure::{Report, Run};

/// The event time of each entity's newest row to erase.
type Newest = BTreeMap<EntityKey, Timestamp>;

/// Erases them in the views, and then in the stream, where a repeated erasure would find them.
pub(super) async fn erase(
    run: &Run<'_>,
    stream: &InstalledView,
    views: &[&InstalledView],
    matches: &Matches,
    report: &Report,
) -> Result<(), Failure> {
    if !run.is_targeted() {
        return Ok(());
    }
    let now = run.ctx.clock.now();
    let oldest = views.iter().map(|it| it.stored_since(now)).max();
    let expired = matches
        .rows
        .iter()
        .filter(|(_, row)| Some(row.event_time) < oldest);
    let kept = kept_values(
        run.ctx,
        run.caller,
        stream,
        expired.map(|(id, _)| id.clone()).collect(),
    )
    .await?;
    for view in views {
        let projection = Projection::new(stream, view)?;
        let oldest = view.stored_since(now);
        let mut newest = Newest::new();
        for (id, row) in matches.rows.iter().filter(|(_, row)| row.event_time < oldest) {
            let joined = kept.get(id).unwrap_or(JoinedValues::NONE);
            let id: Vec<Value> = id.0.iter().map(Value::from).collect();
            let row = StreamRow {
                id: &id,
                values: &row.values,
                event_time: row.event_time,
                joined,
            };
            if let Some(entity) = projection.entity(row) {
                raise(&mut newest, entity, row.event_time);
            }
        }
        if stream.retained_since(now).is_some() && !run.target.owns(view) {
            for (entity, row) in expired_copies(run, view, oldest).await? {
                raise(&mut newest, entity, row.event_time);
            }
        }
        erase_until(run, view, &newest, report).await?;
    }
    // The repetition must still find the copies in the groups that are down.
    if !run.caller.skipped().is_empty() && !run.is_repetition {
        return Ok(());
    }
    let oldest = stream.stored_since(now);
    let mut newest = Newest::new();
    for (id, row) in &matches.rows {
        if row.event_time < oldest && matches.expired.contains(id) {
            raise(&mut newest, id.clone(), row.event_time);
        }
    }
    erase_until(run, stream, &newest, report).await
}

/// Reports that a compaction may have removed an event from the stream before its copies.
pub(super) fn report(run: &Run<'_>, stream: &InstalledView, report: &mut Report) {
    if stream.retained_since(run.ctx.clock.now()).is_some() {
        let subject = (ObjectKind::View, stream.definition.name.as_str());
        report.unsearched.add(run, subject, |name| {
            format!("copies without these join keys of the expired events that stream `{name}` no longer has, until compactions remove them")
        });
    }
}

fn raise(newest: &mut Newest, entity: EntityKey, time: Timestamp) {
    let known = newest.entry(entity).or_insert(time);
    *known = time.max(*known);
}
