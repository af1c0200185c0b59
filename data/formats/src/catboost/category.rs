//! The columns that are computed from categories and stand in front of the forest.
//!
//! CatBoost knows a category by the hash of its text, and so do these columns: a text that training never saw has a hash, too.

use std::collections::BTreeMap;
use std::ops::Range;

use covey_ml::{Column, ColumnValues, Error};

use super::city::city_hash;
use super::file::{Ctr, Element, ElementKind, Table as TableFile};
use super::input::Inputs;
use super::statistic::Table;

/// What the hash of a combination is multiplied by.
const MULTIPLIER: u64 = 0x4906_ba49_4954_cb65;

/// The largest number that is a category; above it, `f64` has not every whole number.
const NUMBER_MAX: f64 = 9_007_199_254_740_992.0;

/// The computed columns of a forest. They come after its inputs.
#[derive(Debug, Clone)]
pub(super) struct Categories {
    /// For each input, whether its categories are read.
    read: Vec<bool>,
    values: Vec<Value>,
    tables: Vec<(Combination, Table)>,
    /// How many columns are computed.
    count: usize,
}

/// What an input holds.
#[derive(Debug)]
pub(super) enum Cells<'frame> {
    Numbers(&'frame [f64]),
    /// The hashes of categories; none if nobody reads them.
    Categories(Vec<u32>),
}

/// A column that is 1 where an input has a certain category, else 0.
#[derive(Debug, Clone)]
struct Value {
    column: usize,
    input: u32,
    hash: u32,
}

/// What is counted together.
#[derive(Debug, Clone, PartialEq)]
struct Combination(Vec<Part>);

#[derive(Debug, Clone, PartialEq)]
enum Part {
    /// The category of an input.
    Category(u32),
    /// Whether an input has a certain category.
    Is(u32, u32),
    /// Whether an input is above a border.
    Above {
        input: u32,
        border: f32,
        missing_above: bool,
    },
}

impl Categories {
    /// No computed columns after so many inputs.
    pub(super) fn after(inputs: usize) -> Categories {
        Categories {
            read: vec![false; inputs],
            values: Vec::new(),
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

    /// The column that is 1 where the input has the category with this hash.
    pub(super) fn add_value(&mut self, input: u32, hash: u32) -> u32 {
        let column = self.count;
        self.count += 1;
        self.read[input as usize] = true;
        self.values.push(Value { column, input, hash });
        (self.read.len() + column) as u32
    }

    /// The columns of the statistics, in their order.
    ///
    /// # Errors
    /// The statistic and the reason, if it does not fit its table or has none.
    pub(super) fn add_statistics(
        &mut self,
        ctrs: &[Ctr],
        mut files: BTreeMap<String, TableFile>,
        inputs: &Inputs,
    ) -> Result<Vec<u32>, (usize, String)> {
        let mut places: BTreeMap<&str, usize> = BTreeMap::new();
        let mut columns = Vec::with_capacity(ctrs.len());
        for (number, ctr) in ctrs.iter().enumerate() {
            let refused = |reason: String| (number, reason);
            let combination = Combination::of(&ctr.elements, inputs).map_err(refused)?;
            let place = match places.get(ctr.identifier.as_str()) {
                Some(place) => *place,
                None => {
                    let file = files.remove(&ctr.identifier);
                    let file = file.ok_or_else(|| refused("ctr_data has no table for it".to_owned()))?;
                    let counts = file.hash_map.unwrap_or_default();
                    let table = Table::new(counts, file.counter_denominator);
                    self.tables.push((combination.clone(), table));
                    places.insert(&ctr.identifier, self.tables.len() - 1);
                    self.tables.len() - 1
                }
            };
            let (counted, table) = &mut self.tables[place];
            if *counted != combination {
                return Err(refused("its table counts another combination".to_owned()));
            }
            table.add(ctr, self.count).map_err(refused)?;
            columns.push((self.read.len() + self.count) as u32);
            self.count += 1;
        }
        for part in self.tables.iter().flat_map(|(combination, _)| &combination.0) {
            if let Part::Category(input) | Part::Is(input, _) = part {
                self.read[*input as usize] = true;
            }
        }
        Ok(columns)
    }

    /// For each column of the forest the input that it is made of; `None` if one is made of several.
    pub(super) fn owners(&self) -> Option<Vec<u32>> {
        let first = self.read.len();
        let mut owners: Vec<u32> = (0..self.columns() as u32).collect();
        for value in &self.values {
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

    /// Computes the columns that come after the inputs, for so many rows.
    pub(super) fn compute(&self, inputs: &[Cells<'_>], rows: usize) -> Vec<Vec<f64>> {
        let mut computed = vec![vec![0.0; rows]; self.count];
        for value in &self.values {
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
            Part::Category(input) | Part::Is(input, _) | Part::Above { input, .. } => input,
        }
    }
}

impl Combination {
    fn of(elements: &[Element], inputs: &Inputs) -> Result<Combination, String> {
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
                Ok(Part::Is(category(element)?, value as u32))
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
                        // The library extends the sign of the 32 bits.
                        add(row, i64::from(*hash as i32) as u64);
                    }
                }
                Part::Is(input, category) => {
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
/// [`Error::Value`] for what the library refuses as well: missing categories and numbers that are not whole.
pub(super) fn hashes(column: &Column, rows: Range<usize>) -> Result<Vec<u32>, Error> {
    let first = rows.start;
    let refused = |row, value, expected| Error::Value {
        name: column.name.clone(),
        row: first + row,
        value,
        expected,
    };
    match &column.values {
        ColumnValues::Text(texts) => {
            let hash = |(row, text): (usize, Option<&str>)| {
                let missing =
                    "CatBoost has no missing categories; give the text that stood for them in training";
                let text = text.ok_or_else(|| refused(row, f64::NAN, missing))?;
                Ok(city_hash(text.as_bytes()) as u32)
            };
            rows.map(|row| texts.at(row)).enumerate().map(hash).collect()
        }
        ColumnValues::Float(numbers) => {
            let hash = |(row, number): (usize, &f64)| {
                if number.fract() != 0.0 || number.abs() > NUMBER_MAX {
                    return Err(refused(row, *number, "a category is a text or a whole number"));
                }
                Ok(city_hash((*number as i64).to_string().as_bytes()) as u32)
            };
            numbers[rows].iter().enumerate().map(hash).collect()
        }
    }
}
