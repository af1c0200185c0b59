//! Adds the origin of rows to the commands of a push, for sources and for replayed dead letters. Pure.
//!
//! Raw content would double the log, so it is sent only for the rows that are expected to be rejected.

use std::collections::BTreeMap;

use covey_state::catalog::InstalledView;
use covey_state::machine::validation::TEXT_BYTES_MAX;
use covey_state::rows::checks::row_validator;
use covey_state::rows::dead_letter::{
    KeylessRow, Provenance, RAW_BYTES_MAX, Raw, RawContent, ReplayedRow, SourcePositions, SourceUnit,
};
use covey_state::{GroupId, Timestamp, ViewId};

use super::mapping::MappedRows;
use super::routing::Part;

/// What a group needs to know about the origin of each row, to write or settle its dead letter.
pub(super) enum Trace<'a> {
    /// A file or partition.
    Source(Box<SourceTrace<'a>>),
    /// Dead letters, with one entry per row.
    Replay(Vec<ReplayedRow>),
}

/// The input from which a source decoded the rows of a push.
pub struct SourceTrace<'a> {
    /// The file or partition.
    pub unit: SourceUnit,
    /// Each row's line or offset.
    pub positions: Vec<u64>,
    /// The size of each row's message; empty for a file. Every message counts toward the size of its part, even if it is not sent.
    /// A schema change can alter which rows are rejected, and a retry must still have the same parts.
    pub message_sizes: Vec<usize>,
    /// The reason for a row's rejection, in case it is rejected.
    pub reasons: BTreeMap<usize, String>,
    /// Returns the line or message that a row was decoded from.
    pub raw: Box<dyn Fn(usize) -> RawContent + Send + Sync + 'a>,
}

impl Trace<'_> {
    /// Returns the input of the rows that are expected to be rejected, sets their reasons, and adds the input to the row sizes.
    pub(super) fn inspect(
        &self,
        view: &InstalledView,
        now: Timestamp,
        mapped: &mut MappedRows,
        sizes: &mut [usize],
    ) -> BTreeMap<usize, Raw> {
        let Self::Source(trace) = self else {
            return BTreeMap::new();
        };
        let is_valid = row_validator(view, now);
        let mut inputs = BTreeMap::new();
        for (number, (row, size)) in mapped.rows.iter().zip(sizes).enumerate() {
            let message_size = trace.message_sizes.get(number);
            *size += message_size.map_or(0, |size| RAW_BYTES_MAX.min(*size));
            if !mapped.faults.contains_key(&number) && is_valid(row, mapped.deleted.contains(&number)) {
                continue;
            }
            if let Some(reason) = trace.reasons.get(&number) {
                let reason = &reason[..reason.floor_char_boundary(TEXT_BYTES_MAX)];
                mapped.faults.insert(number, reason.to_owned());
            }
            let raw = Raw::new((trace.raw)(number));
            if message_size.is_none() {
                *size += raw.content.size();
            }
            inputs.insert(number, raw);
        }
        inputs
    }

    /// Sets the provenance of each part.
    ///
    /// A `keyless` row has an invalid join key, so it becomes a dead letter in one fixed group. After a fix, its replay may go to any
    /// group, which must know whether a later version of the event has arrived since. So each of the `others` groups gets a *note* of
    /// the row's place among its own rows.
    pub(super) fn attach(
        self,
        view: ViewId,
        parts: &mut Vec<Part>,
        mut raw: BTreeMap<usize, Raw>,
        keyless: &[usize],
        others: Vec<GroupId>,
    ) {
        let trace = match self {
            Self::Source(trace) => trace,
            Self::Replay(replayed) => {
                for part in parts {
                    let rows = part.origins.iter().map(|row| replayed[*row]);
                    part.provenance = Some(Provenance::Replay(rows.collect()));
                }
                return;
            }
        };
        let mut notes: BTreeMap<usize, Vec<KeylessRow>> = BTreeMap::new();
        for (rank, row) in (0..).zip(keyless) {
            let letter = trace.unit.letter_id(view, trace.positions[*row], raw.get(row));
            for group in &others {
                let (part, ordinal) = next_row(parts, *group, *row);
                let note = KeylessRow {
                    letter,
                    ordinal,
                    rank,
                };
                notes.entry(part).or_default().push(note);
            }
        }
        for (number, part) in parts.iter_mut().enumerate() {
            let input = |(ordinal, row): (u32, &usize)| Some((ordinal, raw.remove(row)?));
            part.provenance = Some(Provenance::Source(SourcePositions {
                unit: trace.unit.clone(),
                positions: part.origins.iter().map(|row| trace.positions[*row]).collect(),
                raw: (0..).zip(&part.origins).filter_map(input).collect(),
                keyless: notes.remove(&number).unwrap_or_default(),
            }));
        }
    }
}

/// The part, and the position in it, of a group's first row after `row`; or else the end of the group's last part, which is
/// added if the group has none.
fn next_row(parts: &mut Vec<Part>, group: GroupId, row: usize) -> (usize, u32) {
    let has_later = |part: &Part| part.group == group && part.origins.last().is_some_and(|last| *last > row);
    let found = parts.iter().position(has_later);
    let found = found.or_else(|| parts.iter().rposition(|part| part.group == group));
    let number = found.unwrap_or_else(|| {
        parts.push(Part::new(group, parts.len()));
        parts.len() - 1
    });
    let ordinal = parts[number].origins.partition_point(|origin| *origin < row);
    (number, u32::try_from(ordinal).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keyless_row_is_noted_before_the_next_row_of_each_group() {
        let part = |group, number, origins: &[usize]| Part {
            origins: origins.to_vec(),
            ..Part::new(GroupId::new(group), number)
        };
        let mut parts = vec![part(1, 0, &[0, 1]), part(1, 1, &[2, 5]), part(2, 2, &[3])];
        let found = [1, 2, 3, 3].map(|group| next_row(&mut parts, GroupId::new(group), 4));
        assert_eq!(found, [(1, 1), (2, 1), (3, 0), (3, 0)]);
        assert_eq!(parts[3], part(3, 3, &[]));
    }
}
