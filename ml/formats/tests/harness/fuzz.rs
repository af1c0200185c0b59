//! Fuzzes the importers with mutated models.
//!
//! A mutant with a new kind of outcome (a new error message or model shape) joins the corpus, so that fuzzing gets past the first
//! checks. Failures are written to the target directory, with their reason.

use std::collections::{BTreeMap, HashSet};
use std::env;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use covey_formats::{Format, ImportedModel, InputKind};
use covey_ml::{Column, Frame};

use crate::harness::budget;
use crate::harness::document::{Mutator, Part};
use crate::harness::random::Random;

/// Seconds to fuzz each format; defaults to 1.
const SECONDS: &str = "COVEY_FUZZ_SECONDS";
/// The random seed; defaults to 1.
const SEED: &str = "COVEY_FUZZ_SEED";
/// The fuzzer must get past the first checks within this many files, however long they take.
const FILES_MAX: u64 = 20_000;
/// Maximum corpus entries of each kind.
const CORPUS_MAX: usize = 200;
/// Maximum size of a corpus entry.
const ENTRY_BYTES_MAX: usize = 1 << 15;
/// Number of letters that distinguish kinds of outcome.
const KIND_MAX: usize = 60;
/// Models with more columns are not scored.
const COLUMNS_MAX: usize = 1 << 12;
/// Input values.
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

/// A fuzz target.
pub(crate) struct Target {
    pub(crate) name: &'static str,
    pub(crate) samples: Vec<PathBuf>,
    pub(crate) parts: fn(&[u8]) -> Part,
    pub(crate) mutator: Mutator,
}

fn setting(name: &str) -> u64 {
    env::var(name).map_or(1, |value| value.parse().expect("an integer"))
}

/// Classifies an outcome by its first letters, up to any quoted file content.
fn kind(text: &str) -> String {
    let prefix = text.split(['"', '`']).next().unwrap_or_default();
    prefix
        .chars()
        .filter(|letter| letter.is_alphabetic())
        .take(KIND_MAX)
        .collect()
}

/// The documents to mutate.
struct Corpus {
    /// Samples from the repository, smallest first.
    samples: Vec<Part>,
    /// Mutants that were accepted.
    models: Vec<Part>,
    /// Mutants that were rejected with a new message.
    rejected: Vec<Part>,
}

impl Corpus {
    fn new(target: &Target) -> Corpus {
        let read = |path: &PathBuf| fs::read(path).unwrap();
        let mut files: Vec<Vec<u8>> = target.samples.iter().map(read).collect();
        files.sort_by_key(Vec::len);
        Corpus {
            samples: files.iter().map(|file| (target.parts)(file)).collect(),
            models: Vec::new(),
            rejected: Vec::new(),
        }
    }

    /// Picks a document, favoring small samples and rarely choosing a rejected mutant.
    fn pick(&self, random: &mut Random) -> &Part {
        match random.below(8) {
            0 if !self.rejected.is_empty() => random.choose(&self.rejected),
            1..4 if !self.models.is_empty() => random.choose(&self.models),
            _ => {
                let end = 1 + random.below(self.samples.len());
                random.choose(&self.samples[..end])
            }
        }
    }

    fn insert(&mut self, document: Part, scored: bool, random: &mut Random) {
        let list = if scored { &mut self.models } else { &mut self.rejected };
        if list.len() < CORPUS_MAX {
            list.push(document);
        } else {
            list[random.below(CORPUS_MAX)] = document;
        }
    }
}

/// Fuzzes until the time is up or, on a slow machine, until it gets past the first checks.
pub(crate) fn fuzz(target: &Target) {
    let seed = setting(SEED);
    let time = Duration::from_secs(setting(SECONDS));
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let last = directory.join(format!("fuzz-{}-last", target.name));
    let mut random = Random(seed);
    let mut corpus = Corpus::new(target);
    let mut kinds = HashSet::new();
    let mut failures = BTreeMap::new();
    let start = Instant::now();
    let mut files = 0;
    let mut scored = 0;
    let is_deep = |scored: u64, kinds: usize| scored > 0 && kinds > 10;
    while start.elapsed() < time || (files < FILES_MAX && !is_deep(scored, kinds.len())) {
        let (document, file) = mutate(&corpus, target.mutator, &mut random);
        // Save the input in case the process crashes.
        fs::write(&last, &file).unwrap();
        files += 1;
        let answer = catch_unwind(AssertUnwindSafe(|| run_case(&file, &mut random.clone())));
        match answer.unwrap_or_else(|panic| Err(format!("it panics: {}", panic_message(&*panic)))) {
            Ok(outcome) => {
                let is_model = outcome.starts_with("scored");
                scored += u64::from(is_model);
                let new = kinds.insert(kind(&outcome)) || is_model && random.below(8) == 0;
                if let Some(document) = document
                    && new
                    && file.len() < ENTRY_BYTES_MAX
                {
                    corpus.insert(document, is_model, &mut random);
                }
            }
            Err(reason) => {
                let path = directory.join(format!("fuzz-{}-{}", target.name, failures.len()));
                failures.entry(kind(&reason)).or_insert_with(|| {
                    fs::write(&path, &file).unwrap();
                    println!("{}: {reason}", path.display());
                    reason
                });
            }
        }
    }
    let name = target.name;
    let kinds = kinds.len();
    println!("{name}: seed {seed}, {files} files, {scored} of them scored rows, {kinds} kinds of outcome");
    assert!(failures.is_empty(), "{failures:#?}");
    assert!(is_deep(scored, kinds), "the fuzzer gets past the first checks");
}

/// Returns a mutated document and its bytes; no document if the bytes were also scrambled.
fn mutate(corpus: &Corpus, mutator: Mutator, random: &mut Random) -> (Option<Part>, Vec<u8>) {
    let mut document = corpus.pick(random).clone();
    for _ in 0..=random.below(4) / 2 {
        let other = corpus.pick(random);
        document.mutate(random, other, mutator);
    }
    let mut file = document.to_bytes();
    if random.below(8) > 0 {
        return (Some(document), file);
    }
    scramble(random, &mut file);
    (None, file)
}

fn panic_message(panic: &(dyn std::any::Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no message")
}

/// Mutates bytes without regard to structure.
fn scramble(random: &mut Random, file: &mut Vec<u8>) {
    for _ in 0..=random.below(4) {
        if file.is_empty() {
            return;
        }
        let index = random.below(file.len());
        let byte = random.next() as u8;
        let end = file.len().min(index + random.below(9));
        match random.below(5) {
            0 | 1 => file[index] = byte,
            2 => drop(file.drain(index..end)),
            3 => file.insert(index, byte),
            _ => file.truncate(index),
        }
    }
}

/// Imports and scores a file, and describes the outcome.
///
/// # Errors
/// If it exceeds the budget, or is accepted but cannot score rows.
fn run_case(file: &[u8], random: &mut Random) -> Result<String, String> {
    let model = match budget::read(file)? {
        Ok(model) => model,
        Err(rejection) => return Ok(rejection.to_string()),
    };
    let inputs = model.inputs.len();
    let outputs = model.outputs.len();
    if inputs > COLUMNS_MAX {
        return Ok("read with very many columns".to_owned());
    }
    let frame = frame(&model, random);
    let predictions =
        budget::within(|| model.predict(&frame)).map_err(|reason| format!("scoring: {reason}"))?;
    match predictions {
        Ok(predictions)
            if predictions.width == outputs && predictions.values.len() == outputs * frame.rows() => {}
        Ok(predictions) => {
            return Err(format!(
                "{} values for {outputs} outputs",
                predictions.values.len()
            ));
        }
        // An operator can reject a value that no other row had.
        Err(_) if model.format == Format::Onnx => {}
        Err(error) => return Err(format!("it is accepted but rejects rows: {error}")),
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
    let columns = model.inputs.iter().enumerate().map(|(index, input)| {
        let name = index.to_string();
        let known = match &input.kind {
            InputKind::Number => {
                return Column::float(name, (0..4).map(|_| *random.choose(&NUMBERS)).collect());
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
