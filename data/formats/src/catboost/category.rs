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

/// Multiplier for combination hashes.
const MULTIPLIER: u64 = 0x4906_ba49_4954_cb65;

/// The largest numeric category. Above it, `f64` cannot represent every integer.
const NUMBER_MAX: f64 = 9_007_199_254_740_992.0;

/// The computed columns of a forest. They come after its inputs.
#[derive(Debug, Clone)]
pub(super) struct Categories {
    /// For each input, whether its categories are read.
    read: Vec<bool>,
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
    /// Starts with `inputs` input columns and no derived ones.
    pub(super) fn new(inputs: usize) -> Categories {
        Categories {
            read: vec![false; inputs],
            one_hot: Vec::new(),
            tables: Vec::new(),
            count: 0,
        }
    }

    /// The number of columns of the forest.
    pub(super) fn columns(&self) -> usize {
        self.read.len() + self.count
    }

    /// Whether the categories of an input are read.
    pub(super) fn reads(&self, input: usize) -> bool {
        self.read[input]
    }

    /// Adds a one-hot column for a category hash and returns its index.
    pub(super) fn add_one_hot(&mut self, input: u32, hash: u32) -> u32 {
        let column = self.count;
        self.count += 1;
        self.read[input as usize] = true;
        self.one_hot.push(OneHot { column, input, hash });
        (self.read.len() + column) as u32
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
            columns.push((self.read.len() + self.count) as u32);
            self.count += 1;
        }
        for part in self.tables.iter().flat_map(|(combination, _)| &combination.0) {
            if let Part::Category(input) | Part::Equals(input, _) = part {
                self.read[*input as usize] = true;
            }
        }
        Ok(columns)
    }

    /// The source input of each forest column; `None` if any column combines several inputs.
    pub(super) fn owners(&self) -> Option<Vec<u32>> {
        let first = self.read.len();
        let mut owners: Vec<u32> = (0..self.columns() as u32).collect();
        for value in &self.one_hot {
            owners[first + value.column] = value.input;
        }
        for (combination, table) in &self.tables {
            let mut inputs = combination.0.iter().map(Part::input);
            let input = inputs.next()?;
            if inputs.any(|other| other != input) {
                return None;
            }
            for column in table.columns() {
                owners[first + column] = input;
            }
        }
        Some(owners)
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
    fn input(&self) -> u32 {
        match *self {
            Part::Category(input) | Part::Equals(input, _) | Part::Above { input, .. } => input,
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

/// The hashes of the categories in some rows of a column.
///
/// # Errors
/// [`Error::Value`] for missing categories and non-integer numbers, which CatBoost also rejects.
pub(super) fn hashes(column: &Column, rows: Range<usize>) -> Result<Vec<u32>, Error> {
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
                let missing =
                    "CatBoost has no missing categories; pass the placeholder string used in training";
                let text = text.ok_or_else(|| invalid(row, f64::NAN, missing))?;
                Ok(city_hash(text.as_bytes()) as u32)
            };
            rows.map(|row| strings.at(row)).enumerate().map(hash).collect()
        }
        ColumnValues::Float(numbers) => {
            let hash = |(row, number): (usize, &f64)| {
                if number.fract() != 0.0 || number.abs() > NUMBER_MAX {
                    return Err(invalid(row, *number, "a category must be a string or an integer"));
                }
                Ok(city_hash((*number as i64).to_string().as_bytes()) as u32)
            };
            numbers[rows].iter().enumerate().map(hash).collect()
        }
    }
}
