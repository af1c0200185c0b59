//! Encodes features as sparse design rows: a dense slice of standardised values, and the indices of the 0/1 columns that are set.
//!
//! Sums over rows are then quadratic in the number of set columns, not in the total.
//!
//! Invariants: a row's set columns are ascending and follow the numeric ones. Each row is encoded independently.

mod means;

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::frame::Frame;
use crate::frame::strings::StringValues;

use super::{FittedFeature, Preprocessor};

pub use means::ColumnMean;

/// One row of a design matrix, without the intercept.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct DesignRow<'a> {
    /// The standardised numbers: columns 0, 1, 2, ….
    pub numeric: &'a [f64],
    /// The 0/1 columns that are 1, ascending, counted from the first column of the design.
    pub set: &'a [u32],
}

impl DesignRow<'_> {
    /// The inner product with one weight per column.
    pub fn dot(&self, weights: &[f64]) -> f64 {
        let mut sum = 0.0;
        for (value, weight) in self.numeric.iter().zip(weights) {
            sum += value * weight;
        }
        for column in self.set {
            sum += weights[*column as usize];
        }
        sum
    }

    /// Writes the row into a dense slice that holds one value per column.
    pub fn write_dense(&self, dense: &mut [f64]) {
        dense.fill(0.0);
        dense[..self.numeric.len()].copy_from_slice(self.numeric);
        for column in self.set {
            dense[*column as usize] = 1.0;
        }
    }
}

/// An encoded batch.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Design {
    columns: usize,
    numeric_columns: usize,
    numeric: Vec<f64>,
    starts: Vec<usize>,
    set: Vec<u32>,
}

impl Design {
    /// Builds a design matrix from rows.
    #[cfg(test)]
    pub(crate) fn from_rows(columns: usize, rows: &[DesignRow<'_>]) -> Design {
        let mut design = Design {
            columns,
            numeric_columns: rows.first().map_or(0, |row| row.numeric.len()),
            numeric: Vec::new(),
            starts: vec![0],
            set: Vec::new(),
        };
        for row in rows {
            design.numeric.extend(row.numeric);
            design.set.extend(row.set);
            design.starts.push(design.set.len());
        }
        design
    }

    /// Adds the rows of another batch with the same columns.
    pub(crate) fn append(&mut self, next: &Design) -> Result<()> {
        if next.columns != self.columns || next.numeric_columns != self.numeric_columns {
            return Err(Error::Shape {
                what: "design row",
                expected: self.columns,
                actual: next.columns,
            });
        }
        let offset = self.set.len();
        self.starts
            .extend(next.starts.iter().skip(1).map(|start| start + offset));
        self.numeric.extend_from_slice(&next.numeric);
        self.set.extend_from_slice(&next.set);
        Ok(())
    }

    pub fn rows(&self) -> usize {
        self.starts.len() - 1
    }

    /// Number of columns, without the intercept.
    pub fn columns(&self) -> usize {
        self.columns
    }

    /// The row at a position below `rows()`.
    pub fn row(&self, position: usize) -> DesignRow<'_> {
        let start = position * self.numeric_columns;
        DesignRow {
            numeric: &self.numeric[start..start + self.numeric_columns],
            set: &self.set[self.starts[position]..self.starts[position + 1]],
        }
    }
}

/// The encoding of a numeric feature.
#[derive(Debug, Clone)]
struct NumericSlot {
    mean: f64,
    scale: f64,
    missing: Option<u32>,
}

/// The encoding of a categorical feature.
#[derive(Debug, Clone)]
struct CategoricalSlot {
    categories: Vec<String>,
    first: u32,
    other: Option<u32>,
    missing: Option<u32>,
}

#[derive(Debug, Clone)]
enum Slot {
    Numeric(NumericSlot),
    Categorical(CategoricalSlot),
}

/// The 0/1 columns of one feature.
#[derive(Debug, Clone)]
pub(crate) enum Indicators {
    /// Set if a number is missing.
    Missing(usize),
    /// One column per category, including "other" and "missing".
    OneHot(Range<usize>),
}

/// A preprocessor with its column layout resolved.
#[derive(Debug, Clone)]
pub struct Encoder {
    names: Vec<String>,
    slots: Vec<Slot>,
    columns: usize,
    numeric_columns: usize,
}

/// The column a feature is read from, resolved once per frame.
enum Source<'a> {
    Numeric(&'a NumericSlot, &'a [f64]),
    Categorical(&'a CategoricalSlot, &'a StringValues),
}

impl Encoder {
    /// Lays out the columns of a preprocessor.
    pub fn new(preprocessor: &Preprocessor) -> Encoder {
        let numeric_columns = preprocessor.numeric_columns();
        let mut next =
            u32::try_from(numeric_columns).expect("a design has at most DESIGN_COLUMNS_MAX columns");
        let mut allocate = |needed: bool| {
            needed.then(|| {
                next += 1;
                next - 1
            })
        };
        let mut slots = Vec::with_capacity(preprocessor.features.len());
        for feature in &preprocessor.features {
            slots.push(match feature {
                FittedFeature::Numeric {
                    mean, scale, missing, ..
                } => Slot::Numeric(NumericSlot {
                    mean: *mean,
                    scale: *scale,
                    missing: allocate(*missing),
                }),
                FittedFeature::Categorical {
                    categories,
                    other,
                    missing,
                    ..
                } => {
                    let columns: Vec<u32> = categories.iter().filter_map(|_| allocate(true)).collect();
                    Slot::Categorical(CategoricalSlot {
                        categories: categories.clone(),
                        first: columns.first().copied().unwrap_or(0),
                        other: allocate(*other),
                        missing: allocate(*missing),
                    })
                }
            });
        }
        Encoder {
            names: preprocessor
                .features
                .iter()
                .map(|feature| feature.name().to_owned())
                .collect(),
            slots,
            columns: preprocessor.columns(),
            numeric_columns,
        }
    }

    /// Number of design columns, without the intercept.
    pub fn columns(&self) -> usize {
        self.columns
    }

    /// The columns that follow the numeric ones, grouped by feature.
    pub(crate) fn indicators(&self) -> Vec<Indicators> {
        let mut next = self.numeric_columns;
        let mut allocate = |count: usize| {
            next += count;
            next - count..next
        };
        let groups = self.slots.iter().filter_map(|slot| match slot {
            Slot::Numeric(slot) => slot.missing.map(|_| Indicators::Missing(allocate(1).start)),
            Slot::Categorical(slot) => {
                let special = slot.other.iter().chain(&slot.missing).count();
                Some(Indicators::OneHot(allocate(slot.categories.len() + special)))
            }
        });
        groups.collect()
    }

    /// Encodes every row of a frame; columns are found by name and checked for their kind.
    pub fn encode(&self, frame: &Frame) -> Result<Design> {
        let sources = self.sources(frame)?;
        let rows = frame.rows();
        let mut design = Design {
            columns: self.columns,
            numeric_columns: self.numeric_columns,
            numeric: Vec::with_capacity(rows * self.numeric_columns),
            starts: Vec::with_capacity(rows + 1),
            set: Vec::with_capacity(rows * (sources.len() - self.numeric_columns)),
        };
        design.starts.push(0);
        for row in 0..rows {
            for source in &sources {
                match source {
                    Source::Numeric(slot, values) => {
                        let value = values[row];
                        let missing = !value.is_finite();
                        design
                            .numeric
                            .push(if missing { 0.0 } else { (value - slot.mean) / slot.scale });
                        if missing {
                            design.set.extend(slot.missing);
                        }
                    }
                    Source::Categorical(slot, values) => design.set.extend(slot.column(values.at(row))),
                }
            }
            design.starts.push(design.set.len());
        }
        Ok(design)
    }

    fn sources<'a>(&'a self, frame: &'a Frame) -> Result<Vec<Source<'a>>> {
        let resolve = |(position, (name, slot)): (usize, (&String, &'a Slot))| {
            let column = frame.column_near(name, position)?;
            Ok(match slot {
                Slot::Numeric(slot) => Source::Numeric(slot, column.floats()?),
                Slot::Categorical(slot) => Source::Categorical(slot, column.texts()?),
            })
        };
        self.names
            .iter()
            .zip(&self.slots)
            .enumerate()
            .map(resolve)
            .collect()
    }
}

impl CategoricalSlot {
    fn column(&self, value: Option<&str>) -> Option<u32> {
        let Some(value) = value else {
            return self.missing;
        };
        match self
            .categories
            .binary_search_by(|category| category.as_str().cmp(value))
        {
            Ok(position) => Some(self.first + position as u32),
            Err(_) => self.other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::feature::FeatureSpec;
    use crate::frame::Column;
    use crate::preprocess::sums::PreprocessSums;

    fn frame(numbers: Vec<f64>, texts: Vec<Option<&str>>) -> Frame {
        let texts = texts.into_iter().map(|text| text.map(str::to_owned)).collect();
        Frame::new(vec![Column::float("x", numbers), Column::text("c", texts)]).unwrap()
    }

    fn fitted(training: &Frame) -> Preprocessor {
        let features = [FeatureSpec::categorical("c"), FeatureSpec::numeric("x")];
        Preprocessor::fit(&features, &PreprocessSums::of(&features, training).unwrap()).unwrap()
    }

    #[test]
    fn rows_become_standardised_numbers_and_set_columns() {
        let training = frame(vec![1.0, 3.0, f64::NAN], vec![Some("b"), Some("a"), None]);
        let preprocessor = fitted(&training);
        assert_eq!(
            preprocessor.column_names(),
            ["x", "c = a", "c = b", "c is missing", "x is missing"],
        );
        let design = Encoder::new(&preprocessor).encode(&training).unwrap();
        assert_eq!(
            design.row(0),
            DesignRow {
                numeric: &[-1.0],
                set: &[2]
            }
        );
        assert_eq!(
            design.row(1),
            DesignRow {
                numeric: &[1.0],
                set: &[1]
            }
        );
        assert_eq!(
            design.row(2),
            DesignRow {
                numeric: &[0.0],
                set: &[3, 4]
            }
        );
    }

    #[test]
    fn unseen_category_sets_no_column_and_constant_encodes_as_zero() {
        let preprocessor = fitted(&frame(vec![0.1; 3], vec![Some("a"); 3]));
        let design = Encoder::new(&preprocessor)
            .encode(&frame(vec![0.1], vec![Some("z")]))
            .unwrap();
        assert!(design.row(0).numeric[0].abs() < 1e-15);
        assert!(design.row(0).set.is_empty());
        assert_eq!(design.row(0).dot(&[2.0, 5.0]), design.row(0).numeric[0] * 2.0);
    }
}
