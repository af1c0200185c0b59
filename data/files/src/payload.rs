//! Measures what the rows of an Arrow array take once each is a value of its own.
//!
//! Views and dictionaries let many rows share the same bytes, so the size of an array says little about that.

use arrow_array::cast::AsArray as _;
use arrow_array::{Array, GenericListArray, OffsetSizeTrait};
use arrow_buffer::OffsetBuffer;
use arrow_schema::DataType as ArrowType;

/// The least size of a list item.
const ITEM_BYTES_MIN: usize = 4;

/// The bytes of each row's string, binary value or list. `None` for types that have no such payload.
pub fn row_payloads(array: &dyn Array) -> Option<Vec<usize>> {
    Some(match array.data_type() {
        ArrowType::Utf8View => view_lengths(array.as_string_view().views()),
        ArrowType::BinaryView => view_lengths(array.as_binary_view().views()),
        ArrowType::Utf8 => lengths(array.as_string::<i32>().offsets()),
        ArrowType::LargeUtf8 => lengths(array.as_string::<i64>().offsets()),
        ArrowType::Binary => lengths(array.as_binary::<i32>().offsets()),
        ArrowType::LargeBinary => lengths(array.as_binary::<i64>().offsets()),
        ArrowType::FixedSizeBinary(length) => vec![usize::try_from(*length).ok()?; array.len()],
        ArrowType::List(_) => list_payloads(array.as_list::<i32>()),
        ArrowType::LargeList(_) => list_payloads(array.as_list::<i64>()),
        ArrowType::FixedSizeList(_, length) => {
            let length = usize::try_from(*length).ok()?;
            let ranges = (0..array.len()).map(|row| (row * length, (row + 1) * length));
            item_sums(array.as_fixed_size_list().values(), ranges)
        }
        ArrowType::Dictionary(..) => return dictionary_payloads(array),
        _ => return None,
    })
}

/// Takes time in proportion to the rows, however large the dictionary is.
fn dictionary_payloads(array: &dyn Array) -> Option<Vec<usize>> {
    let dictionary = array.as_any_dictionary();
    let values = dictionary.values();
    if values.is_empty() {
        return None;
    }
    let all = if values.len() <= array.len() { Some(row_payloads(values)?) } else { None };
    let payload = |(row, key): (usize, usize)| match &all {
        _ if array.is_null(row) => Some(0),
        Some(all) => Some(all[key]),
        None => row_payloads(&values.slice(key, 1))?.pop(),
    };
    dictionary
        .normalized_keys()
        .into_iter()
        .enumerate()
        .map(payload)
        .collect()
}

#[allow(
    clippy::cast_possible_truncation,
    reason = "the length is the low 32 bits of a view"
)]
fn view_lengths(views: &[u128]) -> Vec<usize> {
    views.iter().map(|view| *view as u32 as usize).collect()
}

fn lengths<O: OffsetSizeTrait>(offsets: &OffsetBuffer<O>) -> Vec<usize> {
    offsets.lengths().collect()
}

fn list_payloads<O: OffsetSizeTrait>(lists: &GenericListArray<O>) -> Vec<usize> {
    let ends = lists.value_offsets().windows(2);
    item_sums(
        lists.values(),
        ends.map(|ends| (ends[0].as_usize(), ends[1].as_usize())),
    )
}

/// The size of each range of items.
fn item_sums(items: &dyn Array, ranges: impl Iterator<Item = (usize, usize)>) -> Vec<usize> {
    let width = items
        .data_type()
        .primitive_width()
        .unwrap_or(0)
        .max(ITEM_BYTES_MIN);
    let payloads = row_payloads(items);
    let size = |(start, end): (usize, usize)| {
        let payload: usize = payloads
            .as_ref()
            .map_or(0, |payloads| payloads[start..end].iter().sum());
        (end - start) * width + payload
    };
    ranges.map(size).collect()
}
