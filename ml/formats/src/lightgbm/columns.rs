//! The inputs of a LightGBM model, and the categories that the Python package took from pandas.
//!
//! The package replaces pandas categories with their codes and appends the category lists to the file, in column order but
//! without naming the columns. The columns are inferred from their metadata; if that is ambiguous, the model is rejected.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::label::Labels;
use super::text::{Sections, unsupported, words};
use crate::error::Result;
use crate::model::{Input, InputKind};

/// The inputs of a model.
pub(super) struct Columns {
    /// Their names and kinds.
    pub inputs: Vec<Input>,
    /// Code mappings for numeric categories, if any.
    pub codes: Option<Codes>,
}

/// For each column with numeric categories, its `(category, code)` pairs sorted by category.
#[derive(Debug, Clone)]
pub(crate) struct Codes(Vec<(usize, Vec<(f64, f64)>)>);

impl Codes {
    /// Builds the mappings from each column's categories, given in code order. `None` if there are no columns.
    pub(crate) fn from_categories(columns: Vec<(usize, Vec<f64>)>) -> Option<Codes> {
        let columns = columns.into_iter().map(|(column, categories)| {
            let mut codes: Vec<(f64, f64)> = categories.into_iter().zip((0..).map(f64::from)).collect();
            codes.sort_by(|one, other| one.0.total_cmp(&other.0));
            (column, codes)
        });
        let codes: Vec<(usize, Vec<(f64, f64)>)> = columns.collect();
        (!codes.is_empty()).then_some(Codes(codes))
    }

    /// Replaces each category with its code, and unknown values with NaN.
    pub(crate) fn apply(&self, columns: &mut [Cow<'_, [f64]>]) {
        for (column, codes) in &self.0 {
            for value in columns[*column].to_mut() {
                // Adding 0 normalizes -0.
                let found = codes.binary_search_by(|(category, _)| category.total_cmp(&(*value + 0.0)));
                *value = found.map_or(f64::NAN, |index| codes[index].1);
            }
        }
    }
}

/// A column's `feature_infos` entry.
enum FeatureInfo {
    /// It had one value only, or was not read.
    Unused,
    /// The minimum and maximum seen in training.
    Range(f64, f64),
    /// The largest category seen in training.
    Categories(f64),
}

impl FeatureInfo {
    fn read(word: &str) -> Option<FeatureInfo> {
        if word == "none" {
            return Some(FeatureInfo::Unused);
        }
        if let Some(range) = word.strip_prefix('[') {
            let (min, max) = range.strip_suffix(']')?.split_once(':')?;
            return Some(FeatureInfo::Range(min.parse().ok()?, max.parse().ok()?));
        }
        let categories = word.split(':').map(|category| category.parse::<i32>().ok());
        let max = categories.collect::<Option<Vec<i32>>>()?.into_iter().max()?;
        Some(FeatureInfo::Categories(f64::from(max)))
    }

    /// Whether the column can hold positions in a list of that length.
    fn fits(&self, length: usize) -> bool {
        let length = length as f64;
        match *self {
            FeatureInfo::Unused => true,
            FeatureInfo::Range(min, max) => min >= 0.0 && max < length && max.fract() == 0.0,
            FeatureInfo::Categories(max) => max < length,
        }
    }
}

/// Reads the names of the columns and finds those that hold pandas categories.
pub(super) fn read(parts: &Sections<'_>, count: usize) -> Result<Columns> {
    let mut inputs: Vec<Input> = words(parts.head.text("feature_names")?)
        .map(|name| Input {
            name: Some(name.to_owned()),
            kind: InputKind::Number,
        })
        .collect();
    let lists = Labels::read(parts.tail)?;
    if lists.is_empty() {
        return Ok(Columns { inputs, codes: None });
    }
    let infos: Option<Vec<FeatureInfo>> = words(parts.head.text("feature_infos")?)
        .map(FeatureInfo::read)
        .collect();
    let infos = infos.ok_or_else(|| {
        parts
            .head
            .corrupt("feature_infos", "a column has an unrecognized format")
    })?;
    if infos.len() != count {
        return Err(parts
            .head
            .corrupt("feature_infos", format!("expected {count} entries")));
    }
    let lengths: Vec<usize> = lists.iter().map(Labels::len).collect();
    let places = assign_columns(&infos, categorical_columns(parts.tail, &infos), &lengths)
        .ok_or_else(|| unsupported("pandas categories that the file assigns to no columns"))?;
    let mut codes = Vec::new();
    for (index, list) in places.into_iter().zip(lists) {
        match list {
            Labels::Strings(strings) => inputs[index].kind = InputKind::Category(strings),
            Labels::Numbers(numbers) => codes.push((index, numbers)),
        }
    }
    let codes = Codes::from_categories(codes);
    Ok(Columns { inputs, codes })
}

/// Assigns category lists of the given lengths to columns. `None` if there is no assignment or it is ambiguous.
fn assign_columns(infos: &[FeatureInfo], declared: Vec<usize>, lengths: &[usize]) -> Option<Vec<usize>> {
    let fits = |column: usize, list: usize| infos[column].fits(lengths[list]);
    if declared.len() == lengths.len() {
        let all = declared
            .iter()
            .enumerate()
            .all(|(list, column)| fits(*column, list));
        return all.then_some(declared);
    }
    // Integer columns can be declared categorical without being pandas categories, and ordered pandas categories are numeric
    // here.
    let candidates = if declared.len() > lengths.len() {
        declared
    } else {
        (0..infos.len()).collect()
    };
    let mut first = Vec::with_capacity(lengths.len());
    for column in &candidates {
        if first.len() < lengths.len() && fits(*column, first.len()) {
            first.push(*column);
        }
    }
    let mut last = Vec::with_capacity(lengths.len());
    for column in candidates.iter().rev() {
        if last.len() < lengths.len() && fits(*column, lengths.len() - 1 - last.len()) {
            last.push(*column);
        }
    }
    last.reverse();
    // The assignment is unique only if the earliest and latest matches agree.
    (first.len() == lengths.len() && first == last).then_some(first)
}

/// The categorical columns, from the training parameters or, in old files, the feature infos.
fn categorical_columns(tail: &str, infos: &[FeatureInfo]) -> Vec<usize> {
    let line = tail
        .lines()
        .find_map(|line| line.strip_prefix("[categorical_feature: "));
    let columns = line
        .and_then(|line| line.strip_suffix(']'))
        .unwrap_or("")
        .split(',');
    let columns: Option<BTreeSet<usize>> = columns.map(|column| column.parse().ok()).collect();
    match columns {
        Some(columns) if columns.iter().all(|column| *column < infos.len()) => columns.into_iter().collect(),
        _ => {
            let infos = infos.iter().enumerate();
            let known = infos.filter(|(_, info)| matches!(info, FeatureInfo::Categories(_)));
            known.map(|(column, _)| column).collect()
        }
    }
}
