//! Converts the values that callers provide with a request to their declared types, in the same way online and in training sets.

use super::{DataType, Value};

impl Value {
    /// The value as `target`. Scalars are only widened; a list becomes a vector or a list as in a view's column. The error describes
    /// the value's own type, such as `a list(float64) of length 2`.
    pub fn provided_as(&self, target: DataType) -> Result<Self, String> {
        let converted = match target {
            DataType::Vector(_) | DataType::List(_) => self.stored_as(target),
            _ => Some(self.widened(target)),
        };
        let fitting = converted.filter(|value| value.data_type().is_none_or(|found| found == target));
        fitting.ok_or_else(|| {
            let found = self.data_type().unwrap_or(target);
            match self {
                Self::List(list) => format!("a {found} of length {}", list.values().count()),
                _ => found.to_string(),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::list::{Element, List};
    use super::super::vector::Vector;
    use super::*;

    #[test]
    fn a_list_becomes_a_vector_only_if_it_has_its_length() {
        let element = Element::new(DataType::Int64).unwrap();
        let list = Value::List(List::new(element, &[1, 2].map(Value::Int64)).unwrap());
        let vector = Value::Vector(Vector::new(&[1.0, 2.0]).unwrap());
        assert_eq!(list.provided_as(DataType::Vector(2)), Ok(vector.clone()));
        let longer = DataType::Vector(3);
        assert_eq!(list.provided_as(longer).unwrap_err(), "a list(int64) of length 2");
        assert_eq!(vector.provided_as(longer).unwrap_err(), "vector(2)");
        assert_eq!(Value::Null.provided_as(longer), Ok(Value::Null));
    }

    #[test]
    fn scalars_are_never_rounded() {
        assert_eq!(
            Value::Int64(2).provided_as(DataType::Float64),
            Ok(Value::Float64(2.0))
        );
        assert_eq!(
            Value::Int64(i64::MAX).provided_as(DataType::Float64).unwrap_err(),
            "int64"
        );
    }
}
