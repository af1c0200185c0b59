//! The inputs of a LightGBM model, and the categories that the Python package took from pandas.
//!
//! The package replaces the values of a pandas category by their positions, and writes the lists of values at the end of the file,
//! in the order of their columns but without saying which these are. They are found by what the file tells of each column; where
//! more than one reading is possible, the model is refused.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::label::Labels;
use super::text::{Parts, unsupported, words};
use crate::error::Result;
use crate::model::{Input, InputKind};

/// The inputs of a model.
pub(super) struct Columns {
    /// Their names and kinds.
    pub inputs: Vec<Input>,
    /// What replaces numbers, if some of them are categories.
    pub codes: Option<Codes>,
}

/// For each column whose categories are numbers, the numbers with their positions in the file, ascending.
#[derive(Debug, Clone)]
pub(crate) struct Codes(Vec<(usize, Vec<(f64, f64)>)>);

impl Codes {
    /// The codes of columns with their categories, which are in the order of their positions. `None` if there are no columns.
    pub(crate) fn of(columns: Vec<(usize, Vec<f64>)>) -> Option<Codes> {
        let columns = columns.into_iter().map(|(column, categories)| {
            let mut codes: Vec<(f64, f64)> = categories.into_iter().zip((0..).map(f64::from)).collect();
            codes.sort_by(|one, other| one.0.total_cmp(&other.0));
            (column, codes)
        });
        let codes: Vec<(usize, Vec<(f64, f64)>)> = columns.collect();
        (!codes.is_empty()).then_some(Codes(codes))
    }

    /// Puts the position of each category in the place of its number, and NaN in that of a number that is no category.
    pub(crate) fn apply(&self, columns: &mut [Cow<'_, [f64]>]) {
        for (column, codes) in &self.0 {
            for value in columns[*column].to_mut() {
                // The sum makes -0 the same as 0.
                let found = codes.binary_search_by(|(category, _)| category.total_cmp(&(*value + 0.0)));
                *value = found.map_or(f64::NAN, |place| codes[place].1);
            }
        }
    }
}

/// What the file tells of a column.
enum Info {
    /// It had one value only, or was not read.
    Unused,
    /// The least and the greatest number that training saw.
    Range(f64, f64),
    /// The greatest category that training saw.
    Categories(f64),
}

impl Info {
    fn read(word: &str) -> Option<Info> {
        if word == "none" {
            return Some(Info::Unused);
        }
        if let Some(range) = word.strip_prefix('[') {
            let (least, greatest) = range.strip_suffix(']')?.split_once(':')?;
            return Some(Info::Range(least.parse().ok()?, greatest.parse().ok()?));
        }
        let categories = word.split(':').map(|category| category.parse::<i32>().ok());
        let greatest = categories.collect::<Option<Vec<i32>>>()?.into_iter().max()?;
        Some(Info::Categories(f64::from(greatest)))
    }

    /// Whether the column can hold positions in a list of that length.
    fn fits(&self, length: usize) -> bool {
        let length = length as f64;
        match *self {
            Info::Unused => true,
            Info::Range(least, greatest) => least >= 0.0 && greatest < length && greatest.fract() == 0.0,
            Info::Categories(greatest) => greatest < length,
        }
    }
}

/// Reads the names of the columns and finds those that hold pandas categories.
pub(super) fn read(parts: &Parts<'_>, count: usize) -> Result<Columns> {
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
    let infos: Option<Vec<Info>> = words(parts.head.text("feature_infos")?).map(Info::read).collect();
    let infos = infos.ok_or_else(|| {
        parts
            .head
            .broken("feature_infos", "a column is told in no known way")
    })?;
    if infos.len() != count {
        return Err(parts
            .head
            .broken("feature_infos", format!("they are not {count}")));
    }
    let lengths: Vec<usize> = lists.iter().map(Labels::len).collect();
    let places = places(&infos, declared(parts.tail, &infos), &lengths)
        .ok_or_else(|| unsupported("pandas categories that the file assigns to no columns"))?;
    let mut codes = Vec::new();
    for (place, list) in places.into_iter().zip(lists) {
        match list {
            Labels::Texts(texts) => inputs[place].kind = InputKind::Category(texts),
            Labels::Numbers(numbers) => codes.push((place, numbers)),
        }
    }
    let codes = Codes::of(codes);
    Ok(Columns { inputs, codes })
}

/// The columns that hold the lists of categories, whose lengths are given. `None` if none do, or if it cannot be told which.
fn places(infos: &[Info], declared: Vec<usize>, lengths: &[usize]) -> Option<Vec<usize>> {
    let fits = |column: usize, list: usize| infos[column].fits(lengths[list]);
    if declared.len() == lengths.len() {
        let all = declared
            .iter()
            .enumerate()
            .all(|(list, column)| fits(*column, list));
        return all.then_some(declared);
    }
    // Whole numbers can be declared as categories without being one of pandas, and ordered categories of pandas are numbers here.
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
    // The earliest and the latest columns that fit are the same only if no others do.
    (first.len() == lengths.len() && first == last).then_some(first)
}

/// The columns with categories, as the parameters of the training name them or, in old files, as the columns show.
fn declared(tail: &str, infos: &[Info]) -> Vec<usize> {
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
            let known = infos.filter(|(_, info)| matches!(info, Info::Categories(_)));
            known.map(|(column, _)| column).collect()
        }
    }
}
