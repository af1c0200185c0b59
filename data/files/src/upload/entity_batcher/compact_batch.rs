//! The rows of a lane by column. They are numbered and sent without building a value for each cell. Pure.

use arrow_array::ArrayRef;

use super::column::CompactColumn;
use crate::batch::Batch;

/// A batch without an allocation per value.
#[derive(Debug)]
pub struct CompactBatch {
    /// Everything but the values. Its columns are empty.
    pub metadata: Batch,
    pub(crate) columns: Vec<CompactColumn>,
}

impl CompactBatch {
    /// The columns as [`crate::arrow_array()`] builds them; `None` if one has lists or mixed types.
    pub fn arrays(&self) -> Option<Vec<ArrayRef>> {
        self.columns.iter().map(CompactColumn::to_array).collect()
    }

    pub fn into_batch(self) -> Batch {
        Batch {
            columns: self.columns.into_iter().map(CompactColumn::into_values).collect(),
            ..self.metadata
        }
    }

    /// A batch after its way through a lane.
    #[cfg(test)]
    pub(crate) fn of(batch: &Batch) -> Self {
        super::Lane::from_batch(batch.clone(), (), &vec![0; batch.rows()])
            .into_compact()
            .0
    }
}

#[cfg(test)]
mod tests {
    use covey_values::value::vector::Vector;
    use covey_values::{DataType, Value};

    use super::*;
    use crate::batch::RowLocation;

    fn batch(values: Vec<Value>) -> Batch {
        let location = |line| RowLocation {
            row: line << 40,
            line,
        };
        Batch {
            names: vec!["a".to_owned()],
            locations: (0..values.len() as u64).map(location).collect(),
            columns: vec![values],
            ..Batch::default()
        }
    }

    #[test]
    fn values_of_every_type_and_size_are_restored() {
        let mut all = vec![Value::Vector(Vector::new(&[1.0, 2.0]).unwrap())];
        for data_type in DataType::SCALARS {
            let value = |bit: usize| {
                Value::from_bits(data_type, 1 << bit)
                    .or_else(|| Value::from_bytes(data_type.tag(), "é".repeat(3 * bit).as_bytes()))
                    .unwrap()
            };
            for nulls in [0, 2] {
                let mut values = vec![Value::Null; nulls];
                values.extend((0..64).map(value).chain(Value::from_bits(data_type, 0)));
                let expected = crate::arrow_array("a", data_type, &values).unwrap();
                let compact = CompactBatch::of(&batch(values.clone()));
                assert_eq!(compact.arrays(), Some(vec![expected]));
                assert_eq!(compact.into_batch(), batch(values.clone()));
                all.extend(values);
            }
        }
        all.reverse();
        let mixed = CompactBatch::of(&batch(all.clone()));
        assert!(mixed.arrays().is_none());
        assert_eq!(mixed.into_batch(), batch(all));
    }
}
