//! Changes models at random and reads them.
//!
//! A changed file whose answer is of a new kind (other words of a refusal, another shape of the model) is kept and changed further,
//! so that the search goes on behind the first checks. What is found is written to the build's folder, with its reason.

use std::collections::{BTreeMap, HashSet};
use std::env;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use covey_formats::{Format, ImportedModel, InputKind};
use covey_ml::{Column, Frame};

use crate::hostile::document::{Odd, Part};
use crate::hostile::random::Random;
use crate::hostile::{binary, budget, json, samples};

/// How long each format is tried, in seconds; 1 if it is not set.
const SECONDS: &str = "COVEY_FUZZ_SECONDS";
/// What the changes follow from; 1 if it is not set.
const SEED: &str = "COVEY_FUZZ_SEED";
/// After so many files the changes must have reached behind the first checks, however long they take.
const FILES_MAX: u64 = 20_000;
/// The most documents that are kept of each sort.
const KEPT_MAX: usize = 200;
/// The largest of them.
const KEPT_BYTES_MAX: usize = 1 << 15;
/// So many letters tell one kind of answer from another.
const KIND_MAX: usize = 60;
/// Rows are made for at most so many columns.
const COLUMNS_MAX: usize = 1 << 12;
/// The numbers of a row.
const NUMBERS: [f64; 12] = [
    0.0,
    f64::NAN,
    -0.0,
    1.0,
    0.5,
    -1.0,
    40.0,
    f64::INFINITY,
    f64::NEG_INFINITY,
    1e300,
    1e-40,
    4_294_967_296.0,
];

/// What is changed, and how.
struct Target {
    name: &'static str,
    samples: Vec<PathBuf>,
    parts: fn(&[u8]) -> Part,
    odd: Odd,
}

fn setting(name: &str) -> u64 {
    env::var(name).map_or(1, |value| value.parse().expect("a whole number"))
}

/// What kind of answer a text is: its first letters, up to what comes from the file.
fn kind(text: &str) -> String {
    let own = text.split(['"', '`']).next().unwrap_or_default();
    own.chars()
        .filter(|letter| letter.is_alphabetic())
        .take(KIND_MAX)
        .collect()
}

/// The documents that are changed further.
struct Kept {
    /// Those of the repository, the smallest first.
    samples: Vec<Part>,
    /// Those that were read.
    models: Vec<Part>,
    /// Those that were refused in new words.
    refused: Vec<Part>,
}

impl Kept {
    fn new(target: &Target) -> Kept {
        let read = |path: &PathBuf| fs::read(path).unwrap();
        let mut files: Vec<Vec<u8>> = target.samples.iter().map(read).collect();
        files.sort_by_key(Vec::len);
        Kept {
            samples: files.iter().map(|file| (target.parts)(file)).collect(),
            models: Vec::new(),
            refused: Vec::new(),
        }
    }

    /// One of them: most often a small one that was whole, seldom one that was refused.
    fn one(&self, random: &mut Random) -> &Part {
        match random.below(8) {
            0 if !self.refused.is_empty() => random.one(&self.refused),
            1..4 if !self.models.is_empty() => random.one(&self.models),
            _ => {
                let end = 1 + random.below(self.samples.len());
                random.one(&self.samples[..end])
            }
        }
    }

    fn keep(&mut self, document: Part, scored: bool, random: &mut Random) {
        let list = if scored {
            &mut self.models
        } else {
            &mut self.refused
        };
        if list.len() < KEPT_MAX {
            list.push(document);
        } else {
            list[random.below(KEPT_MAX)] = document;
        }
    }
}

/// Changes files until the time is over, and on a slow machine until they have reached behind the first checks.
fn fuzz(target: &Target) {
    let (seed, time) = (setting(SEED), Duration::from_secs(setting(SECONDS)));
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let last = folder.join(format!("fuzz-{}-last", target.name));
    let mut random = Random(seed);
    let mut kept = Kept::new(target);
    let (mut kinds, mut finds) = (HashSet::new(), BTreeMap::new());
    let (start, mut files, mut scored) = (Instant::now(), 0, 0);
    let is_deep = |scored: u64, kinds: usize| scored > 0 && kinds > 10;
    while start.elapsed() < time || (files < FILES_MAX && !is_deep(scored, kinds.len())) {
        let (document, file) = changed(&kept, target.odd, &mut random);
        // If the process dies of it, the file is still there.
        fs::write(&last, &file).unwrap();
        files += 1;
        let answer = catch_unwind(AssertUnwindSafe(|| answer(&file, &mut random.clone())));
        match answer.unwrap_or_else(|panic| Err(format!("it panics: {}", words(&*panic)))) {
            Ok(found) => {
                let is_model = found.starts_with("scored");
                scored += u64::from(is_model);
                let new = kinds.insert(kind(&found)) || is_model && random.below(8) == 0;
                if let Some(document) = document.filter(|_| new && file.len() < KEPT_BYTES_MAX) {
                    kept.keep(document, is_model, &mut random);
                }
            }
            Err(reason) => {
                let path = folder.join(format!("fuzz-{}-{}", target.name, finds.len()));
                finds.entry(kind(&reason)).or_insert_with(|| {
                    fs::write(&path, &file).unwrap();
                    println!("{}: {reason}", path.display());
                    reason
                });
            }
        }
    }
    let (name, kinds) = (target.name, kinds.len());
    println!("{name}: seed {seed}, {files} files, {scored} of them scored rows, {kinds} kinds of answers");
    assert!(finds.is_empty(), "{finds:#?}");
    assert!(
        is_deep(scored, kinds),
        "the changes reach behind the first checks"
    );
}

/// A changed document and its file; no document if the file was changed further.
fn changed(kept: &Kept, odd: Odd, random: &mut Random) -> (Option<Part>, Vec<u8>) {
    let mut document = kept.one(random).clone();
    for _ in 0..=random.below(4) / 2 {
        let other = kept.one(random);
        document.change(random, other, odd);
    }
    let mut file = document.file();
    if random.below(8) > 0 {
        return (Some(document), file);
    }
    scramble(random, &mut file);
    (None, file)
}

fn words(panic: &(dyn std::any::Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("without words")
}

/// Changes bytes without regard to what they mean.
fn scramble(random: &mut Random, file: &mut Vec<u8>) {
    for _ in 0..=random.below(4) {
        if file.is_empty() {
            return;
        }
        let (place, byte) = (random.below(file.len()), random.next() as u8);
        let end = file.len().min(place + random.below(9));
        match random.below(5) {
            0 | 1 => file[place] = byte,
            2 => drop(file.drain(place..end)),
            3 => file.insert(place, byte),
            _ => file.truncate(place),
        }
    }
}

/// What becomes of a file.
///
/// # Errors
/// The reason, if it costs too much, or is read and does not score rows.
fn answer(file: &[u8], random: &mut Random) -> Result<String, String> {
    let model = match budget::read(file)? {
        Ok(model) => model,
        Err(refusal) => return Ok(refusal.to_string()),
    };
    let (inputs, outputs) = (model.inputs.len(), model.outputs.len());
    if inputs > COLUMNS_MAX {
        return Ok("read with very many columns".to_owned());
    }
    let frame = frame(&model, random);
    let answers = budget::within(|| model.predict(&frame)).map_err(|reason| format!("scoring: {reason}"))?;
    match answers {
        Ok(answers) if answers.width == outputs && answers.values.len() == outputs * frame.rows() => {}
        Ok(answers) => return Err(format!("{} answers for {outputs} outputs", answers.values.len())),
        // An operator can refuse a value that no other row had.
        Err(_) if model.format == Format::Onnx => {}
        Err(error) => return Err(format!("it is read and refuses rows: {error}")),
    }
    let size = |count: usize| "x".repeat(count.ilog2() as usize);
    Ok(format!(
        "scored {:?} {} {}",
        model.meaning,
        size(inputs + 1),
        size(outputs + 1)
    ))
}

/// Some rows for a model.
pub(crate) fn frame(model: &ImportedModel, random: &mut Random) -> Frame {
    let columns = model.inputs.iter().enumerate().map(|(place, input)| {
        let name = place.to_string();
        let known = match &input.kind {
            InputKind::Number => {
                return Column::float(name, (0..4).map(|_| *random.one(&NUMBERS)).collect());
            }
            InputKind::Category(known) => known.first().cloned(),
            InputKind::Text => Some("1".to_owned()),
        };
        let other = Some("other".to_owned());
        Column::text(
            name,
            vec![
                known.or(other.clone()),
                other,
                Some(String::new()),
                Some("0.5".to_owned()),
            ],
        )
    });
    Frame::new(columns.collect()).unwrap()
}

#[test]
fn changed_json_of_xgboost() {
    fuzz(&Target {
        name: "xgboost-json",
        samples: samples("xgboost", ".json"),
        parts: json::parts,
        odd: json::odd,
    });
}

#[test]
fn changed_ubjson_of_xgboost() {
    fuzz(&Target {
        name: "xgboost-ubjson",
        samples: samples("xgboost", ".ubj"),
        parts: binary::ubjson,
        odd: binary::odd_ubjson,
    });
}

#[test]
fn changed_text_of_lightgbm() {
    fuzz(&Target {
        name: "lightgbm",
        samples: samples("lightgbm", ".txt"),
        parts: json::lines,
        odd: json::odd_word,
    });
}

#[test]
fn changed_json_of_catboost() {
    fuzz(&Target {
        name: "catboost",
        samples: samples("catboost", ".json"),
        parts: json::parts,
        odd: json::odd,
    });
}

#[test]
fn changed_onnx() {
    fuzz(&Target {
        name: "onnx",
        samples: samples("onnx", ".onnx"),
        parts: binary::protobuf,
        odd: binary::odd_field,
    });
}
