//! Packed features: all values in one list, which clients decode much faster.

use covey_state::value::list::{Element, List};
use covey_state::{DataType, Value};

use crate::v1;
use crate::v1::value::Kind;

/// Packs a feature's values for all rows. Nulls become zero or the empty string.
pub fn feature(name: String, data_type: DataType, values: Vec<Value>) -> v1::PackedFeature {
    let (list, values) = match (data_type, Element::new(data_type)) {
        (DataType::Float64, _) => {
            let number = |value: &Value| value.as_number().unwrap_or(0.0);
            let values = values.iter().map(number).collect();
            let kind = Kind::Float64List(Box::new(v1::Float64List { values }));
            (Some(v1::Value { kind: Some(kind) }), Vec::new())
        }
        (_, Some(element)) => (list(element, data_type, values), Vec::new()),
        (_, None) => (None, values.into_iter().map(v1::Value::from).collect()),
    };
    v1::PackedFeature {
        name,
        list,
        values,
        statuses: Vec::new(),
    }
}

fn list(element: Element, data_type: DataType, mut values: Vec<Value>) -> Option<v1::Value> {
    let placeholder = Value::from_bits(data_type, 0).or_else(|| Value::from_bytes(data_type.tag(), &[]))?;
    for value in values.iter_mut().filter(|value| value.is_null()) {
        value.clone_from(&placeholder);
    }
    List::new(element, &values).map(|list| Value::List(list).into())
}

#[cfg(test)]
mod tests {
    use covey_state::value::vector::Vector;

    use super::*;

    #[test]
    fn every_scalar_type_packs_into_one_element_per_row() {
        for data_type in DataType::SCALARS {
            let values = vec![Value::Null; 3];
            let packed = feature("f".to_owned(), data_type, values);
            let list: Value = packed.list.unwrap().try_into().unwrap();
            let Value::List(list) = list else {
                panic!("{data_type} became {list}")
            };
            assert_eq!(
                (list.element().data_type(), list.values().count()),
                (data_type, 3)
            );
        }
    }

    #[test]
    fn numbers_keep_their_bits_and_vectors_their_rows() {
        let numbers = vec![Value::Float64(0.1), Value::Null, Value::Float64(-0.0)];
        let packed = feature("f".to_owned(), DataType::Float64, numbers);
        let Some(Kind::Float64List(list)) = packed.list.unwrap().kind else {
            panic!("expected a float64 list")
        };
        let bits: Vec<u64> = list.values.iter().map(|number| number.to_bits()).collect();
        assert_eq!(bits, [0.1_f64, 0.0, -0.0].map(f64::to_bits));
        let vectors = vec![Value::Vector(Vector::new(&[1.0, 2.0]).unwrap()), Value::Null];
        let packed = feature("v".to_owned(), DataType::Vector(2), vectors);
        assert!(packed.list.is_none() && packed.values.len() == 2);
    }
}
