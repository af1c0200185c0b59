//! Writes one part of a push to the groups that own its rows: its own group, or that group's descendants after splits.
//!
//! A part is cut for one of the groups that the namespace began with. If that group has been split since, the part is divided into
//! *fragments*, one for each group that now owns some of its rows. A group that is split meanwhile responds with `Moved`, and its rows are
//! routed again.
//!
//! Invariant: every fragment has the part's request id, and each row is counted once. See [`covey_state::topology::split::Fragments`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::{AppliedCommand, last_cut};
use covey_state::catalog::InstalledView;
use covey_state::machine::output::CommandOutput;
use covey_state::row::IncomingRow;
use covey_state::rows::dead_letter::{KeylessRow, Provenance, SourcePositions};
use covey_state::topology::split::{Fragment, Fragments, SlotTable, slot_of_key};
use covey_state::{Command, GroupId, Rejection, Request, RequestId};
use futures::future::join_all;

use super::PushSummary;
use super::commands::{RowMetadata, command};
use super::routing::Part;
use super::warnings::{self, AffectedRows};

/// How long a partition's part waits for those of the other partitions, whose writers propose at the same time.
const LINGER: Duration = Duration::from_millis(1);

/// Writes a part, and adds what was written to `summary`, also if it fails.
pub(super) async fn write(
    ctx: &Context,
    caller: &Caller,
    (view, metadata): (&InstalledView, &RowMetadata),
    (id, mut part): (RequestId, Part),
    summary: &mut PushSummary,
) -> Result<(), Failure> {
    let is_whole = ctx.control.current().slots.cuts_of(part.group).is_empty() && !has_notes(&part);
    if is_whole {
        let whole = command(view, metadata, &mut part);
        let mut request = ctx.groups.request(caller, id.clone(), whole);
        match submit(ctx, caller, view, part.group, &mut request).await {
            Ok(applied) if !matches!(applied.response, CommandOutput::Fragment(..)) => {
                summary.add(summarize(view, &applied.response, &part.origins)?, 0);
                summary.add(position_of(&applied), 0);
                return Ok(());
            }
            // The group has been split. If it stored its share, it has cached the response, and repeats it to `write_fragments`.
            Ok(_) | Err(Failure::Rejected(Rejection::Moved(_))) => restore(&mut part, request.command),
            Err(failure) => return Err(failure),
        }
    }
    if let Some(packed) = part.packed.take() {
        let unpacked = packed.unpack();
        (part.rows, _) = unpacked.map_err(|error| Failure::internal("pushing rows", error.to_string()))?;
    }
    Box::pin(write_fragments(ctx, caller, view, metadata, &id, &part, summary)).await
}

/// Sends fragments until every row is covered by a response.
async fn write_fragments(
    ctx: &Context,
    caller: &Caller,
    view: &InstalledView,
    metadata: &RowMetadata,
    id: &RequestId,
    part: &Part,
    summary: &mut PushSummary,
) -> Result<(), Failure> {
    let slots = slots_of(view, part);
    let mut fragments = Fragments::new(part.group, slots.clone());
    let mut responded = BTreeSet::new();
    loop {
        let catalog = ctx.control.current();
        let mut sent = fragments.remaining(&catalog.slots);
        if has_notes(part) {
            add_note_recipients(&mut sent, &catalog.slots, part.group, &responded);
        }
        let mut proposals = Vec::with_capacity(sent.len());
        for fragment in &sent {
            let selected = command(view, metadata, &mut select(part, fragment, metadata.keyless));
            let mut request = ctx.groups.request(caller, id.clone(), selected);
            proposals.push(async move { submit(ctx, caller, view, fragment.group, &mut request).await });
        }
        let results = join_all(proposals).await;
        let mut moved = Vec::new();
        let mut first_error = None;
        for (fragment, result) in sent.iter().zip(results) {
            let applied = match result {
                Ok(applied) => applied,
                Err(Failure::Rejected(Rejection::Moved(_))) => {
                    moved.push(fragment.group);
                    continue;
                }
                Err(failure) => {
                    first_error = first_error.or(Some(failure));
                    continue;
                }
            };
            let (shard, output) = applied.response.fragment();
            if let Some(rows) = fragments.record(shard) {
                let origins: Vec<usize> = rows.into_iter().map(|row| part.origins[row]).collect();
                summary.add(summarize(view, output, &origins)?, 0);
            }
            summary.add(position_of(&applied), 0);
            responded.insert(fragment.group);
            // The group owns fewer slots than this node's table says, if rows or notes are left for a child that is not listed yet.
            let listed = || catalog.slots.shard(view.span, fragment.group);
            let misses_notes = has_notes(part) && listed().is_some_and(|listed| shard.bits > listed.bits);
            if misses_notes || fragment.rows.iter().any(|row| !shard.contains(slots[*row])) {
                moved.push(fragment.group);
            }
        }
        if first_error.is_some() || moved.is_empty() {
            return first_error.map_or(Ok(()), Err);
        }
        for group in moved {
            let known = last_cut(&catalog.slots, group);
            ctx.groups.follow_split(caller, group, known).await?;
        }
    }
}

/// Proposes a command. In a view without an event key, it may share its entry with those of other partitions.
async fn submit(
    ctx: &Context,
    caller: &Caller,
    view: &InstalledView,
    group: GroupId,
    request: &mut Request,
) -> Result<AppliedCommand, Failure> {
    if merges_partitions(view) {
        ctx.groups.submit_combined(caller, group, request, LINGER).await
    } else {
        ctx.groups.submit(caller, group, request).await
    }
}

/// Whether the groups of this view can store the batches of several partitions as one.
pub fn merges_partitions(view: &InstalledView) -> bool {
    view.definition.event_key.is_empty() && !view.definition.stores_stream()
}

/// Whether the part has [notes about keyless rows](super::trace::Trace::attach). Every descendant needs those, even if it gets no rows.
fn has_notes(part: &Part) -> bool {
    matches!(&part.provenance, Some(Provenance::Source(source)) if !source.keyless.is_empty())
}

/// Adds an empty fragment for each group of a family that has neither responded nor a fragment.
fn add_note_recipients(
    sent: &mut Vec<Fragment>,
    table: &SlotTable,
    root: GroupId,
    responded: &BTreeSet<GroupId>,
) {
    for group in table.family(root) {
        if !responded.contains(&group) && sent.iter().all(|fragment| fragment.group != group) {
            let rows = Vec::new();
            sent.push(Fragment { group, rows });
        }
    }
}

/// The slot of each row. A row without a valid key takes one that never leaves the part's group.
fn slots_of(view: &InstalledView, part: &Part) -> Vec<u16> {
    let lowest = u16::try_from(part.group.get() - view.span.first).unwrap_or(0);
    let slot = |row: &IncomingRow| slot_of_key(&row.key, &view.join_keys).unwrap_or(lowest);
    part.rows.iter().map(slot).collect()
}

/// Moves the rows and provenance from an unused [`command`] back into their part.
fn restore(part: &mut Part, whole: Command) {
    match whole {
        Command::PushRows { rows, .. } => part.rows = rows,
        Command::PushColumns(push) => {
            part.packed = Some(push.rows);
            part.provenance = push.provenance;
        }
        Command::PushTraced(push) => {
            let push = *push;
            part.rows = push.rows;
            part.provenance = Some(push.provenance);
        }
        _ => unreachable!("a part becomes a push"),
    }
}

/// A fragment as a part of its own. The group `keyless` stores the rows without a join key, so it gets no notes about them.
pub(super) fn select(part: &Part, fragment: &Fragment, keyless: Option<GroupId>) -> Part {
    let rows = fragment.rows.as_slice();
    let provenance = part.provenance.as_ref().map(|provenance| match provenance {
        Provenance::Replay(replayed) => Provenance::Replay(pick(replayed, rows)),
        Provenance::Source(source) => {
            let raw = |(ordinal, row): (u32, &usize)| {
                Some((ordinal, source.raw.get(&u32::try_from(*row).ok()?)?.clone()))
            };
            let renumber = |note: &KeylessRow| {
                let earlier = rows.partition_point(|row| *row < note.ordinal as usize);
                KeylessRow {
                    ordinal: u32::try_from(earlier).unwrap_or(u32::MAX),
                    ..*note
                }
            };
            let notes = if keyless == Some(fragment.group) {
                Vec::new()
            } else {
                source.keyless.iter().map(renumber).collect()
            };
            Provenance::Source(SourcePositions {
                unit: source.unit.clone(),
                positions: pick(&source.positions, rows),
                raw: (0..).zip(rows).filter_map(raw).collect(),
                keyless: notes,
            })
        }
    });
    Part {
        group: fragment.group,
        number: part.number,
        origins: pick(&part.origins, rows),
        rows: pick(&part.rows, rows),
        packed: None,
        provenance,
    }
}

fn pick<T: Clone>(items: &[T], positions: &[usize]) -> Vec<T> {
    positions
        .iter()
        .map(|position| items[*position].clone())
        .collect()
}

fn position_of(applied: &AppliedCommand) -> PushSummary {
    PushSummary {
        positions: BTreeMap::from([(applied.position.group, applied.position.index)]),
        entries: vec![(applied.position.group, applied.position.index)],
        ..PushSummary::default()
    }
}

/// Converts a group's response. It names rows by their position in the command, and `origins` maps that to their number in the request.
fn summarize(
    view: &InstalledView,
    output: &CommandOutput,
    origins: &[usize],
) -> Result<PushSummary, Failure> {
    let CommandOutput::Rows {
        accepted,
        refused,
        present,
        warnings,
        known,
    } = output
    else {
        let source = format!("unexpected response to a push: {output:?}");
        return Err(Failure::internal("pushing rows", source));
    };
    let origin = |ordinal: u32| {
        origins
            .get(ordinal as usize)
            .map_or(u64::from(ordinal), |row| *row as u64)
    };
    let mut summary = PushSummary {
        accepted: u64::from(*accepted),
        present: u64::from(*present),
        deferred: known.deferred.iter().map(|row| origin(*row)).collect(),
        ..PushSummary::default()
    };
    summary
        .known
        .extend(known.corrected.iter().map(|row| (origin(*row), true)));
    summary.known.extend(
        known
            .repeated
            .iter()
            .map(|row| (origin(*row), known.deferred.binary_search(row).is_ok())),
    );
    for row in refused {
        summary.rejected.push((origin(row.ordinal), row.reason.clone()));
    }
    for (warning, (count, first)) in warnings {
        let message = warnings::message(*warning, &view.definition).to_owned();
        let count = u64::from(*count);
        let first = origin(*first);
        summary.warnings.insert(message, AffectedRows { count, first });
    }
    Ok(summary)
}
