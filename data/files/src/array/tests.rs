//! Round-trip tests for Arrow conversions.

use arrow_array::types::Float32Type;
use arrow_array::{Decimal128Array, Decimal256Array, TimestampSecondArray, UInt64Array};
use arrow_buffer::i256;
use covey_values::Timestamp;
use covey_values::value::list::List;
use covey_values::value::vector::Vector;

use super::reading::Cell;
use super::*;

fn cells(array: &dyn Array, target: Option<DataType>) -> Result<Vec<Cell>, ArrowError> {
    crate::cells(&Field::new("a", array.data_type().clone(), true), array, target)
}

fn read_values(array: impl Array + 'static, target: Option<DataType>) -> Vec<Option<Value>> {
    let array: ArrayRef = Arc::new(array);
    cells(&array, target)
        .unwrap()
        .into_iter()
        .map(Result::ok)
        .collect()
}

#[test]
fn every_type_round_trips_through_arrow() {
    let scalars = DataType::SCALARS.map(|data_type| {
        let long = || Value::from_bytes(data_type.tag(), b"a").unwrap();
        Value::from_bits(data_type, 1).unwrap_or_else(long)
    });
    let lists = scalars.iter().map(|value| {
        let element = value.data_type().and_then(Element::new).unwrap();
        List::new(element, &[value.clone(), value.clone()])
            .map(Value::List)
            .unwrap()
    });
    for value in lists.chain(scalars.iter().cloned()) {
        let data_type = value.data_type().unwrap();
        let array = arrow_array("a", data_type, &[value.clone(), Value::Null]).unwrap();
        assert_eq!(*array.data_type(), arrow_type(data_type));
        assert_eq!(written_type(array.data_type()), Some(data_type));
        if let Some(input) = value.as_input() {
            let inputs = inputs(&array).unwrap();
            assert_eq!((inputs.value(0), inputs.is_null(1)), (input, true), "{data_type}");
        }
        assert_eq!(
            read_values(array, Some(data_type)),
            [Some(value), Some(Value::Null)]
        );
    }
    let error = arrow_array("a", DataType::Bool, &[Value::Int64(1)]).unwrap_err();
    assert_eq!(error.to_string(), "`a` is bool but contains 1");
}

#[test]
fn vectors_are_read_from_lists_of_every_kind() {
    let rows = || {
        [
            vec![Some(0.5), Some(-2.0)],
            vec![Some(1.0)],
            vec![None, Some(1.0)],
        ]
        .map(Some)
    };
    let lists = ListArray::from_iter_primitive::<Float32Type, _, _>(rows());
    let wide = rows().map(|row| {
        row.map(|row| {
            row.into_iter()
                .map(|number| number.map(f64::from))
                .collect::<Vec<_>>()
        })
    });
    let wide = ListArray::from_iter_primitive::<Float64Type, _, _>(wide);
    let vector = Vector::new(&[0.5, -2.0]).map(Value::Vector);
    let expected = [vector, None, None];
    assert_eq!(read_values(wide, Some(DataType::Vector(2))), expected);
    assert_eq!(read_values(lists, Some(DataType::Vector(2))), expected);
}

#[test]
fn a_decimal_becomes_the_nearest_float() {
    let amounts = Decimal128Array::from(vec![1_234_567_890_123_456_789, 35, 1_999])
        .with_precision_and_scale(38, 2)
        .unwrap();
    let expected = [12_345_678_901_234_568.0, 0.35, 19.99].map(|number| Some(Value::Float64(number)));
    assert_eq!(read_values(amounts, Some(DataType::Float64)), expected);
}

#[test]
fn sixteen_bytes_are_a_uuid_only_if_their_field_says_so() {
    let bytes: [u8; 16] = std::array::from_fn(|index| 0xf0 + index as u8);
    let array = arrow_array::FixedSizeBinaryArray::try_from_iter([bytes].into_iter()).unwrap();
    let field = type_choice::as_uuid(&Field::new("id", array.data_type().clone(), true));
    let text = "f0f1f2f3-f4f5-f6f7-f8f9-fafbfcfdfeff".to_owned();
    let read = |target| crate::cells(&field, &array, Some(target)).unwrap();
    assert_eq!(read(DataType::String), [Ok(Value::String(text))]);
    assert_eq!(read(DataType::Bytes), [Ok(Value::Bytes(bytes.into()))]);
    assert_eq!(read_values(array.clone(), Some(DataType::String)), [None]);
}

#[test]
fn nanoseconds_round_down_and_infinity_is_rejected() {
    let times = arrow_array::TimestampNanosecondArray::from(vec![-1, 1_999]);
    let expected = [-1, 1].map(|micros| Some(Value::Timestamp(Timestamp::from_micros(micros))));
    assert_eq!(read_values(times, Some(DataType::Timestamp)), expected);
    let numbers = Float64Array::from(vec![f64::NEG_INFINITY, f64::NAN]);
    assert_eq!(
        read_values(numbers, Some(DataType::Float64)),
        [None, Some(Value::Null)]
    );
}

#[test]
fn decimals_are_read_exactly() {
    let amounts = || {
        Decimal128Array::from(vec![Some(125_075), Some(10), None])
            .with_precision_and_scale(12, 2)
            .unwrap()
    };
    let expected = [
        Some(Value::Float64(1250.75)),
        Some(Value::Float64(0.1)),
        Some(Value::Null),
    ];
    assert_eq!(read_values(amounts(), Some(DataType::Float64)), expected);
    assert_eq!(read_values(amounts(), None), expected);
    assert_eq!(
        read_values(amounts(), Some(DataType::Int64)),
        [None, None, Some(Value::Null)]
    );
    let keys = || {
        Decimal128Array::from(vec![101])
            .with_precision_and_scale(38, 0)
            .unwrap()
    };
    assert_eq!(
        read_values(keys(), Some(DataType::Int64)),
        [Some(Value::Int64(101))]
    );
    assert_eq!(
        read_values(keys(), Some(DataType::String)),
        [Some(Value::String("101".to_owned()))]
    );
    let wide = Decimal256Array::from(vec![i256::from_i128(i128::MAX)])
        .with_precision_and_scale(76, 0)
        .unwrap();
    assert_eq!(read_values(wide, Some(DataType::Int64)), [None]);
}

#[test]
fn unrepresentable_values_are_rejected_instead_of_null() {
    assert_eq!(
        read_values(UInt64Array::from(vec![7, u64::MAX]), Some(DataType::Int64)),
        [Some(Value::Int64(7)), None]
    );
    let text = Some(Value::String(u64::MAX.to_string()));
    assert_eq!(read_values(UInt64Array::from(vec![u64::MAX]), None), [text]);
    assert_eq!(
        read_values(
            TimestampSecondArray::from(vec![i64::MAX]),
            Some(DataType::Timestamp)
        ),
        [None]
    );
    assert_eq!(
        read_values(Date32Array::from(vec![i32::MAX]), Some(DataType::Timestamp)),
        [None]
    );
    assert_eq!(
        read_values(
            BinaryArray::from(vec![&b"\xff"[..], b"a"]),
            Some(DataType::String)
        ),
        [None, Some(Value::String("a".to_owned()))]
    );
}

#[test]
fn strings_and_floats_are_read_as_the_declared_type() {
    let strings = StringArray::from(vec![Some("12.50"), Some("NA"), Some("x")]);
    assert_eq!(
        read_values(strings, Some(DataType::Float64)),
        [Some(Value::Float64(12.5)), Some(Value::Null), None]
    );
    assert_eq!(
        read_values(
            Float32Array::from(vec![3.0, f32::NAN, 0.5]),
            Some(DataType::Int64)
        ),
        [Some(Value::Int64(3)), Some(Value::Null), None]
    );
}
