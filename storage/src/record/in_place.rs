//! Reads rows and tiles in place, without building records.

use std::ops::ControlFlow;

use covey_state::row::{Columns, RowVersion};
use covey_state::rows::block::BlockReader;
use covey_state::rows::history::HistoryEntry;
use covey_state::rows::tile::{PackedTile, StoredTile};
use covey_state::{Record, Row, Timestamp};

use super::{FORMAT_BLOCK, FORMAT_ROW, FORMAT_TILE, PackedRow, RecordDecodeError, decode};
use crate::checksum;

/// Decodes the value stored under `key` into `row`. Unselected columns are null.
pub(crate) fn read_row(
    key: &[u8],
    value: &[u8],
    columns: Columns<'_>,
    row: &mut Row,
) -> Result<(), RecordDecodeError> {
    match checksum::unseal(key, value)?.split_first() {
        Some((&FORMAT_ROW, body)) => Ok(PackedRow::new(body)?.unpack_into(columns, row)?),
        _ => match decode(key, value)? {
            Record::Row(decoded) => {
                *row = decoded;
                Ok(())
            }
            _ => Err("it is not a row".to_owned().into()),
        },
    }
}

/// Visits the rows of the history entry under `key`, newest first from version `newest`, decoding each into `row`.
pub(crate) fn visit_rows(
    key: &[u8],
    value: &[u8],
    newest: RowVersion,
    columns: Columns<'_>,
    row: &mut Row,
    visit: &mut dyn FnMut(&Row) -> ControlFlow<()>,
) -> Result<ControlFlow<()>, RecordDecodeError> {
    if value.first() != Some(&FORMAT_BLOCK) {
        read_row(key, value, columns, row)?;
        return Ok(visit(row));
    }
    let flow = block(key, value)?.visit(newest, (columns, row), visit);
    Ok(flow.map_err(|error| error.to_string())?)
}

/// The history entry under `key`. A single row is decoded into `row`.
pub(crate) fn read_entry<'a>(
    key: &[u8],
    value: &'a [u8],
    columns: Columns<'_>,
    row: &'a mut Row,
) -> Result<HistoryEntry<'a>, RecordDecodeError> {
    if value.first() == Some(&FORMAT_BLOCK) {
        return block(key, value).map(HistoryEntry::Block);
    }
    read_row(key, value, columns, row)?;
    Ok(HistoryEntry::Row(row))
}

/// The newest event time of the history entry under `key`, whose oldest is `oldest`.
pub(crate) fn newest_time(
    key: &[u8],
    value: &[u8],
    oldest: Timestamp,
) -> Result<Timestamp, RecordDecodeError> {
    match value.first() {
        Some(&FORMAT_BLOCK) => Ok(block(key, value)?.newest_time()),
        _ => Ok(oldest),
    }
}

/// Reads a value whose format byte says that it is a block.
fn block<'a>(key: &[u8], value: &'a [u8]) -> Result<BlockReader<'a>, RecordDecodeError> {
    let body = checksum::unseal(key, value)?.get(1..).unwrap_or_default();
    Ok(BlockReader::new(body).map_err(|error| error.to_string())?)
}

/// Passes the tile stored under `key` to `visit`.
pub(crate) fn read_tile<T>(
    key: &[u8],
    value: &[u8],
    visit: impl FnOnce(StoredTile<'_>) -> T,
) -> Result<T, RecordDecodeError> {
    match checksum::unseal(key, value)?.split_first() {
        Some((&FORMAT_TILE, body)) => {
            let (known, rest) = body
                .split_first_chunk()
                .ok_or_else(|| "its tile is truncated".to_owned())?;
            let known = Timestamp::from_micros(i64::from_le_bytes(*known));
            let tile = PackedTile::new(known, rest).map_err(|error| error.to_string())?;
            Ok(visit(StoredTile::Packed(tile)))
        }
        _ => match decode(key, value)? {
            Record::Tile(tile) => Ok(visit(StoredTile::Decoded(&tile))),
            _ => Err("it is not a tile".to_owned().into()),
        },
    }
}
