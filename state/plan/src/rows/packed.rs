//! Stores a push whose rows are encoded by column.
//!
//! Most such pushes have only valid, complete rows. These are decoded straight into the batch, so each row is built once. Any other push
//! is unpacked and takes the general path, because dead letters and the suppression list need the rows as they were sent.
//!
//! Invariant: the changes and the response equal those of a push of the unpacked rows.

use std::collections::BTreeSet;

use covey_state::catalog::InstalledView;
use covey_state::key::Key;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::invalid;
use covey_state::row::IncomingRow;
use covey_state::rows::columnar_push::PackedRows;
use covey_state::slot::slot_of_entity;

use super::write::{Supplied, Write};
use super::{CheckedRows, Schemas, check, load, newer_schema, store_checked, store_listed};
use crate::draft::{Draft, PlanResult};
use crate::topology::split;

/// Stores a push, whose rows are `packed`.
pub(super) fn store(draft: &mut Draft<'_>, write: &Write<'_>, packed: &PackedRows) -> PlanResult {
    if is_plain(write)
        && !draft.has_suppressions
        && let Some(written) = draft.get::<InstalledView>(&Key::Schema(write.view, write.schema_version))?
    {
        let newer = newer_schema(draft, write.view, write.schema_version)?;
        let schemas = Schemas::new(&written, newer.as_ref());
        if let Some((batch, copies)) = check::packed(draft, schemas, write, packed) {
            let shard = split::check_slots(draft, batch.entities.iter().map(slot_of_entity))?;
            load::check_open(draft, schemas.written)?;
            schemas.head.check_writable()?;
            let checked = CheckedRows {
                count: batch.rows.len(),
                sent: &[],
                batch,
                rejected: Vec::new(),
                suppressed: BTreeSet::new(),
            };
            let output = store_checked(draft, schemas, &write.with_copies(&copies), checked)?;
            return Ok(output.within(shard));
        }
    }
    let (rows, copies) = unpack(packed)?;
    store_listed(draft, &write.with_copies(&copies), &rows)
}

/// The rows and their copy numbers.
pub(super) fn unpack(packed: &PackedRows) -> Result<(Vec<IncomingRow>, Vec<u32>), Rejection> {
    let unpacked = packed.unpack();
    unpacked.map_err(|_| invalid("rows", "the columns are malformed or too large"))
}

/// Whether all rows are complete, and none is a deletion or known to be faulty.
fn is_plain(write: &Write<'_>) -> bool {
    write.deleted.is_empty()
        && matches!(write.supplied(), Supplied::Complete { .. })
        && write.push().is_some_and(|push| push.faults.is_empty())
}
