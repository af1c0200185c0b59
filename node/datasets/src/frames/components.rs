//! Reads a column of vectors as one column of numbers per component.
//!
//! Invariant: a component is a 32-bit float, and all components of a null vector are NaN, as in serving.

use arrow_array::cast::AsArray;
use arrow_array::types::Float32Type;
use arrow_array::{Array, ArrayRef};
use arrow_cast::cast;
use covey_files::arrow_type;
use covey_ml::frame::Column;
use covey_runtime::error::Failure;
use covey_state::DataType;
use covey_state::registry::component;

/// The components of a column that is being read.
pub(super) struct Components {
    name: String,
    dimension: u16,
    columns: Vec<Vec<f64>>,
}

impl Components {
    /// An empty column with capacity for `rows` vectors.
    pub(super) fn new(name: &str, dimension: u16, rows: usize) -> Self {
        Self {
            name: name.to_owned(),
            dimension,
            columns: (0..dimension).map(|_| Vec::with_capacity(rows)).collect(),
        }
    }

    /// Appends an array of lists of numbers. Rejects a list of another length.
    pub(super) fn add(&mut self, array: &ArrayRef) -> Result<(), Failure> {
        let name = &self.name;
        let data_type = DataType::Vector(self.dimension);
        let invalid = |found: String| {
            let reason = format!("column `{name}` must be {data_type} and has {found}");
            Failure::invalid("dataset", reason)
        };
        let lists =
            cast(array, &arrow_type(data_type)).map_err(|_| invalid(array.data_type().to_string()))?;
        let lists = lists.as_list::<i32>();
        let numbers = lists.values().as_primitive::<Float32Type>();
        for (row, bounds) in lists.value_offsets().windows(2).enumerate() {
            if lists.is_null(row) {
                self.columns.iter_mut().for_each(|column| column.push(f64::NAN));
                continue;
            }
            let range = bounds[0] as usize..bounds[1] as usize;
            if range.len() != self.columns.len() {
                return Err(invalid(format!("a list of {} numbers", range.len())));
            }
            for (column, index) in self.columns.iter_mut().zip(range) {
                column.push(if numbers.is_null(index) { f64::NAN } else { f64::from(numbers.value(index)) });
            }
        }
        Ok(())
    }

    /// The columns, named as model inputs.
    pub(super) fn finish(self) -> Vec<Column> {
        let Self { name, columns, .. } = self;
        let column =
            |(index, numbers): (usize, Vec<f64>)| Column::float(component::name(&name, index), numbers);
        columns.into_iter().enumerate().map(column).collect()
    }
}

#[cfg(test)]
mod tests {
    use covey_files::arrow_array;
    use covey_state::Value;
    use covey_state::value::vector::Vector;

    use super::*;

    fn array() -> ArrayRef {
        let vector = |numbers: &[f32]| Value::Vector(Vector::new(numbers).unwrap());
        let values = [vector(&[9.0, 9.0]), Value::Null, vector(&[0.1, -2.0])];
        arrow_array("taste", DataType::Vector(2), &values).unwrap()
    }

    #[test]
    fn a_slice_with_a_null_vector_is_split_into_components() {
        let mut components = Components::new("taste", 2, 2);
        components.add(&array().slice(1, 2)).unwrap();
        let columns = components.finish();
        assert_eq!(columns[1].name, "taste[1]");
        let [first, second] = [0, 1].map(|index| columns[index].floats().unwrap());
        assert!(first[0].is_nan() && second[0].is_nan());
        assert_eq!((first[1], second[1]), (f64::from(0.1_f32), -2.0));
    }

    #[test]
    fn another_dimension_is_rejected() {
        let error = Components::new("taste", 3, 3).add(&array()).unwrap_err();
        let expected = "dataset is invalid: column `taste` must be vector(3) and has a list of 2 numbers";
        assert_eq!(error.to_string(), expected);
    }
}
