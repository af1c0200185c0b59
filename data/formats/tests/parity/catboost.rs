//! CatBoost models from `catboost_models.py`. Margins are bit-identical, and predictions match as `f32`.

use std::fs;
use std::path::Path;

use covey_formats::{Format, ImportedModel};
use covey_ml::{Column, Frame};
use serde::Deserialize;

use crate::parity::steps::{Largest, same};
use crate::parity::{Compared, files};

/// Input rows and the library's predictions. Non-finite numbers are null.
#[derive(Deserialize)]
struct Known {
    columns: Vec<KnownColumn>,
    /// The sums of the leaves.
    raw: Vec<Vec<Option<f64>>>,
    answers: Vec<Vec<Option<f64>>>,
}

#[derive(Deserialize)]
struct KnownColumn {
    name: String,
    values: Values,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Values {
    Numbers(Vec<Option<f64>>),
    Texts(Vec<String>),
}

impl Known {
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
pub(crate) fn compare(folder: &Path) -> Vec<Compared> {
    let models = files(folder, ".rows.json").into_iter().map(|path| {
        let known: Known = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        let name = path
            .file_name()
            .unwrap()
            .to_str()
            .unwrap()
            .replace(".rows.json", "");
        let file = fs::read(folder.join(format!("{name}.json"))).unwrap();
        let model = ImportedModel::read(&file).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(model.format, Format::Catboost);
        let frame = known.frame();
        let answers = model.predict(&frame).unwrap();
        assert_eq!(answers.width, model.outputs.len());
        let answers = Largest::of(&answers.values, &numbers(&known.answers));
        let (sums, raw) = (model.into_margins().predict(&frame).unwrap(), numbers(&known.raw));
        Compared {
            name,
            rows: frame.rows(),
            margins: Some(Largest::of(&sums.values, &raw)),
            good: same(&sums.values, &raw) && answers.steps <= 1,
            answers,
        }
    });
    models.collect()
}
