//! The parts of a model file that affect predictions. XGBoost writes many numbers as strings.

use std::fmt::Display;
use std::str::FromStr;

use serde::Deserialize;
use serde::de::{Deserializer, Error, Unexpected, Visitor};

use super::excerpt;

/// The version that wrote a file: major, minor, patch.
pub(super) type Version = [u32; 3];

/// The whole file.
#[derive(Debug, Deserialize)]
pub(super) struct File {
    pub(super) version: Version,
    pub(super) learner: Learner,
}

#[derive(Debug, Deserialize)]
pub(super) struct Learner {
    #[serde(default)]
    pub(super) attributes: Attributes,
    #[serde(default)]
    pub(super) feature_names: Vec<String>,
    pub(super) gradient_booster: Booster,
    pub(super) learner_model_param: Parameters,
    pub(super) objective: Objective,
}

/// Attributes written by the Python interfaces.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Attributes {
    /// The round at which early stopping found the best score, counted from 0.
    pub(super) best_iteration: Option<String>,
    /// A JSON object, if `XGBModel.save_model` wrote the file.
    pub(super) scikit_learn: Option<String>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Parameters {
    /// One number, or since 3.1 a list of them: `[5E-1]`.
    pub(super) base_score: String,
    #[serde(deserialize_with = "quoted")]
    pub(super) num_feature: u32,
    #[serde(deserialize_with = "quoted")]
    pub(super) num_class: u32,
    #[serde(default, deserialize_with = "quoted")]
    pub(super) num_target: u32,
}

#[derive(Debug, Deserialize)]
pub(super) struct Objective {
    pub(super) name: String,
}

/// `gbtree` and `gblinear` have a model; `dart` has a `gbtree` and its weights.
#[derive(Debug, Deserialize)]
pub(super) struct Booster {
    pub(super) name: String,
    pub(super) model: Option<Model>,
    pub(super) gbtree: Option<TreeBooster>,
    #[serde(default)]
    pub(super) weight_drop: Vec<f32>,
}

#[derive(Debug, Deserialize)]
pub(super) struct TreeBooster {
    pub(super) model: Model,
}

#[derive(Debug, Deserialize)]
pub(super) struct Model {
    #[serde(default)]
    pub(super) trees: Vec<Tree>,
    /// The first output of each tree.
    #[serde(default)]
    pub(super) tree_info: Vec<u32>,
    /// Tree weights since 3.4, where `dart` is no longer a separate booster.
    #[serde(default)]
    pub(super) weight_drop: Vec<f32>,
    #[serde(default)]
    pub(super) gbtree_model_param: TreeParameters,
    /// The names of the categories, since 3.1.
    #[serde(default)]
    pub(super) cats: Names,
    /// The weights of `gblinear`, feature by feature, and then its biases.
    #[serde(default)]
    pub(super) weights: Vec<f32>,
}

#[derive(Debug, Default, Deserialize)]
pub(super) struct TreeParameters {
    /// Missing before 1.4.
    pub(super) num_parallel_tree: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
pub(super) struct Names {
    /// One for each feature, or none at all.
    #[serde(default)]
    pub(super) enc: Vec<Encoding>,
}

/// The categories of a feature in the order of their codes: numbers, or the bytes of strings that end at `offsets`.
#[derive(Debug, Deserialize)]
pub(super) struct Encoding {
    pub(super) offsets: Option<Vec<u32>>,
    pub(super) values: Vec<i64>,
}

/// A tree: arrays with one value for each node.
#[derive(Debug, Deserialize)]
pub(super) struct Tree {
    pub(super) id: u32,
    pub(super) tree_param: NodeParameters,
    pub(super) left_children: Vec<i32>,
    pub(super) right_children: Vec<i32>,
    pub(super) split_indices: Vec<u32>,
    /// The threshold of a split, the value of a leaf.
    pub(super) split_conditions: Vec<f32>,
    pub(super) default_left: Vec<Flag>,
    /// 1 where a split has categories; empty before 1.3.
    #[serde(default)]
    pub(super) split_type: Vec<u8>,
    /// The nodes that split by categories, and the part of `categories` that each has.
    #[serde(default)]
    pub(super) categories_nodes: Vec<u32>,
    #[serde(default)]
    pub(super) categories_segments: Vec<usize>,
    #[serde(default)]
    pub(super) categories_sizes: Vec<usize>,
    #[serde(default)]
    pub(super) categories: Vec<u32>,
    /// The weight of the training rows at each node.
    #[serde(default)]
    pub(super) sum_hessian: Vec<f32>,
    /// For trees with several outputs, the values of every node.
    #[serde(default)]
    pub(super) base_weights: Vec<f32>,
    /// Since 3.2, those of the leaves alone, in the order that `right_children` gives them.
    pub(super) leaf_weights: Option<Vec<f32>>,
}

#[derive(Debug, Deserialize)]
pub(super) struct NodeParameters {
    #[serde(deserialize_with = "quoted")]
    pub(super) num_nodes: usize,
    /// How many outputs a leaf has; 0 stands for 1.
    #[serde(deserialize_with = "quoted")]
    pub(super) size_leaf_vector: u32,
}

/// A boolean, which newer versions write as 0 or 1.
#[derive(Debug, Clone, Copy)]
pub(super) struct Flag(pub(super) bool);

impl<'de> Deserialize<'de> for Flag {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Flag, D::Error> {
        struct FlagVisitor;
        impl Visitor<'_> for FlagVisitor {
            type Value = Flag;

            fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                formatter.write_str("a boolean")
            }

            fn visit_bool<E: Error>(self, value: bool) -> Result<Flag, E> {
                Ok(Flag(value))
            }

            fn visit_i64<E: Error>(self, value: i64) -> Result<Flag, E> {
                match value {
                    0 | 1 => Ok(Flag(value == 1)),
                    _ => Err(E::invalid_value(Unexpected::Signed(value), &self)),
                }
            }
        }
        deserializer.deserialize_any(FlagVisitor)
    }
}

/// Deserializes a number written as a string.
fn quoted<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: FromStr<Err: Display>,
{
    let text = String::deserialize(deserializer)?;
    text.parse()
        .map_err(|error| D::Error::custom(format!("{:?} is not a valid number: {error}", excerpt(&text))))
}
