//! LightGBM models from `lightgbm_models.py`. Raw scores are bit-identical, and predictions match as `f32`.

use std::fs;
use std::path::Path;

use covey_formats::{Format, ImportError, ImportedModel};
use covey_ml::{Column, Frame};
use serde::Deserialize;

use crate::parity::steps::{Largest, same};
use crate::parity::{Compared, files};

/// Input rows and the library's predictions. Numbers are space-separated strings.
#[derive(Deserialize)]
struct Known {
    columns: Vec<KnownColumn>,
    /// Raw scores, before the objective's transform.
    raw: String,
    answers: String,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum KnownColumn {
    Numbers {
        name: String,
        numbers: String,
    },
    Texts {
        name: String,
        texts: Vec<Option<String>>,
    },
}

fn numbers(words: &str) -> Vec<f64> {
    words.split(' ').map(|word| word.parse().unwrap()).collect()
}

impl Known {
    fn frame(&self) -> Frame {
        let columns = self.columns.iter().map(|column| match column {
            KnownColumn::Numbers { name, numbers: words } => Column::float(name, numbers(words)),
            KnownColumn::Texts { name, texts } => Column::text(name, texts.clone()),
        });
        Frame::new(columns.collect()).unwrap()
    }
}

/// Compares the models in a directory. Some from versions before 2.3 are ambiguous and are rejected.
pub(crate) fn compare(folder: &Path) -> Vec<Compared> {
    files(folder, ".txt")
        .iter()
        .filter_map(|path| one(path))
        .collect()
}

fn one(path: &Path) -> Option<Compared> {
    let name = path.file_stem().unwrap().to_string_lossy().into_owned();
    let text = fs::read_to_string(path).unwrap();
    let model = match ImportedModel::read(text.as_bytes()) {
        Ok(model) => model,
        Err(refused @ ImportError::Unsupported { .. }) => {
            assert!(
                path.to_string_lossy().contains("lightgbm-2."),
                "{name}: {refused}"
            );
            println!("{name}: {refused}");
            return None;
        }
        Err(error) => panic!("{name}: {error}"),
    };
    assert_eq!(model.format, Format::Lightgbm);
    let known = fs::read(path.with_extension("rows.json")).unwrap();
    let known: Known = serde_json::from_slice(&known).unwrap();
    let frame = known.frame();
    let answers = model.predict(&frame).unwrap();
    assert_eq!(answers.width, model.outputs.len());
    let answers = Largest::of(&answers.values, &numbers(&known.answers));
    // The raw scores of a random forest are sums.
    let sums = ImportedModel::read(text.replace("\naverage_output\n", "\n").as_bytes()).unwrap();
    let (margins, raw) = (sums.into_margins().predict(&frame).unwrap(), numbers(&known.raw));
    Some(Compared {
        name,
        rows: frame.rows(),
        margins: Some(Largest::of(&margins.values, &raw)),
        good: same(&margins.values, &raw) && answers.steps <= 1,
        answers,
    })
}
