//! Split conditions, which trees reference by index. Each tests whether a column is above a border.

use std::collections::BTreeMap;

use covey_ml::forest::tree::{Node, Rule, Split};

use super::category::Categories;
use super::corrupt;
use super::file::{Features, FloatFeature, NanTreatment, Table};
use super::input::Inputs;
use super::tree::SplitRef;
use crate::error;

/// A split condition. Values above the border go right.
#[derive(Debug, Clone, Copy)]
pub(super) struct SplitCondition {
    column: u32,
    border: f32,
    missing_left: bool,
    /// The category hash, for a one-hot column.
    value: Option<i32>,
}

impl SplitCondition {
    /// Whether a tree's reference matches this condition.
    pub(super) fn matches(&self, split: &SplitRef) -> bool {
        let border = self.value.is_none().then_some(self.border);
        (split.border.is_none() || split.border == border)
            && (split.value.is_none() || split.value == self.value)
    }

    /// Builds the split node.
    pub(super) fn node(&self, left: u32, right: u32) -> Node {
        Node::Split(Split {
            column: self.column,
            // `x <= border` is `x < next_up(border)`.
            rule: Rule::Below(f64::from(self.border.next_up())),
            missing_left: self.missing_left,
            zero_is_missing: false,
            left,
            right,
        })
    }
}

/// Returns all conditions in index order, and the derived columns they need.
///
/// # Errors
/// [`crate::ImportError::Corrupt`] for unsorted borders, and CTRs without a matching table.
pub(super) fn read_conditions(
    features: &Features,
    tables: BTreeMap<String, Table>,
    inputs: &Inputs,
) -> error::Result<(Vec<SplitCondition>, Categories)> {
    let mut conditions = Vec::new();
    for feature in features.float_features.iter().flatten() {
        let column = (feature.flat_feature_index, !missing_is_above(feature));
        let borders = feature.borders.as_deref().unwrap_or_default();
        add(&mut conditions, column, borders)
            .map_err(|reason| corrupt(format!("float feature {}", feature.feature_index), reason))?;
    }
    let mut categories = Categories::new(inputs);
    for feature in features.categorical_features.iter().flatten() {
        for value in feature.values.iter().flatten() {
            conditions.push(SplitCondition {
                column: categories.add_one_hot(feature.flat_feature_index, *value as u32),
                border: 0.5,
                missing_left: true,
                value: Some(*value),
            });
        }
    }
    let ctrs = features.ctrs.as_deref().unwrap_or_default();
    let location = |ctr| format!("ctr {ctr}");
    let columns = categories.add_statistics(ctrs, tables, inputs);
    let columns = columns.map_err(|(ctr, reason)| corrupt(location(ctr), reason))?;
    for (number, (ctr, column)) in ctrs.iter().zip(columns).enumerate() {
        add(&mut conditions, (column, true), &ctr.borders)
            .map_err(|reason| corrupt(location(number), reason))?;
    }
    Ok((conditions, categories))
}

/// Whether a missing number is above every border.
pub(super) fn missing_is_above(feature: &FloatFeature) -> bool {
    feature.has_nans && feature.nan_value_treatment == NanTreatment::Greatest
}

/// The library finds a border by counting those below a value, so they have to ascend.
fn add(conditions: &mut Vec<SplitCondition>, column: (u32, bool), borders: &[f32]) -> Result<(), String> {
    if let Some(border) = borders.iter().find(|border| !border.is_finite()) {
        return Err(format!("the border {border} is not a finite number"));
    }
    if let Some(pair) = borders.windows(2).find(|pair| pair[0] >= pair[1]) {
        return Err(format!("the border {} comes before {}", pair[0], pair[1]));
    }
    let (column, missing_left) = column;
    conditions.extend(borders.iter().map(|border| SplitCondition {
        column,
        border: *border,
        missing_left,
        value: None,
    }));
    Ok(())
}
