//! Decodes and validates tickets, and pins the log indexes that they carry.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use covey_proto::flight::{TicketRows, TicketSnapshot};
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::quoted;
use covey_state::catalog::InstalledView;
use covey_state::{GroupId, Rejection, Timestamp};
use prost::Message as _;
use tonic::Status;

use super::Session;

/// The kind of object that a ticket or a command names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    View,
    Dataset,
    Job,
    Predictions,
    Join,
    Score,
}

impl Source {
    /// Requires exactly one name, because the authorization table checks only the names that are set.
    pub(super) fn of(field: &str, ticket: &TicketRows) -> Result<Self, Failure> {
        let names = [
            (Self::View, &ticket.view),
            (Self::Dataset, &ticket.dataset),
            (Self::Job, &ticket.job),
            (Self::Predictions, &ticket.predictions),
            (Self::Join, &ticket.join),
            (Self::Score, &ticket.score),
        ];
        let mut named = names.into_iter().filter(|(_, name)| !name.is_empty());
        match (named.next(), named.next()) {
            (Some((source, _)), None) => Ok(source),
            _ => Err(Failure::invalid(
                field,
                "it must have exactly one of `view`, `dataset`, `job`, `predictions`, `join` and `score`",
            )),
        }
    }
}

/// Decodes a ticket of this cluster.
pub(super) fn parse(ctx: &Context, bytes: Bytes) -> Result<(Source, TicketRows), Status> {
    // gRPC reports undecodable requests as INTERNAL.
    let ticket = TicketRows::decode(bytes).map_err(|error| Status::internal(error.to_string()))?;
    if let Some(snapshot) = &ticket.snapshot
        && snapshot.cluster != cluster_id(ctx)
    {
        return Err(Failure::invalid("ticket", "another cluster issued it").into());
    }
    Ok((Source::of("ticket", &ticket)?, ticket))
}

/// The ticket's snapshot, which only a view's ticket may omit.
pub(super) fn snapshot(ticket: &TicketRows) -> Result<&TicketSnapshot, Failure> {
    let missing = || Failure::invalid("ticket", "it has no snapshot; get one from GetFlightInfo");
    ticket.snapshot.as_ref().ok_or_else(missing)
}

/// Takes a snapshot of these groups and their descendants that includes every acknowledged write.
pub(super) async fn pin(session: &Session, groups: BTreeSet<GroupId>) -> Result<TicketSnapshot, Failure> {
    let indexes = super::quorum::pin_bulk(session, groups).await?;
    Ok(snapshot_at(session, indexes))
}

/// A snapshot at these log indexes and the current time.
pub(super) fn snapshot_at(session: &Session, indexes: BTreeMap<GroupId, u64>) -> TicketSnapshot {
    let ctx = &session.ctx;
    TicketSnapshot {
        cluster: cluster_id(ctx),
        groups: indexes.keys().map(|group| group.get()).collect(),
        indexes: indexes.into_values().collect(),
        at_micros: ctx.clock.now().micros(),
        ..TicketSnapshot::default()
    }
}

/// The pinned log index of each group.
pub(super) fn indexes(snapshot: &TicketSnapshot) -> BTreeMap<GroupId, u64> {
    let groups = snapshot.groups.iter().copied().map(GroupId::new);
    groups.zip(snapshot.indexes.iter().copied()).collect()
}

/// The intersection of the ticket's time bounds.
pub(super) fn times(ticket: &TicketRows) -> Range<Timestamp> {
    let from = ticket.from_micros.iter().copied().max();
    let until = ticket.until_micros.iter().copied().min();
    let from = from.map_or(Timestamp::MIN, Timestamp::from_micros);
    from..until.map_or(Timestamp::MAX, Timestamp::from_micros).max(from)
}

/// The positions in `available` of the ticket's columns.
pub(super) fn projection(ticket: &TicketRows, available: &[&str]) -> Result<Vec<usize>, Failure> {
    if ticket.columns.is_empty() {
        return Ok((0..available.len()).collect());
    }
    let mut positions = Vec::new();
    for name in &ticket.columns {
        let reason = match available.iter().position(|known| *known == name.as_str()) {
            Some(position) if positions.contains(&position) => format!("`{name}` is listed twice"),
            Some(position) => {
                positions.push(position);
                continue;
            }
            None => format!("`{name}` does not exist; known: {}", quoted(available)),
        };
        return Err(Failure::invalid("columns", reason));
    }
    Ok(positions)
}

/// Rejects a view whose rows are not the pinned ones. The pinned log indexes would silently hide the new rows.
pub(super) fn check_view(view: &InstalledView, pinned: Option<u32>) -> Result<(), Failure> {
    let name = &view.definition.name;
    match pinned {
        Some(id) if id == view.id.get() => Ok(()),
        // IDs only increase, so this node's catalog is stale.
        Some(id) if id > view.id.get() => Err(Failure::unavailable(format!(
            "the newest version of view `{name}`"
        ))),
        _ => Err(replaced("feature view", name)),
    }
}

/// The error for an object that is no longer the one that a ticket pins.
pub(super) fn replaced(kind: &str, name: &str) -> Failure {
    Failure::Rejected(Rejection::WrongState {
        kind: kind.to_owned(),
        name: name.to_owned(),
        state: "no longer the one that the ticket refers to: it was replaced".to_owned(),
        hint: "start the read again".to_owned(),
    })
}

fn cluster_id(ctx: &Context) -> String {
    let catalog = ctx.control.current();
    format!(
        "{:032x}",
        catalog.cluster.as_ref().map_or(0, |cluster| cluster.id)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_time_bounds_of_a_ticket_apply() {
        let range = |from_micros: &[i64], until_micros: &[i64]| {
            let range = times(&TicketRows {
                from_micros: from_micros.to_vec(),
                until_micros: until_micros.to_vec(),
                ..TicketRows::default()
            });
            range.start.micros()..range.end.micros()
        };
        assert_eq!(range(&[5, 1], &[9, 20]), 5..9);
        assert_eq!(range(&[5, 12], &[9]), 12..12);
    }

    #[test]
    fn a_ticket_names_exactly_one_object() {
        let source = |view: &str, dataset: &str| {
            let ticket = TicketRows {
                view: view.to_owned(),
                dataset: dataset.to_owned(),
                ..TicketRows::default()
            };
            Source::of("ticket", &ticket).ok()
        };
        assert_eq!(source("", "set"), Some(Source::Dataset));
        assert_eq!((source("", ""), source("rides", "set")), (None, None));
    }
}
