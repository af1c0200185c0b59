//! Predictions of the flights example models match XGBoost and LightGBM.

use std::fs;
use std::path::Path;

use covey_formats::ImportedModel;
use covey_ml::{Column, Frame};

/// A missing value.
const NONE: f64 = f64::NAN;
/// Three flights of the training set, by feature.
const NUMBERS: [(&str, [f64; 3]); 16] = [
    ("weather__temp", [39.02, 19.94, 44.6]),
    ("weather__dewp", [28.04, -0.94, 35.6]),
    ("weather__humid", [64.43, 39.22, 75.98]),
    ("weather__wind_speed", [12.658579999999999, 16.11092, 4.60312]),
    ("weather__precip", [0.0, 0.0, 0.0]),
    ("weather__pressure", [1011.9, 1015.4, NONE]),
    ("weather__visib", [10.0, 10.0, 10.0]),
    (
        "origin_departures__dep_delay_mean_3h",
        [NONE, 12.807017543859649, 4.381818181818182],
    ),
    (
        "carrier_arrivals__arr_delay_mean_1d",
        [NONE, 0.4065934065934066, -10.532894736842104],
    ),
    ("tail_arrivals__arr_delay_last_1d", [NONE, 87.0, 34.0]),
    ("tail_arrivals__arr_delay_mean_7d", [NONE, 16.0, 11.8]),
    ("planes__year", [1999.0, 2001.0, NONE]),
    ("planes__seats", [149.0, 55.0, NONE]),
    ("planes__engines", [2.0, 2.0, NONE]),
    ("hour", [5.0, 21.0, 21.0]),
    ("distance", [1400.0, 277.0, 2248.0]),
];
const STRINGS: [(&str, [&str; 3]); 4] = [
    ("day_of_week", ["tuesday", "sunday", "saturday"]),
    ("carrier", ["UA", "EV", "B6"]),
    ("origin", ["EWR", "EWR", "JFK"]),
    ("dest", ["IAH", "RIC", "LAS"]),
];

/// An example model's predictions for the flights.
fn predictions(file: &str) -> Vec<f64> {
    let models = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/flights/models");
    let model = ImportedModel::read(&fs::read(models.join(file)).unwrap()).unwrap();
    let column = |name: &str| {
        if let Some((_, values)) = NUMBERS.iter().find(|(known, _)| *known == name) {
            return Column::float(name, values.to_vec());
        }
        let (_, texts) = STRINGS.iter().find(|(known, _)| *known == name).unwrap();
        Column::text(name, texts.iter().map(|text| Some((*text).to_owned())).collect())
    };
    let columns = model
        .inputs
        .iter()
        .map(|input| column(input.name.as_ref().unwrap()));
    let frame = Frame::new(columns.collect()).unwrap();
    model.predict(&frame).unwrap().values
}

#[test]
fn xgboost_model_reads_strings_and_matches_its_library() {
    let expected = [0.3349885642528534, 0.5912987589836121, 0.15001718699932098];
    assert_eq!(predictions("xgboost.ubj"), expected);
}

#[test]
fn lightgbm_model_matches_its_library() {
    let expected = [0.3473593534138972, 0.5285799523267454, 0.13233070240631783];
    assert_eq!(predictions("lightgbm.txt"), expected);
}
