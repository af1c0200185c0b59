//! Fitted preprocessing, which maps a row of features to a row of the design matrix.
//!
//! A numeric feature becomes a standardised column, with missing values imputed as the mean (0). A categorical feature becomes
//! one 0/1 column per retained category, plus an `other` column if categories were dropped. Both get a missing indicator if the
//! training data had missing values. An unseen category maps to `other` if that exists, and otherwise to no column. Rare
//! categories are also dropped if the design would exceed its column limit.
//!
//! Invariants: fitting depends only on the partitions and their order; the columns are the numeric ones
//! first, in feature order, then the 0/1 ones, in feature order.

pub mod encode;
mod rare;
pub mod sums;
pub mod survey;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::feature::{FeatureKind, FeatureSpec};
use rare::Counts;
use sums::{CategoricalSums, FeatureSums, NumericSums, PreprocessSums};

/// Maximum categories per feature. The most frequent are retained, and the rest become `other`.
pub const CATEGORIES_MAX: usize = 1_000;
/// Maximum columns of a design matrix. A Hessian of this order is 16 MB per partition on the wire.
pub const DESIGN_COLUMNS_MAX: usize = 2_048;

/// One feature after fitting.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FittedFeature {
    /// A standardised number.
    Numeric {
        /// The feature.
        name: String,
        /// Mean of the training values; 0 when there were none.
        mean: f64,
        /// Population standard deviation of the training values; 1 when they were constant.
        scale: f64,
        /// Whether a 0/1 column marks missing values.
        missing: bool,
    },
    /// A one-hot encoded string.
    Categorical {
        /// The feature.
        name: String,
        /// The retained categories, sorted by bytes.
        categories: Vec<String>,
        /// Whether there is a column for dropped and unseen categories.
        other: bool,
        /// Whether a column marks missing values.
        missing: bool,
    },
}

impl FittedFeature {
    pub fn name(&self) -> &str {
        match self {
            FittedFeature::Numeric { name, .. } | FittedFeature::Categorical { name, .. } => name,
        }
    }

    pub fn kind(&self) -> FeatureKind {
        match self {
            FittedFeature::Numeric { .. } => FeatureKind::Numeric,
            FittedFeature::Categorical { .. } => FeatureKind::Categorical,
        }
    }

    /// Number of 0/1 columns this feature produces.
    fn flag_columns(&self) -> usize {
        match self {
            FittedFeature::Numeric { missing, .. } => usize::from(*missing),
            FittedFeature::Categorical {
                categories,
                other,
                missing,
                ..
            } => categories.len() + usize::from(*other) + usize::from(*missing),
        }
    }
}

/// The fitted preprocessing of a model, plain data.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Preprocessor {
    /// One entry per feature, in signature order.
    pub features: Vec<FittedFeature>,
}

impl Preprocessor {
    /// Fits from the sums of all partitions, merged in partition order.
    pub fn fit(features: &[FeatureSpec], sums: &PreprocessSums) -> Result<Preprocessor> {
        Preprocessor::fit_within(features, sums, DESIGN_COLUMNS_MAX)
    }

    /// Like `fit`, with at most `columns_max` columns.
    ///
    /// # Errors
    /// [`Error::Limit`] if the limit is exceeded even with all categories dropped.
    pub fn fit_within(
        features: &[FeatureSpec],
        sums: &PreprocessSums,
        columns_max: usize,
    ) -> Result<Preprocessor> {
        if sums.features.len() != features.len() {
            let expected = features.len();
            let actual = sums.features.len();
            return Err(Error::Shape {
                what: "preprocessing sums",
                expected,
                actual,
            });
        }
        check_has_values(sums)?;
        let frequent = |sums: &FeatureSums| match sums {
            FeatureSums::Numeric(_) => Counts::new(),
            FeatureSums::Categorical(sums) => sums.most_frequent(CATEGORIES_MAX),
        };
        let counts: Vec<Counts> = sums.features.iter().map(frequent).collect();
        let mut preprocessor = assemble(features, sums, &counts);
        if preprocessor.columns() > columns_max {
            let minimal = assemble(features, sums, &vec![Counts::new(); counts.len()]);
            let budget = columns_max.saturating_sub(minimal.columns());
            preprocessor = assemble(features, sums, &rare::retain_most_frequent(counts, budget));
        }
        check_columns(preprocessor.columns(), columns_max)?;
        preprocessor.check()?;
        Ok(preprocessor)
    }

    /// A placeholder for models that read raw features: one unused column per numeric feature, and no categories.
    ///
    /// # Errors
    /// [`Error::NoFeatureValues`], and [`Error::Limit`] if there are too many features.
    pub fn without_design(features: &[FeatureSpec], sums: &PreprocessSums) -> Result<Preprocessor> {
        check_has_values(sums)?;
        let feature = |feature: &FeatureSpec| match feature.kind {
            FeatureKind::Numeric => FittedFeature::Numeric {
                name: feature.name.clone(),
                mean: 0.0,
                scale: 1.0,
                missing: false,
            },
            FeatureKind::Categorical => FittedFeature::Categorical {
                name: feature.name.clone(),
                categories: Vec::new(),
                other: false,
                missing: false,
            },
        };
        let features = features.iter().map(feature).collect();
        let preprocessor = Preprocessor { features };
        preprocessor.check()?;
        Ok(preprocessor)
    }

    /// The categorical features whose vocabulary was truncated, with the number of categories retained.
    pub fn truncated_features(&self) -> impl Iterator<Item = (&str, usize)> {
        self.features.iter().filter_map(|feature| match feature {
            FittedFeature::Categorical {
                name,
                categories,
                other: true,
                ..
            } => Some((name.as_str(), categories.len())),
            FittedFeature::Categorical { .. } | FittedFeature::Numeric { .. } => None,
        })
    }

    /// Rejects a design that is too wide or numbers that are not finite.
    pub fn check(&self) -> Result<()> {
        check_columns(self.columns(), DESIGN_COLUMNS_MAX)?;
        for feature in &self.features {
            match feature {
                FittedFeature::Numeric { mean, scale, .. } => {
                    if !mean.is_finite() || !scale.is_finite() || *scale <= 0.0 {
                        return Err(Error::NotFinite {
                            what: "the mean or scale of a feature",
                        });
                    }
                }
                FittedFeature::Categorical { name, categories, .. } => {
                    if !categories.windows(2).all(|pair| pair[0] < pair[1]) {
                        let reason = format!("categories of {name:?} are not sorted");
                        return Err(Error::Artifact {
                            what: "preprocessor",
                            reason,
                        });
                    }
                }
            }
        }
        Ok(())
    }

    /// Number of standardised columns; they come first.
    pub fn numeric_columns(&self) -> usize {
        self.features
            .iter()
            .filter(|feature| feature.kind() == FeatureKind::Numeric)
            .count()
    }

    /// Number of columns, without the intercept.
    pub fn columns(&self) -> usize {
        self.numeric_columns()
            + self
                .features
                .iter()
                .map(FittedFeature::flag_columns)
                .sum::<usize>()
    }

    /// Names of the columns in order: `distance`, `distance is missing`, `carrier = AA`.
    pub fn column_names(&self) -> Vec<String> {
        let mut numeric = Vec::new();
        let mut flags = Vec::new();
        for feature in &self.features {
            match feature {
                FittedFeature::Numeric { name, missing, .. } => {
                    numeric.push(name.clone());
                    if *missing {
                        flags.push(format!("{name} is missing"));
                    }
                }
                FittedFeature::Categorical {
                    name,
                    categories,
                    other,
                    missing,
                } => {
                    flags.extend(categories.iter().map(|category| format!("{name} = {category}")));
                    if *other {
                        flags.push(format!("{name} is another"));
                    }
                    if *missing {
                        flags.push(format!("{name} is missing"));
                    }
                }
            }
        }
        numeric.append(&mut flags);
        numeric
    }
}

fn check_columns(columns: usize, limit: usize) -> Result<()> {
    if columns <= limit {
        return Ok(());
    }
    Err(Error::Limit {
        what: "number of design columns".to_owned(),
        actual: columns as u64,
        limit: limit as u64,
    })
}

/// Rejects data in which no feature has a value.
fn check_has_values(sums: &PreprocessSums) -> Result<()> {
    let missing = |feature_sums: &FeatureSums| match feature_sums {
        FeatureSums::Numeric(numbers) => numbers.missing,
        FeatureSums::Categorical(texts) => texts.missing,
    };
    let features = &sums.features;
    if sums.rows > 0 && !features.is_empty() && features.iter().all(|feature| missing(feature) == sums.rows) {
        return Err(Error::NoFeatureValues { rows: sums.rows });
    }
    Ok(())
}

fn fit_numeric(name: &str, sums: &NumericSums) -> FittedFeature {
    let mean = sums.mean;
    let variance = sums.variance();
    // Below this bound, scikit-learn treats the variance as rounding noise in a constant column.
    let count = sums.count as f64;
    let noise =
        count * f64::EPSILON * variance + (count * mean * f64::EPSILON) * (count * mean * f64::EPSILON);
    let scale = if variance <= noise { 1.0 } else { variance.sqrt() };
    FittedFeature::Numeric {
        name: name.to_owned(),
        mean,
        scale,
        missing: sums.missing > 0,
    }
}

fn fit_categorical(name: &str, sums: &CategoricalSums, rows: u64, retained: &Counts) -> FittedFeature {
    FittedFeature::Categorical {
        name: name.to_owned(),
        categories: retained.keys().cloned().collect(),
        other: sums.others(retained, rows) > 0,
        missing: sums.missing > 0,
    }
}

/// Builds a preprocessor with columns for the given categories.
fn assemble(features: &[FeatureSpec], sums: &PreprocessSums, retained: &[Counts]) -> Preprocessor {
    let fitted = features
        .iter()
        .zip(&sums.features)
        .zip(retained)
        .map(|((spec, feature_sums), retained)| match feature_sums {
            FeatureSums::Numeric(feature_sums) => fit_numeric(&spec.name, feature_sums),
            FeatureSums::Categorical(feature_sums) => {
                fit_categorical(&spec.name, feature_sums, sums.rows, retained)
            }
        });
    Preprocessor {
        features: fitted.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::{Column, Frame};

    /// One ID column per name, in which only the first IDs repeat.
    fn ids(names: &[&str], rows: usize, distinct: usize) -> Frame {
        let id = |row: usize| if row < distinct { row } else { row % 50 };
        let values = || (0..rows).map(|row| Some(format!("id-{:05}", id(row)))).collect();
        let numbers = Column::float("x", (0..rows).map(|row| row as f64).collect());
        let texts = names.iter().map(|name| Column::text(*name, values()));
        Frame::new(texts.chain([numbers]).collect()).unwrap()
    }

    fn fitted(names: &[&str], frame: &Frame, parts: usize) -> Result<Preprocessor> {
        let mut features: Vec<FeatureSpec> =
            names.iter().map(|name| FeatureSpec::categorical(*name)).collect();
        features.push(FeatureSpec::numeric("x"));
        let size = frame.rows().div_ceil(parts);
        let mut sums: Option<PreprocessSums> = None;
        for start in (0..frame.rows()).step_by(size) {
            let part = frame.slice(start..frame.rows().min(start + size)).unwrap();
            let next = PreprocessSums::of(&features, &part).unwrap();
            match &mut sums {
                Some(sums) => sums.merge(&next).unwrap(),
                None => sums = Some(next),
            }
        }
        Preprocessor::fit(&features, &sums.unwrap())
    }

    #[test]
    fn id_columns_are_truncated_to_frequent_values() {
        let names = ["merchant", "device", "postcode"];
        let frame = ids(&names, 4_000, 2_500);
        let preprocessor = fitted(&names, &frame, 1).unwrap();
        assert_eq!(
            preprocessor.truncated_features().collect::<Vec<_>>(),
            names.map(|name| (name, 50)),
            "only repeated IDs are retained"
        );
        assert_eq!(preprocessor.columns(), 1 + 3 * 51);
    }

    #[test]
    fn rare_categories_are_retained_if_they_all_fit() {
        let names = ["merchant"];
        let frame = ids(&names, 1_000, 900);
        let preprocessor = fitted(&names, &frame, 1).unwrap();
        assert_eq!(
            (preprocessor.columns(), preprocessor.truncated_features().count()),
            (901, 0)
        );
    }

    #[test]
    fn training_data_without_feature_values_is_rejected() {
        let frame = Frame::new(vec![Column::float("x", vec![f64::NAN; 3])]).unwrap();
        let features = [FeatureSpec::numeric("x")];
        let result = Preprocessor::fit(&features, &PreprocessSums::of(&features, &frame).unwrap());
        assert_eq!(result.unwrap_err(), Error::NoFeatureValues { rows: 3 });
    }

    #[test]
    fn too_many_numeric_features_are_rejected() {
        let columns = (0..=DESIGN_COLUMNS_MAX).map(|column| Column::float(format!("c{column}"), vec![1.0]));
        let frame = Frame::new(columns.collect()).unwrap();
        let features: Vec<FeatureSpec> = frame
            .columns()
            .iter()
            .map(|column| FeatureSpec::numeric(&*column.name))
            .collect();
        let result = Preprocessor::fit(&features, &PreprocessSums::of(&features, &frame).unwrap());
        assert!(matches!(result, Err(Error::Limit { .. })));
    }
}
