//! Tests each element type in each encoding.

use bytes::Bytes;

use super::*;

fn input() -> Input {
    Input {
        name: "x".to_owned(),
        model: "m".to_owned(),
    }
}

#[test]
fn every_type_is_read_from_its_bytes() {
    let read = |datatype, bytes: &[u8]| {
        let size = datatype_size(datatype, bytes);
        decode_raw(&input(), datatype, bytes, size).unwrap()
    };
    let cases: [(Datatype, Vec<u8>, Vec<Value>); 11] = [
        (
            Datatype::Bool,
            vec![0, 1],
            vec![Value::Bool(false), Value::Bool(true)],
        ),
        (Datatype::Uint8, vec![255], vec![Value::Int64(255)]),
        (Datatype::Int8, vec![255], vec![Value::Int64(-1)]),
        (Datatype::Int16, vec![0xfe, 0xff], vec![Value::Int64(-2)]),
        (
            Datatype::Uint32,
            vec![1, 0, 0, 0x80],
            vec![Value::Int64(0x8000_0001)],
        ),
        (
            Datatype::Int64,
            i64::MIN.to_le_bytes().to_vec(),
            vec![Value::Int64(i64::MIN)],
        ),
        // 1.5, the largest, the smallest and a missing one.
        (
            Datatype::Fp16,
            vec![0x00, 0x3e, 0xff, 0x7b, 0x01, 0x80, 0x00, 0x7e],
            vec![
                Value::Float64(1.5),
                Value::Float64(65504.0),
                Value::Float64(-(2f64.powi(-24))),
                Value::Null,
            ],
        ),
        (Datatype::Bf16, vec![0x80, 0xbf], vec![Value::Float64(-1.0)]),
        (
            Datatype::Fp32,
            0.1f32.to_le_bytes().to_vec(),
            vec![Value::Float64(f64::from(0.1f32))],
        ),
        (
            Datatype::Fp64,
            [0.1f64.to_le_bytes(), f64::NAN.to_le_bytes()].concat(),
            vec![Value::Float64(0.1), Value::Null],
        ),
        (
            Datatype::Bytes,
            b"\x03\0\0\0JFK\0\0\0\0".to_vec(),
            vec![Value::String("JFK".to_owned()), Value::String(String::new())],
        ),
    ];
    for (datatype, bytes, values) in cases {
        assert_eq!(read(datatype, &bytes), values, "{datatype}");
    }
}

fn datatype_size(datatype: Datatype, bytes: &[u8]) -> usize {
    datatype.size().map_or(0, |size| bytes.len() / size)
}

#[test]
fn unsupported_elements_are_reported_with_their_position() {
    let error = |datatype, bytes: &[u8]| {
        let count = datatype_size(datatype, bytes);
        decode_raw(&input(), datatype, bytes, count)
            .unwrap_err()
            .to_string()
    };
    let infinite = [0f64.to_le_bytes(), f64::INFINITY.to_le_bytes()].concat();
    assert_eq!(
        error(Datatype::Fp64, &infinite),
        "element 1 of input 'x' for model 'm' is infinite; a missing value is NaN"
    );
    assert_eq!(
        error(Datatype::Uint64, &[255; 8]),
        "element 0 of input 'x' for model 'm' is 18446744073709551615, more than 9223372036854775807"
    );
    assert!(error(Datatype::Bytes, b"\x01\0\0\0\xff").ends_with("is not valid UTF-8"));
}

#[test]
fn truncated_string_is_rejected() {
    let error = |bytes: &[u8]| {
        decode_raw(&input(), Datatype::Bytes, bytes, 1 << 40)
            .unwrap_err()
            .to_string()
    };
    assert_eq!(
        error(b"\x09\0\0\0JFK"),
        "incomplete string data for inference input 'x' for model 'm', expecting 9 bytes but only 3 bytes available"
    );
    assert!(error(b"\x09\0").contains("expecting 4 bytes but only 2 bytes"));
}

#[test]
fn typed_contents_are_in_the_field_of_their_type() {
    let floats = InferTensorContents {
        fp32_contents: vec![0.5, f32::NAN],
        ..InferTensorContents::default()
    };
    assert_eq!(
        decode_typed(&input(), Datatype::Fp32, floats.clone()).unwrap(),
        [Value::Float64(0.5), Value::Null]
    );
    assert_eq!(
        decode_typed(&input(), Datatype::Int64, floats)
            .unwrap_err()
            .to_string(),
        "unexpected explicit tensor data for input tensor 'x' for model 'm' of type 'FP32', expected datatype 'INT64'"
    );
    let strings = InferTensorContents {
        bytes_contents: vec![Bytes::from_static("é".as_bytes())],
        ..InferTensorContents::default()
    };
    assert_eq!(
        decode_typed(&input(), Datatype::Bytes, strings).unwrap(),
        [Value::String("é".to_owned())]
    );
}

#[test]
fn a_number_is_the_same_from_json_and_from_its_bytes() {
    let from_json = decode_json(
        &input(),
        Datatype::Fp32,
        vec![Value::Float64(0.1), Value::Int64(2), Value::Null],
    );
    let encoded = [0.1f32, 2.0, f32::NAN].map(f32::to_le_bytes).concat();
    assert_eq!(
        from_json.unwrap(),
        decode_raw(&input(), Datatype::Fp32, &encoded, 3).unwrap()
    );
    let error = decode_json(&input(), Datatype::Int32, vec![Value::Float64(0.5)]).unwrap_err();
    assert_eq!(
        error.to_string(),
        "element 0 of input 'x' for model 'm' is 0.5, which is not a valid INT32"
    );
    assert!(decode_json(&input(), Datatype::Fp16, Vec::new()).is_err());
}
