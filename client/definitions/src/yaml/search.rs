//! The YAML definition of a hyper-parameter search.

use std::collections::BTreeMap;

use covey_proto::v1;
use schemars::JsonSchema;
use serde::Deserialize;

use super::document::empty_is_default;

/// The default numbers of trials and cross-validation folds, matching the nodes' defaults.
pub const TRIALS: u32 = 20;
pub const FOLDS: u32 = 3;

/// The search strategy.
#[derive(Debug, Clone, Copy, Deserialize, JsonSchema, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum SearchMethod {
    Random,
    Halving,
}

impl SearchMethod {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Random => "random",
            Self::Halving => "halving",
        }
    }
}

/// `search` of a `kind: Training`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SearchDefinition {
    method: SearchMethod,
    trials: Option<u32>,
    folds: Option<u32>,
    metric: Option<String>,
    #[serde(default, deserialize_with = "empty_is_default")]
    ranges: BTreeMap<String, String>,
    group_column: Option<String>,
}

impl From<SearchDefinition> for v1::Search {
    fn from(search: SearchDefinition) -> Self {
        Self {
            method: search.method.name().to_owned(),
            trials: search.trials.unwrap_or(TRIALS),
            folds: search.folds.unwrap_or(FOLDS),
            metric: search.metric.unwrap_or_default(),
            ranges: search.ranges,
            group_column: search.group_column.unwrap_or_default(),
        }
    }
}
