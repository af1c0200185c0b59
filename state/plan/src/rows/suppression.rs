//! Drops the rows that the suppression list covers; see [`covey_state::rows::suppression`].

use std::collections::{BTreeMap, BTreeSet};

use covey_state::catalog::InstalledView;
use covey_state::machine::output::RowWarning;
use covey_state::machine::state_reader::Fault;
use covey_state::rows::dead_letter::Provenance;
use covey_state::rows::suppression::events::StreamWrite;
use covey_state::rows::suppression::{SuppressionLevel, suppressed_rows};

use crate::draft::Draft;

/// The positions of a command's suppressed rows. They are neither stored nor dead letters.
pub(super) fn find(
    draft: &mut Draft<'_>,
    schema: &InstalledView,
    incoming: &super::PushInput<'_>,
    provenance: Option<&Provenance>,
) -> Result<BTreeSet<u32>, Fault> {
    if !draft.has_suppressions {
        return Ok(BTreeSet::new());
    }
    let mut suppressed = suppressed_rows(
        draft.view(),
        schema,
        incoming.rows,
        SuppressionLevel::of(provenance),
        &incoming.marks.entity_keys,
        draft.version,
    )?;
    if schema.definition.stores_stream() && incoming.marks.upload.is_none_or(|it| !it.is_restore) {
        let rows = (0u32..).zip(incoming.rows);
        let write = StreamWrite {
            stream: schema,
            rows: rows
                .filter(|(it, _)| !suppressed.contains(it) && !incoming.deleted.contains(it))
                .collect(),
            level: SuppressionLevel::of(provenance),
            is_partial: incoming.is_partial,
            entity_keys: &incoming.marks.entity_keys,
        };
        suppressed.extend(write.erased_rows(draft.view())?);
    }
    // Nodes filter rows before they propose them. These raced with an erasure or have a tombstone, and must be purged from the log.
    if !suppressed.is_empty() {
        draft.mark_erasure();
    }
    Ok(suppressed)
}

/// Adds the suppressed rows to the warnings of the response.
pub(super) fn report(suppressed: &BTreeSet<u32>, warnings: &mut BTreeMap<RowWarning, (u32, u32)>) {
    if let Some(first) = suppressed.first() {
        let count = u32::try_from(suppressed.len()).unwrap_or(u32::MAX);
        warnings.insert(RowWarning::Suppressed, (count, *first));
    }
}
