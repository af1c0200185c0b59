//! CatBoost models from `catboost_models.py`. Margins are bit-identical, and predictions match as `f32`.

use std::fs;
use std::path::Path;

use covey_formats::{Format, ImportedModel};
use covey_ml::{Column, Frame};
use serde::Deserialize;

use crate::harness::parity::{Comparison, files};
use crate::harness::ulps::{MaxDifference, identical};

/// Input rows and the library's predictions. Non-finite numbers are null.
#[derive(Deserialize)]
struct Fixture {
    columns: Vec<FixtureColumn>,
    /// The sums of the leaves.
    raw: Vec<Vec<Option<f64>>>,
    answers: Vec<Vec<Option<f64>>>,
}

#[derive(Deserialize)]
struct FixtureColumn {
    name: String,
    values: Values,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Values {
    Numbers(Vec<Option<f64>>),
    Texts(Vec<String>),
}

impl Fixture {
    fn frame(&self) -> Frame {
        let columns = self.columns.iter().map(|column| match &column.values {
            Values::Numbers(numbers) => {
                let numbers = numbers.iter().map(|number| number.unwrap_or(f64::NAN));
                Column::float(&column.name, numbers.collect())
            }
            Values::Texts(texts) => Column::text(&column.name, texts.iter().cloned().map(Some).collect()),
        });
        Frame::new(columns.collect()).unwrap()
    }
}

/// The numbers of all rows. The sum of a class that training never saw is minus infinity.
fn numbers(rows: &[Vec<Option<f64>>]) -> Vec<f64> {
    let numbers = rows.iter().flatten();
    numbers
        .map(|number| number.unwrap_or(f64::NEG_INFINITY))
        .collect()
}

/// Compares the models in a directory.
pub(crate) fn compare(directory: &Path) -> Vec<Comparison> {
    let models = files(directory, ".rows.json").into_iter().map(|path| {
        let fixture: Fixture = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        let name = path
            .file_name()
            .unwrap()
            .to_str()
            .unwrap()
            .replace(".rows.json", "");
        let file = fs::read(directory.join(format!("{name}.json"))).unwrap();
        let model = ImportedModel::read(&file).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(model.format, Format::Catboost);
        let frame = fixture.frame();
        let predictions = model.predict(&frame).unwrap();
        assert_eq!(predictions.width, model.outputs.len());
        let predictions = MaxDifference::between(&predictions.values, &numbers(&fixture.answers));
        let sums = model.into_margins().predict(&frame).unwrap();
        let raw = numbers(&fixture.raw);
        Comparison {
            name,
            rows: frame.rows(),
            margins: Some(MaxDifference::between(&sums.values, &raw)),
            passed: identical(&sums.values, &raw) && predictions.ulps <= 1,
            predictions,
        }
    });
    models.collect()
}
