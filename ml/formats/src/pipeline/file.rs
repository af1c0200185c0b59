//! The JSON document of a pipeline file. In an optional number, `null` stands for NaN.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::function::{Binary, Unary};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Document {
    pub inputs: Vec<Input>,
    pub steps: Vec<Step>,
    pub outputs: Vec<Output>,
    pub meaning: Meaning,
    #[serde(default)]
    pub margins: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Input {
    pub name: String,
    pub kind: Kind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    Number,
    String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Output {
    pub name: String,
    pub column: usize,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Meaning {
    Number,
    Probability,
    Classes,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Step {
    Constant(Option<f64>),
    Unary(Unary, usize),
    Binary(Binary, usize, usize),
    Select(usize, usize, usize),
    RequireFinite(Vec<usize>),
    Lookup(Box<Lookup>),
    Interpolate(Box<Curve>),
    Linear(Box<Linear>),
    Forest(Box<Forest>),
    Model(Box<Model>),
}

/// Maps categories to numbers. Only the entries for the column's kind may be given.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Lookup {
    pub column: usize,
    #[serde(default)]
    pub strings: Vec<(String, Option<f64>)>,
    #[serde(default)]
    pub numbers: Vec<(f64, Option<f64>)>,
    pub missing: Option<f64>,
    pub unknown: Option<f64>,
}

/// A piecewise linear function that is constant beyond its ends.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Curve {
    pub column: usize,
    pub points: Vec<(f64, f64)>,
}

/// A weighted sum of columns.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Linear {
    pub terms: Vec<(usize, f64)>,
    pub intercept: f64,
}

/// Each result is `(start + sum of leaves) / divisor`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Forest {
    pub columns: Vec<usize>,
    pub start: Vec<f64>,
    pub divisor: f64,
    pub trees: Vec<Tree>,
}

/// A tree as parallel lists with one entry per node. `left` is 0 for a leaf.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Tree {
    pub output: u32,
    pub width: u32,
    pub left: Vec<u32>,
    pub right: Vec<u32>,
    pub feature: Vec<u32>,
    /// Values up to and including it go left.
    pub threshold: Vec<f64>,
    pub missing_left: Vec<bool>,
    pub cover: Vec<f64>,
    /// `width` values per leaf, in node order.
    pub values: Vec<f64>,
    /// For each categorical split, the categories that go left.
    #[serde(default)]
    pub categories: BTreeMap<usize, Vec<u8>>,
}

/// An embedded XGBoost, LightGBM or CatBoost file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Model {
    pub columns: Vec<usize>,
    /// The length of the file.
    pub bytes: usize,
    /// The number of results.
    pub width: usize,
    /// Whether the results are margins instead of predictions.
    #[serde(default)]
    pub raw: bool,
    /// Replacements for missing strings, by position in `columns`.
    #[serde(default)]
    pub fill: BTreeMap<usize, String>,
}
