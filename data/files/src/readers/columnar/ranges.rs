//! The byte ranges of a Parquet file that a read needs, so that the rest of a remote file is not fetched.
//!
//! Both functions return `None` for a file that cannot be read. Reading the whole file then reports why.

use std::collections::BTreeSet;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use super::{decoder, projection};
use crate::readers::selection::ColumnSelection;
use crate::readers::table_layout::TableField;

/// The range of the footer. Reads only the last eight bytes.
pub fn footer_range(file: &File) -> Option<Range<u64>> {
    let size = file.metadata().ok()?.len();
    let mut trailer = [0_u8; 8];
    let end = size.checked_sub(8)?;
    file.read_exact_at(&mut trailer, end).ok()?;
    let length = u32::from_le_bytes(trailer.strip_suffix(b"PAR1")?.try_into().ok()?);
    Some(end.checked_sub(u64::from(length))?..size)
}

/// The column chunks that a [`crate::TableFile`] reads for `selection` and a table's `fields`, and that [`crate::RowKeys`] reads
/// for `keys`. Reads only the footer.
pub fn column_ranges(
    file: &File,
    selection: &ColumnSelection,
    fields: Option<&[TableField]>,
    keys: &[TableField],
) -> Option<Vec<Range<u64>>> {
    let metadata = decoder::metadata(file).ok()?;
    let selectable = projection::selectable(&metadata, fields, selection);
    let names: Vec<String> = selectable.iter().map(|column| column.name.clone()).collect();
    let mut leaves = BTreeSet::from_iter(projection::leaves(
        projection::key_columns(&metadata, keys).iter(),
    ));
    for pass in [selection, &selection.with_evidence()] {
        let mapped = selectable.iter().zip(pass.names(&names).ok()?);
        leaves.extend(projection::leaves(
            mapped.filter_map(|(column, name)| name.map(|_| column)),
        ));
    }
    let mut ranges = Vec::new();
    for group in metadata.metadata().row_groups() {
        for leaf in &leaves {
            let chunk = group.columns().get(*leaf)?;
            let start = chunk
                .dictionary_page_offset()
                .unwrap_or_else(|| chunk.data_page_offset());
            let start = u64::try_from(start).ok()?;
            ranges.push(start..start + u64::try_from(chunk.compressed_size()).ok()?);
        }
    }
    Some(ranges)
}
