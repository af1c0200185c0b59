//! Reads rows and tiles in place, without building records.

use covey_state::row::Columns;
use covey_state::tile::{PackedTile, StoredTile};
use covey_state::{Record, Row, Timestamp};

use super::{FORMAT_ROW, FORMAT_TILE, PackedRow, RecordDecodeError, decode};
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
