//! XGBoost models from `xgboost_models.py`. Results are `f32` and must be identical.

use std::fs;
use std::path::Path;

use covey_formats::{Format, ImportedModel, InputKind, OutputSemantics};
use covey_ml::{Column, Frame};
use serde::Deserialize;

use crate::harness::parity::{Comparison, files};
use crate::harness::ulps::MaxDifference;

/// Input rows and the library's predictions.
#[derive(Deserialize)]
struct Case {
    model: String,
    columns: Vec<Values>,
    margins: Vec<f64>,
    answers: Vec<f64>,
}

/// A column; null where a value is missing.
#[derive(Deserialize)]
#[serde(untagged)]
enum Values {
    Numbers(Vec<Option<f64>>),
    Texts(Vec<Option<String>>),
}

impl Case {
    fn frame(&self) -> Frame {
        let columns = self.columns.iter().enumerate();
        let columns = columns.map(|(index, values)| match values {
            Values::Numbers(values) => {
                let numbers = values.iter().map(|value| value.unwrap_or(f64::NAN));
                Column::float(index.to_string(), numbers.collect())
            }
            Values::Texts(values) => Column::text(index.to_string(), values.clone()),
        });
        Frame::new(columns.collect()).unwrap()
    }
}

/// Compares the models in a directory.
pub(crate) fn compare(directory: &Path) -> Vec<Comparison> {
    let cases = files(directory, ".case").into_iter().map(|path| {
        let case: Case = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
        let model = ImportedModel::read(&fs::read(directory.join(&case.model)).unwrap());
        let model = model.unwrap_or_else(|error| panic!("{}: {error}", case.model));
        assert_eq!(model.format, Format::Xgboost);
        let frame = case.frame();
        let predictions = model.predict(&frame).unwrap();
        assert_eq!(predictions.width, model.outputs.len());
        let is_f32 = predictions
            .values
            .iter()
            .all(|prediction| *prediction == f64::from(*prediction as f32));
        assert!(is_f32, "{}: predictions are exact f32 values", case.model);
        let margins = model.into_margins().predict(&frame).unwrap();
        let margins = MaxDifference::between(&margins.values, &case.margins);
        let predictions = MaxDifference::between(&predictions.values, &case.answers);
        Comparison {
            name: case.model,
            rows: frame.rows(),
            passed: margins.ulps == 0 && predictions.ulps == 0,
            margins: Some(margins),
            predictions,
        }
    });
    cases.collect()
}

fn read(name: &str) -> ImportedModel {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/xgboost");
    ImportedModel::read(&fs::read(directory.join(name)).unwrap()).unwrap()
}

#[test]
fn model_reports_its_inputs_and_output_semantics() {
    let model = read("3.2-names.json");
    let names: Vec<_> = model.inputs.iter().map(|input| input.name.as_deref()).collect();
    assert_eq!(names, [Some("x"), Some("town"), Some("floor")]);
    let InputKind::Category(towns) = &model.inputs[1].kind else {
        panic!("a town is a category: {:?}", model.inputs[1]);
    };
    assert_eq!(towns, &["Paris", "Rome", "a \"b\"", "Oslo", "Bonn"]);
    assert_eq!(
        (model.meaning, &*model.outputs),
        (OutputSemantics::Numbers, &["prediction".to_owned()][..])
    );
    let classes = read("3.2-multi-softprob-3.json");
    assert_eq!(
        (classes.meaning, &*classes.outputs),
        (OutputSemantics::Classes, &["0", "1", "2"].map(String::from)[..])
    );
    assert_eq!(
        read("3.2-binary-logistic.json").meaning,
        OutputSemantics::Probability
    );
}
