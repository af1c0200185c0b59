//! Encodes the commands of a bulk push straight from its columns, without building rows. Pure.
//!
//! Invariant: the commands hold the same rows, in the same parts, as those that are built from mapped rows.

use covey_state::rows::columnar_push::{PackedRows, RowSource};
use covey_state::{Timestamp, Value};

use super::mapping::InputColumns;
use super::routing::Part;

/// Some rows of a request whose values need no conversion.
struct Selection<'a> {
    input: &'a InputColumns<'a>,
    rows: &'a [usize],
}

impl RowSource for Selection<'_> {
    fn shape(&self) -> (usize, usize, usize) {
        (self.rows.len(), self.input.keys.len(), self.input.columns.len())
    }

    fn key(&self, row: usize, part: usize) -> &Value {
        &self.input.keys[part].1[self.rows[row]]
    }

    fn times(&self, row: usize) -> (Timestamp, Timestamp) {
        let time = |column: &[Value]| match column[self.rows[row]] {
            Value::Timestamp(at) => at,
            _ => unreachable!("plain columns have valid timestamps"),
        };
        let event_time = time(self.input.event_times);
        (event_time, self.input.created_times.map_or(event_time, time))
    }

    fn column(&self, position: usize) -> impl Iterator<Item = &Value> {
        let column = self.input.columns[position].1;
        self.rows
            .iter()
            .map(move |row| column.map_or(&Value::Null, |column| &column[*row]))
    }
}

/// Encodes the rows of each part. The input must be [plain](InputColumns::is_plain). Returns `None` if a part is too large.
pub(super) fn pack(input: &InputColumns<'_>, copies: &[u32], mut parts: Vec<Part>) -> Option<Vec<Part>> {
    for part in &mut parts {
        let rows = part.origins.as_slice();
        let copies: Vec<u32> = rows.iter().filter_map(|row| copies.get(*row).copied()).collect();
        part.packed = Some(PackedRows::encode(&Selection { input, rows }, &copies)?);
    }
    Some(parts)
}

#[cfg(test)]
mod tests {
    use covey_runtime::rows::TableRows;
    use covey_state::{DataType, GroupId};
    use covey_testkit::sample;

    use super::*;
    use crate::push::{EVENT_TIME, mapping, routing};

    #[test]
    fn commands_equal_those_of_mapped_rows() {
        let view = sample::weather();
        let numbers = 0..25_000_i32;
        let names = [
            &view.join_keys[0].name,
            EVENT_TIME,
            &view.definition.columns[0].name,
        ]
        .map(str::to_owned);
        let key = |number: i32| match number % 1_001 {
            0 => Value::Null,
            other => Value::String(other.to_string()),
        };
        let columns = vec![
            numbers.clone().map(key).collect(),
            numbers
                .clone()
                .map(|it| Value::Timestamp(Timestamp::from_micros(it.into())))
                .collect(),
            numbers.map(|it| Value::Float64(f64::from(it) / 8.0)).collect(),
        ];
        let table = TableRows::new("rows", names.into(), columns).unwrap();
        let input = InputColumns::of(&view, &table).unwrap();
        let sizes = routing::row_sizes(&table);
        assert!(input.is_plain());
        let keys = ([DataType::String].as_slice(), view.span);
        let copies = vec![1; table.len()];
        let parts = routing::parts_by_entity(&[input.keys[0].1], &sizes, keys, GroupId::new(1));
        let packed = pack(&input, &copies, parts).unwrap();
        let rows = mapping::incoming_rows(&view, &table).unwrap().rows;
        let expected = routing::split_by_entity(rows, &sizes, keys, GroupId::new(1));
        assert_eq!(packed.len(), expected.len());
        for (packed, expected) in packed.iter().zip(&expected) {
            assert_eq!(
                (packed.group, &packed.origins),
                (expected.group, &expected.origins)
            );
            assert_eq!(
                packed.packed,
                PackedRows::new(&expected.rows, &copies[..expected.rows.len()])
            );
        }
    }
}
