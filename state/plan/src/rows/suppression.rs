//! Drops the rows that the suppression list covers; see [`covey_state::rows::suppression`].

use std::collections::{BTreeMap, BTreeSet};

use covey_state::catalog::InstalledView;
use covey_state::machine::output::RowWarning;
use covey_state::machine::state_reader::Fault;
use covey_state::row::IncomingRow;
use covey_state::rows::suppression::events::StreamWrite;
use covey_state::rows::suppression::{SuppressionLevel, suppressed_rows};

use super::write::{Origin, Supplied, Write};
use crate::draft::Draft;

/// The positions of a command's suppressed rows. They are neither stored nor dead letters.
pub(super) fn find(
    draft: &mut Draft<'_>,
    schema: &InstalledView,
    write: &Write<'_>,
    rows: &[IncomingRow],
) -> Result<BTreeSet<u32>, Fault> {
    if !draft.has_suppressions {
        return Ok(BTreeSet::new());
    }
    let (push, level) = match write.origin {
        Origin::Client(push) => (push, SuppressionLevel::Pushes),
        Origin::File(push, _) | Origin::Partition(push, _) | Origin::Replay(push, _) => {
            (push, SuppressionLevel::Sources)
        }
        // The list was applied when the stream stored the rows.
        Origin::Derivation(_) => return Ok(BTreeSet::new()),
    };
    let mut suppressed = suppressed_rows(draft.view(), schema, rows, level, push.entity_keys, draft.version)?;
    let is_restore = push.upload.is_some_and(|it| it.is_restore);
    if schema.definition.stores_stream() && !is_restore {
        let remaining = (0u32..).zip(rows);
        let remaining = remaining.filter(|(it, _)| !suppressed.contains(it) && !write.deleted.contains(it));
        // A merged row is a whole event, unless that is stored.
        let is_merged = push.rules.is_some_and(|it| it.writer.merges());
        let events = StreamWrite {
            stream: schema,
            rows: remaining.collect(),
            level,
            is_partial: matches!(push.supplied, Supplied::Partial { .. }) && !is_merged,
            entity_keys: push.entity_keys,
        };
        suppressed.extend(events.erased_rows(draft.view())?);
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
