//! LightGBM models from `lightgbm_models.py`. Raw scores are bit-identical, and predictions match as `f32`.

use std::fs;
use std::path::Path;

use covey_formats::{Format, ImportError, ImportedModel};
use covey_ml::{Column, Frame};
use serde::Deserialize;

use crate::harness::parity::{Comparison, files};
use crate::harness::ulps::{MaxDifference, identical};

/// Input rows and the library's predictions. Numbers are space-separated strings.
#[derive(Deserialize)]
struct Fixture {
    columns: Vec<FixtureColumn>,
    /// Raw scores, before the objective's transform.
    raw: String,
    answers: String,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum FixtureColumn {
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

impl Fixture {
    fn frame(&self) -> Frame {
        let columns = self.columns.iter().map(|column| match column {
            FixtureColumn::Numbers { name, numbers: words } => Column::float(name, numbers(words)),
            FixtureColumn::Texts { name, texts } => Column::text(name, texts.clone()),
        });
        Frame::new(columns.collect()).unwrap()
    }
}

/// Compares the models in a directory. Some from versions before 2.3 are ambiguous and are rejected.
pub(crate) fn compare(directory: &Path) -> Vec<Comparison> {
    files(directory, ".txt")
        .iter()
        .filter_map(|path| compare_model(path))
        .collect()
}

fn compare_model(path: &Path) -> Option<Comparison> {
    let name = path.file_stem().unwrap().to_string_lossy().into_owned();
    let text = fs::read_to_string(path).unwrap();
    let model = match ImportedModel::read(text.as_bytes()) {
        Ok(model) => model,
        Err(unsupported @ ImportError::Unsupported { .. }) => {
            assert!(
                path.to_string_lossy().contains("lightgbm-2."),
                "{name}: {unsupported}"
            );
            println!("{name}: {unsupported}");
            return None;
        }
        Err(error) => panic!("{name}: {error}"),
    };
    assert_eq!(model.format, Format::Lightgbm);
    let fixture = fs::read(path.with_extension("rows.json")).unwrap();
    let fixture: Fixture = serde_json::from_slice(&fixture).unwrap();
    let frame = fixture.frame();
    let predictions = model.predict(&frame).unwrap();
    assert_eq!(predictions.width, model.outputs.len());
    let predictions = MaxDifference::between(&predictions.values, &numbers(&fixture.answers));
    // The raw scores of a random forest are sums.
    let sums = ImportedModel::read(text.replace("\naverage_output\n", "\n").as_bytes()).unwrap();
    let margins = sums.into_margins().predict(&frame).unwrap();
    let raw = numbers(&fixture.raw);
    Some(Comparison {
        name,
        rows: frame.rows(),
        margins: Some(MaxDifference::between(&margins.values, &raw)),
        passed: identical(&margins.values, &raw) && predictions.ulps <= 1,
        predictions,
    })
}
