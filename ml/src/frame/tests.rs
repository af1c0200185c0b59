//! Frame tests.

use super::*;

fn sample() -> Frame {
    Frame::new(vec![
        Column::float("x", vec![1.0, 2.0, f64::NAN]),
        Column::text("c", vec![Some("a".into()), None, Some("b".into())]),
    ])
    .unwrap()
}

#[test]
fn frame_rejects_unequal_lengths_and_duplicate_names() {
    let uneven = Frame::new(vec![Column::float("x", vec![1.0]), Column::float("y", vec![])]);
    assert_eq!(
        uneven,
        Err(Error::ColumnLength {
            name: "y".into(),
            expected: 1,
            actual: 0
        })
    );
    let repeated = Frame::new(vec![Column::float("x", vec![]), Column::float("x", vec![])]);
    assert_eq!(repeated, Err(Error::DuplicateColumn { name: "x".into() }));
    let many = |last: &str| {
        let names = (0..100).map(|number| number.to_string()).chain([last.to_owned()]);
        Frame::new(names.map(|name| Column::float(name, vec![1.0])).collect())
    };
    assert_eq!(many("7"), Err(Error::DuplicateColumn { name: "7".into() }));
    assert_eq!(many("x").unwrap().columns().len(), 101);
}

#[test]
fn kind_error_names_the_column() {
    let error = sample().floats("c").unwrap_err();
    assert_eq!(
        error.to_string(),
        "column \"c\" must hold float values but holds text values"
    );
    assert_eq!(
        sample().texts("z"),
        Err(Error::MissingColumn { name: "z".into() })
    );
}

#[test]
fn deserialization_validates_the_frame() {
    let uneven = vec![Column::float("x", vec![1.0]), Column::float("y", vec![])];
    let bytes = postcard::to_allocvec(&uneven).unwrap();
    assert!(postcard::from_bytes::<Frame>(&bytes).is_err());
    let bytes = postcard::to_allocvec(&sample()).unwrap();
    assert_eq!(
        postcard::from_bytes::<Frame>(&bytes).unwrap().texts("c"),
        sample().texts("c")
    );
}

#[test]
fn slice_and_concat_round_trip() {
    let frame = sample();
    let parts = [frame.slice(0..1).unwrap(), frame.slice(1..3).unwrap()];
    let joined = Frame::concat(&parts).unwrap();
    assert_eq!(joined.texts("c"), frame.texts("c"));
    assert_eq!(joined.rows(), 3);
    assert!(frame.slice(2..4).is_err());
    assert_eq!(
        frame.filter(&[true, false, false]).unwrap().floats("x").unwrap(),
        [1.0]
    );
}
