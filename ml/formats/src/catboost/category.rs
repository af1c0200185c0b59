//! Derived columns that are computed from categorical inputs and feed the forest.
//!
//! Like CatBoost, they identify a category by its string hash, so unseen categories also have a value.

use std::collections::BTreeMap;
use std::ops::Range;

use covey_ml::{Column, ColumnValues, Error};

use super::city::city_hash;
use super::file::{Ctr, Element, ElementKind, Table as TableFile};
use super::input::Inputs;
use super::statistic::Table;
use crate::model::InputKind;

/// Multiplier for combination hashes.
const MULTIPLIER: u64 = 0x4906_ba49_4954_cb65;

/// The largest numeric category. Above it, several integers round to the same `f64`.
const NUMBER_MAX: f64 = 9_007_199_254_740_991.0;

/// The computed columns of a forest. They come after its inputs.
#[derive(Debug, Clone)]
pub(super) struct Categories {
    inputs: Vec<Usage>,
    /// The hash of the category that replaces a missing one.
    missing: Option<u32>,
    one_hot: Vec<OneHot>,
    tables: Vec<(Combination, Table)>,
    /// How many columns are computed.
    count: usize,
}

/// The values of one input.
#[derive(Debug)]
pub(super) enum Cells<'frame> {
    Numbers(&'frame [f64]),
    /// Category hashes; empty if the model does not use the input.
    Categories(Vec<u32>),
}

/// How the model uses an input.
#[derive(Debug, Clone, Copy)]
enum Usage {
    Number,
    Category,
    UnusedCategory,
}

/// A one-hot column: 1 where an input has a given category, else 0.
#[derive(Debug, Clone)]
struct OneHot {
    column: usize,
    input: u32,
    hash: u32,
}

/// A feature combination whose occurrences are counted.
#[derive(Debug, Clone, PartialEq)]
struct Combination(Vec<Part>);

#[derive(Debug, Clone, PartialEq)]
enum Part {
    /// The category of an input.
    Category(u32),
    /// Whether an input has a certain category.
    Equals(u32, u32),
    /// Whether an input is above a border.
    Above {
        input: u32,
        border: f32,
        missing_above: bool,
    },
}

impl Categories {
    /// Starts with the input columns and no derived ones.
    pub(super) fn new(inputs: &Inputs) -> Categories {
        let usages = inputs.all.iter().map(|input| match input.kind {
            InputKind::Number => Usage::Number,
            InputKind::Category(_) | InputKind::Text => Usage::UnusedCategory,
        });
        let mut usages: Vec<Usage> = usages.collect();
        // Integer categories are numeric inputs.
        for input in inputs.categories.values() {
            usages[*input as usize] = Usage::UnusedCategory;
        }
        Categories {
            inputs: usages,
            missing: inputs.missing_category.as_deref().map(category_hash),
            one_hot: Vec::new(),
            tables: Vec::new(),
            count: 0,
        }
    }

    /// The number of columns of the forest.
    pub(super) fn columns(&self) -> usize {
        self.inputs.len() + self.count
    }

    /// Reads some rows of an input.
    ///
    /// # Errors
    /// If a numeric input has strings, or a category is invalid.
    pub(super) fn cells<'frame>(
        &self,
        input: usize,
        column: &'frame Column,
        rows: Range<usize>,
    ) -> Result<Cells<'frame>, Error> {
        Ok(match self.inputs[input] {
            Usage::Number => Cells::Numbers(&column.floats()?[rows]),
            Usage::Category => Cells::Categories(hashes(column, rows, self.missing)?),
            Usage::UnusedCategory => Cells::Categories(Vec::new()),
        })
    }

    /// Adds a one-hot column for a category hash and returns its index.
    pub(super) fn add_one_hot(&mut self, input: u32, hash: u32) -> u32 {
        let column = self.count;
        self.count += 1;
        self.inputs[input as usize] = Usage::Category;
        self.one_hot.push(OneHot { column, input, hash });
        (self.inputs.len() + column) as u32
    }

    /// Adds a column per CTR and returns their indices in order.
    ///
    /// # Errors
    /// The CTR's index and a reason, if its table is missing or does not match.
    pub(super) fn add_statistics(
        &mut self,
        ctrs: &[Ctr],
        mut files: BTreeMap<String, TableFile>,
        inputs: &Inputs,
    ) -> Result<Vec<u32>, (usize, String)> {
        let mut indices: BTreeMap<&str, usize> = BTreeMap::new();
        let mut columns = Vec::with_capacity(ctrs.len());
        for (number, ctr) in ctrs.iter().enumerate() {
            let invalid = |reason: String| (number, reason);
            let combination = Combination::from_elements(&ctr.elements, inputs).map_err(invalid)?;
            let index = match indices.get(ctr.identifier.as_str()) {
                Some(index) => *index,
                None => {
                    let file = files.remove(&ctr.identifier);
                    let file = file.ok_or_else(|| invalid("ctr_data has no table for it".to_owned()))?;
                    let counts = file.hash_map.unwrap_or_default();
                    let table = Table::new(counts, file.counter_denominator);
                    self.tables.push((combination.clone(), table));
                    indices.insert(&ctr.identifier, self.tables.len() - 1);
                    self.tables.len() - 1
                }
            };
            let (existing, table) = &mut self.tables[index];
            if *existing != combination {
                return Err(invalid("its table counts another combination".to_owned()));
            }
            table.add(ctr, self.count).map_err(invalid)?;
            columns.push((self.inputs.len() + self.count) as u32);
            self.count += 1;
        }
        for part in self.tables.iter().flat_map(|(combination, _)| &combination.0) {
            if let Part::Category(input) | Part::Equals(input, _) = part {
                self.inputs[*input as usize] = Usage::Category;
            }
        }
        Ok(columns)
    }

    /// For each derived column, the inputs whose categories it encodes, in ascending order.
    pub(super) fn sources(&self) -> Vec<Vec<u32>> {
        let mut sources = vec![Vec::new(); self.count];
        for value in &self.one_hot {
            sources[value.column].push(value.input);
        }
        for (combination, table) in &self.tables {
            let mut inputs: Vec<u32> = combination.0.iter().filter_map(Part::category).collect();
            inputs.sort_unstable();
            for column in table.columns() {
                sources[column].clone_from(&inputs);
            }
        }
        sources
    }

    /// Computes the derived columns for `rows` rows.
    pub(super) fn compute(&self, inputs: &[Cells<'_>], rows: usize) -> Vec<Vec<f64>> {
        let mut computed = vec![vec![0.0; rows]; self.count];
        for value in &self.one_hot {
            let cells = computed[value.column].iter_mut();
            for (cell, hash) in cells.zip(inputs[value.input as usize].hashes()) {
                *cell = f64::from(u8::from(*hash == value.hash));
            }
        }
        for (combination, table) in &self.tables {
            table.fill(&combination.hashes(inputs, rows), &mut computed);
        }
        computed
    }
}

impl Cells<'_> {
    fn hashes(&self) -> &[u32] {
        match self {
            Cells::Categories(hashes) => hashes,
            Cells::Numbers(_) => &[],
        }
    }

    fn numbers(&self) -> &[f64] {
        match self {
            Cells::Numbers(numbers) => numbers,
            Cells::Categories(_) => &[],
        }
    }
}

impl Part {
    /// The input, unless the part is only a condition on it.
    fn category(&self) -> Option<u32> {
        match *self {
            Part::Category(input) => Some(input),
            Part::Equals(..) | Part::Above { .. } => None,
        }
    }
}

impl Combination {
    fn from_elements(elements: &[Element], inputs: &Inputs) -> Result<Combination, String> {
        let category = |element: &Element| {
            let number = element.cat_feature_index;
            let input = number.and_then(|number| inputs.categories.get(&number));
            input.copied().ok_or("one of its categorical features is missing")
        };
        let part = |element: &&Element| match element.combination_element {
            ElementKind::CatFeatureValue => Ok(Part::Category(category(element)?)),
            ElementKind::FloatFeature => {
                let number = element.float_feature_index;
                let input = number.and_then(|number| inputs.floats.get(&number));
                let (input, missing_above) = input.ok_or("one of its float features is missing")?;
                let border = element.border.ok_or("one of its borders is missing")?;
                Ok(Part::Above {
                    input: *input,
                    border,
                    missing_above: *missing_above,
                })
            }
            ElementKind::CatFeatureExactValue => {
                let value = element.value.ok_or("one of its categories is missing")?;
                Ok(Part::Equals(category(element)?, value as u32))
            }
        };
        let mut ordered: Vec<&Element> = elements.iter().collect();
        ordered.sort_by_key(|element| element.combination_element);
        let parts: Result<Vec<Part>, &str> = ordered.iter().map(part).collect();
        Ok(Combination(parts?))
    }

    /// The hash of every row.
    fn hashes(&self, inputs: &[Cells<'_>], rows: usize) -> Vec<u64> {
        let mut hashes = vec![0; rows];
        let mut add = |row: usize, part: u64| {
            let hash: &mut u64 = &mut hashes[row];
            *hash = hash
                .wrapping_add(part.wrapping_mul(MULTIPLIER))
                .wrapping_mul(MULTIPLIER);
        };
        for part in &self.0 {
            match *part {
                Part::Category(input) => {
                    for (row, hash) in inputs[input as usize].hashes().iter().enumerate() {
                        // CatBoost sign-extends the 32-bit hash.
                        add(row, i64::from(*hash as i32) as u64);
                    }
                }
                Part::Equals(input, category) => {
                    for (row, hash) in inputs[input as usize].hashes().iter().enumerate() {
                        add(row, u64::from(*hash == category));
                    }
                }
                Part::Above {
                    input,
                    border,
                    missing_above,
                } => {
                    for (row, value) in inputs[input as usize].numbers().iter().enumerate() {
                        let above = *value as f32 > border || (missing_above && value.is_nan());
                        add(row, u64::from(above));
                    }
                }
            }
        }
        hashes
    }
}

fn category_hash(category: &str) -> u32 {
    city_hash(category.as_bytes()) as u32
}

/// The hashes of the categories in some rows of a column. An integer is the same category as its decimal string.
///
/// # Errors
/// [`Error::Value`] for non-integer numbers, and for missing categories unless `missing` is set. CatBoost rejects both.
fn hashes(column: &Column, rows: Range<usize>, missing: Option<u32>) -> Result<Vec<u32>, Error> {
    let first = rows.start;
    let invalid = |row, value, expected| Error::Value {
        name: column.name.clone(),
        row: first + row,
        value,
        expected,
    };
    match &column.values {
        ColumnValues::Text(strings) => {
            let hash = |(row, text): (usize, Option<&str>)| {
                let expected =
                    "CatBoost has no missing categories; pass the placeholder string used in training";
                let hash = text.map(category_hash).or(missing);
                hash.ok_or_else(|| invalid(row, f64::NAN, expected))
            };
            rows.map(|row| strings.at(row)).enumerate().map(hash).collect()
        }
        ColumnValues::Float(numbers) => {
            let hash = |(row, number): (usize, &f64)| {
                if let Some(hash) = missing
                    && number.is_nan()
                {
                    return Ok(hash);
                }
                if number.fract() != 0.0 || number.abs() > NUMBER_MAX {
                    let expected = "a category must be a string or an integer of magnitude below 2^53";
                    return Err(invalid(row, *number, expected));
                }
                Ok(category_hash(&(*number as i64).to_string()))
            };
            numbers[rows].iter().enumerate().map(hash).collect()
        }
    }
}
