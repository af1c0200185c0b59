//! Properties of every column type.

use super::*;

/// A value of each type.
fn values() -> Vec<(Value, DataType)> {
    let of_bytes = |data_type: DataType| Value::from_bytes(data_type.number(), b"a").unwrap();
    let value = |data_type| Value::from_bits(data_type, 1).unwrap_or_else(|| of_bytes(data_type));
    let single = DataType::SINGLE.map(|data_type| (value(data_type), data_type));
    let element = Element::new(DataType::String).unwrap();
    let list = List::new(element, &[Value::String("a".to_owned())]).map(Value::List);
    let vector = Vector::new(&[0.5, -1.0]).map(Value::Vector);
    let long = [(list, DataType::List(element)), (vector, DataType::Vector(2))];
    let long = long.map(|(value, data_type)| (value.unwrap(), data_type));
    single.into_iter().chain(long).collect()
}

#[test]
fn the_numbers_of_types_in_stored_rows_stay_as_they_are() {
    let early = ["bool", "int64", "float64", "string", "timestamp"];
    let names = early.into_iter().chain(["int32", "float32", "bytes", "date"]);
    for (data_type, (number, name)) in DataType::SINGLE.into_iter().zip((1..).zip(names)) {
        assert_eq!(
            (data_type.number(), data_type.to_string().as_str()),
            (number, name)
        );
        assert_eq!(DataType::numbered(number), Some(data_type));
        assert_eq!(data_type.is_early(), early.contains(&name), "{name}");
    }
    assert_eq!((DataType::numbered(0), DataType::numbered(VECTOR)), (None, None));
}

#[test]
fn type_and_content_make_the_value_again() {
    for (value, data_type) in values() {
        assert_eq!(value.data_type(), Some(data_type));
        let again = match value.content() {
            Content::Nothing => Some(Value::Null),
            Content::Bits(bits) => Value::from_bits(data_type, bits),
            Content::Text(text) => Value::from_bytes(data_type.number(), text.as_bytes()),
            Content::Bytes(bytes) => Value::from_bytes(data_type.number(), bytes),
        };
        assert_eq!(again, Some(value));
    }
}

#[test]
fn what_a_type_can_be_is_what_its_values_can_be() {
    for (value, data_type) in values() {
        let part = value.key_part();
        assert_eq!(part.is_some(), data_type.can_be_key(), "{data_type}");
        assert!(part.is_none_or(|part| Value::from(&part) == value));
        assert_eq!(
            value.as_number().is_some(),
            data_type.can_be_summed(),
            "{data_type}"
        );
        let is_numeric = data_type.feature_kind() == Some(FeatureKind::Numeric);
        assert_eq!(value.as_input().is_some(), is_numeric, "{data_type}");
        let read = value.as_input().map_or(value.clone(), Value::Float64);
        assert_eq!(read.as_type(data_type), Some(value), "a model reads {data_type}");
    }
}

#[test]
fn a_value_takes_no_more_memory_than_a_text() {
    assert_eq!(size_of::<Value>(), size_of::<String>());
}

#[test]
fn only_numbers_have_a_common_type_other_than_text() {
    use DataType::{Bool, Float32, Float64, Int32, Int64, String};
    assert_eq!((Int64.common(Int64), Bool.common(Bool)), (Int64, Bool));
    assert_eq!((Int64.common(Float64), Float64.common(Int64)), (Float64, Float64));
    assert_eq!((Int64.common(Int32), Int32.common(Float32)), (Int64, Float64));
    assert_eq!((Int64.common(Bool), String.common(Float64)), (String, String));
}

#[test]
fn an_integer_is_widened_only_where_it_stays_itself() {
    assert_eq!(Value::Int64(3).widened(DataType::Float64), Value::Float64(3.0));
    let large = Value::Int64(i64::MAX);
    assert_eq!(large.widened(DataType::Float64), large);
    assert_eq!(Value::Int64(3).widened(DataType::String), Value::Int64(3));
}

#[test]
fn a_number_gets_no_type_in_which_it_would_be_another() {
    assert_eq!(Value::Null.as_type(DataType::Bool), Some(Value::Null));
    let number = Value::Float64(0.1);
    assert_eq!(number.as_type(DataType::Float64), Some(number));
    for (number, wanted) in [
        (0.5, DataType::Int64),
        (2.0, DataType::Bool),
        (1.0, DataType::String),
    ] {
        assert_eq!(Value::Float64(number).as_type(wanted), None);
    }
}
