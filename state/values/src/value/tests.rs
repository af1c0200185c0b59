//! Properties of every column type.

use super::*;

fn values() -> Vec<(Value, DataType)> {
    let of_bytes = |data_type: DataType| Value::from_bytes(data_type.tag(), b"a").unwrap();
    let value = |data_type| Value::from_bits(data_type, 1).unwrap_or_else(|| of_bytes(data_type));
    let scalars = DataType::SCALARS.map(|data_type| (value(data_type), data_type));
    let element = Element::new(DataType::String).unwrap();
    let list = List::new(element, &[Value::String("a".to_owned())]).map(Value::List);
    let vector = Vector::new(&[0.5, -1.0]).map(Value::Vector);
    let composites = [(list, DataType::List(element)), (vector, DataType::Vector(2))];
    let composites = composites.map(|(value, data_type)| (value.unwrap(), data_type));
    scalars.into_iter().chain(composites).collect()
}

#[test]
fn stored_type_tags_are_stable() {
    let legacy = ["bool", "int64", "float64", "string", "timestamp"];
    let names = legacy.into_iter().chain(["int32", "float32", "bytes", "date"]);
    for (data_type, (number, name)) in DataType::SCALARS.into_iter().zip((1..).zip(names)) {
        assert_eq!((data_type.tag(), data_type.to_string().as_str()), (number, name));
        assert_eq!(DataType::from_tag(number), Some(data_type));
        assert_eq!(data_type.is_legacy(), legacy.contains(&name), "{name}");
    }
    assert_eq!((DataType::from_tag(0), DataType::from_tag(VECTOR)), (None, None));
}

#[test]
fn value_round_trips_through_type_and_content() {
    for (value, data_type) in values() {
        assert_eq!(value.data_type(), Some(data_type));
        let rebuilt = match value.content() {
            Content::Null => Some(Value::Null),
            Content::Bits(bits) => Value::from_bits(data_type, bits),
            Content::Text(text) => Value::from_bytes(data_type.tag(), text.as_bytes()),
            Content::Bytes(bytes) => Value::from_bytes(data_type.tag(), bytes),
        };
        assert_eq!(rebuilt, Some(value));
    }
}

#[test]
fn type_capabilities_match_their_values() {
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
fn value_is_no_larger_than_a_string() {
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
fn integer_is_widened_only_if_lossless() {
    assert_eq!(Value::Int64(3).widened(DataType::Float64), Value::Float64(3.0));
    let large = Value::Int64(i64::MAX);
    assert_eq!(large.widened(DataType::Float64), large);
    assert_eq!(Value::Int64(3).widened(DataType::String), Value::Int64(3));
}

#[test]
fn lossy_conversion_returns_none() {
    assert_eq!(Value::Null.as_type(DataType::Bool), Some(Value::Null));
    let number = Value::Float64(0.1);
    assert_eq!(number.as_type(DataType::Float64), Some(number));
    for (number, target) in [
        (0.5, DataType::Int64),
        (2.0, DataType::Bool),
        (1.0, DataType::String),
    ] {
        assert_eq!(Value::Float64(number).as_type(target), None);
    }
}
