//! Removes suppressed rows before they are proposed, so that erased values do not return to logs, backups and mirrors.
//!
//! Invariant: a row is removed only if the current list suppresses it. The groups check all other rows again in log order.

use std::collections::BTreeSet;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_state::catalog::InstalledView;
use covey_state::rows::suppression::{SuppressionLevel, SuppressionList, suppressed_rows};
use covey_state::topology::split::Fragment;
use covey_state::{ClusterVersion, Fault, GroupId, StateReader};

use super::routing::Part;
use super::warnings::AffectedRows;
use super::{Prepared, fragments};

impl Prepared {
    /// The numbers of the rows that the list suppresses in one of the views.
    pub async fn suppressed_rows(&self, ctx: &Context, caller: &Caller) -> BTreeSet<usize> {
        let mut numbers = BTreeSet::new();
        for write in self.writes.iter().filter(|it| it.may_be_suppressed) {
            let found = Box::pin(confirmed(
                ctx,
                caller,
                &write.view,
                &write.metadata.entity_keys,
                &write.parts,
            ))
            .await;
            for (part, positions) in write.parts.iter().zip(found.unwrap_or_default()) {
                numbers.extend(positions.iter().map(|it| part.origins[*it as usize]));
            }
        }
        numbers
    }
}

/// Removes the suppressed rows from the parts, which keep their numbers, and returns them if there are any.
pub(super) async fn filter(
    ctx: &Context,
    caller: &Caller,
    view: &InstalledView,
    entity_keys: &[Vec<String>],
    parts: &mut [Part],
) -> Option<AffectedRows> {
    let found = confirmed(ctx, caller, view, entity_keys, parts).await?;
    let mut removed = Vec::new();
    for (part, suppressed) in parts.iter_mut().zip(found) {
        if !suppressed.is_empty() {
            removed.extend(remove(part, &suppressed));
        }
    }
    Some(AffectedRows {
        count: removed.len() as u64,
        first: *removed.iter().min()? as u64,
    })
}

/// The positions of each part's suppressed rows; `None` if no part is known to have any.
async fn confirmed(
    ctx: &Context,
    caller: &Caller,
    view: &InstalledView,
    entity_keys: &[Vec<String>],
    parts: &[Part],
) -> Option<Vec<BTreeSet<u32>>> {
    if !has_any(ctx, view, entity_keys, parts) {
        return None;
    }
    // This node's replica may still have an entry that was removed, so confirm with the current list. If that fails, the groups decide.
    let fresh = ctx
        .groups
        .view(GroupId::CONTROL, Consistency::Linearizable, caller.deadline);
    let (control, _) = fresh.await.ok()?;
    let positions = |part| find(&control, view, entity_keys, part).unwrap_or_default();
    Some(parts.iter().map(positions).collect())
}

/// Whether this node's replica of the list suppresses a row.
fn has_any(ctx: &Context, view: &InstalledView, entity_keys: &[Vec<String>], parts: &[Part]) -> bool {
    let control = ctx.groups.statedb().group(GroupId::CONTROL).read();
    let has_rows = |part: &Part| find(&control, view, entity_keys, part).is_ok_and(|rows| !rows.is_empty());
    parts.iter().any(has_rows)
}

/// The positions of a part's suppressed rows.
fn find(
    control: &dyn StateReader,
    view: &InstalledView,
    entity_keys: &[Vec<String>],
    part: &Part,
) -> Result<BTreeSet<u32>, Fault> {
    let level = SuppressionLevel::of(part.provenance.as_ref());
    let Some(packed) = &part.packed else {
        return suppressed_rows(
            control,
            view,
            &part.rows,
            level,
            entity_keys,
            ClusterVersion::CURRENT,
        );
    };
    // Unpacking is slow. Packed rows come from clients, so it is needed only if some entry applies to pushes.
    if SuppressionList::read(control)?.is_none_or(|list| list.newest_for_pushes.is_none()) {
        return Ok(BTreeSet::new());
    }
    match packed.unpack() {
        Ok((rows, _)) => suppressed_rows(control, view, &rows, level, entity_keys, ClusterVersion::CURRENT),
        Err(_) => Ok(BTreeSet::new()),
    }
}

/// Removes the rows at these positions, and returns their numbers in the request.
fn remove(part: &mut Part, suppressed: &BTreeSet<u32>) -> Vec<usize> {
    if let Some(Ok((rows, _))) = part.packed.as_ref().map(|packed| packed.unpack()) {
        part.rows = rows;
        part.packed = None;
    }
    let mut rows = Vec::new();
    let mut removed = Vec::new();
    for (position, origin) in (0u32..).zip(&part.origins) {
        if suppressed.contains(&position) {
            removed.push(*origin)
        } else {
            rows.push(position as usize)
        }
    }
    let kept = Fragment {
        group: part.group,
        rows,
    };
    *part = fragments::select(part, &kept, None);
    removed
}
