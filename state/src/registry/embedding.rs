//! The vector output of a model. A model returns a vector if its outputs are named `embedding[0]`, `embedding[1]` and so on, which
//! lets every protocol carry it like any other outputs.

use super::component;
use crate::value::Value;
use crate::value::vector::Vector;

/// The name of the output, and of its column in results.
pub const NAME: &str = "embedding";

/// The dimension of the vector, if these outputs are its components in order.
pub fn dimension(outputs: &[String]) -> Option<u16> {
    let mut names = outputs.iter().enumerate();
    let is_vector = names.all(|(index, name)| component::split(name) == Some((NAME, index)));
    let dimension = u16::try_from(outputs.len()).ok()?;
    (is_vector && dimension > 1).then_some(dimension)
}

/// One value per row of row-major outputs: a vector, or null if a component is not finite.
pub fn values(numbers: &[f64], dimension: u16) -> Vec<Value> {
    let value = |row: &[f64]| {
        let row: Vec<f32> = row.iter().map(|number| *number as f32).collect();
        Vector::new(&row).map_or(Value::Null, Value::Vector)
    };
    let rows = numbers.chunks_exact(usize::from(dimension.max(1)));
    rows.map(value).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_all_components_in_order_are_a_vector() {
        let found = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            dimension(&names)
        };
        assert_eq!(found(&["embedding[0]", "embedding[1]"]), Some(2));
        assert_eq!(found(&["embedding[1]", "embedding[0]"]), None);
        assert_eq!(found(&["embedding[0]", "embedding[1]", "price"]), None);
        assert_eq!(found(&["sales[0]", "sales[1]"]), None);
        assert_eq!(found(&[]), None);
    }

    #[test]
    fn a_row_with_a_missing_component_is_null() {
        let vector = Value::Vector(Vector::new(&[0.5, -1.0]).unwrap());
        assert_eq!(values(&[0.5, -1.0, f64::NAN, 2.0], 2), [vector, Value::Null]);
    }
}
