//! The parts of a CatBoost file that affect predictions. Everything else is skipped.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, IgnoredAny, MapAccess, Visitor};

use super::scalar::{Label, Numbers, Quoted};
use super::statistic::Counts;
use super::tree::{Asymmetric, Symmetric};
use super::unsupported;
use crate::error;

/// Multi-target loss functions.
const MULTI_TARGET_LOSSES: [&str; 5] = [
    "MultiRMSE",
    "MultiRMSEWithMissingValues",
    "MultiLogloss",
    "MultiCrossEntropy",
    "PythonUserDefinedMultiTarget",
];

/// The whole file.
#[derive(Debug, Deserialize)]
pub(super) struct File {
    #[serde(default)]
    pub model_info: ModelInfo,
    pub features_info: Features,
    /// Symmetric trees, with one split condition per level.
    pub oblivious_trees: Option<Vec<Symmetric>>,
    /// Non-symmetric trees.
    pub trees: Option<Vec<Asymmetric>>,
    pub ctr_data: Option<BTreeMap<String, Table>>,
    pub scale_and_bias: Option<(f64, Numbers)>,
}

impl File {
    /// Rejects CTRs whose table is not in the file.
    ///
    /// CatBoost names a table by its combination and CTR type. With several targets or target binarizations, several tables share
    /// a name and only the last is saved. CatBoost itself predicts differently after loading such a file.
    ///
    /// # Errors
    /// [`crate::ImportError::Unsupported`].
    pub(super) fn check_tables(&self) -> error::Result<()> {
        let ctrs = self.features_info.ctrs.as_deref().unwrap_or_default();
        let mut names = BTreeSet::new();
        let shared = ctrs.iter().filter(|ctr| !names.insert(&ctr.identifier));
        let by_label = |kind: &CtrType| !matches!(kind, CtrType::Counter | CtrType::FeatureFreq);
        let shared: BTreeSet<CtrType> = shared.map(|ctr| ctr.ctr_type).filter(by_label).collect();
        let loss = self.model_info.loss.as_deref().unwrap_or_default();
        if !shared.is_empty() && MULTI_TARGET_LOSSES.contains(&loss) {
            return Err(unsupported(format!("CTRs of several labels, as in {loss},")));
        }
        let parameters = self.model_info.parameters.iter();
        let configured = parameters.filter_map(|parameters| parameters.cat_feature_params.as_ref());
        for list in configured.flat_map(CategoryParameters::lists) {
            let mut borders = BTreeMap::new();
            for configured in list
                .iter()
                .filter(|configured| shared.contains(&configured.ctr_type))
            {
                let first = borders
                    .entry(configured.ctr_type)
                    .or_insert(&configured.target_binarization);
                if **first != configured.target_binarization {
                    let kind = configured.ctr_type;
                    return Err(unsupported(format!("several target borders for {kind:?} CTRs")));
                }
            }
        }
        Ok(())
    }
}

/// The inputs and their split conditions. List order determines the split indices.
#[derive(Debug, Deserialize)]
pub(super) struct Features {
    pub float_features: Option<Vec<FloatFeature>>,
    pub categorical_features: Option<Vec<CategoricalFeature>>,
    pub ctrs: Option<Vec<Ctr>>,
}

/// A numeric input.
#[derive(Debug, Deserialize)]
pub(super) struct FloatFeature {
    pub feature_index: u32,
    pub flat_feature_index: u32,
    pub feature_id: Option<String>,
    pub feature_name: Option<String>,
    pub borders: Option<Vec<f32>>,
    #[serde(default)]
    pub has_nans: bool,
    #[serde(default)]
    pub nan_value_treatment: NanTreatment,
}

/// How NaN compares if it occurred in training. Otherwise it is always incomparable.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
pub(super) enum NanTreatment {
    /// Not above any border.
    #[default]
    #[serde(rename = "AsIs")]
    Incomparable,
    /// Less than every border.
    #[serde(rename = "AsFalse")]
    Least,
    /// Above every border.
    #[serde(rename = "AsTrue")]
    Greatest,
}

/// A categorical input.
#[derive(Debug, Deserialize)]
pub(super) struct CategoricalFeature {
    pub feature_index: u32,
    pub flat_feature_index: u32,
    pub feature_id: Option<String>,
    pub feature_name: Option<String>,
    /// Hashes of the categories used in one-hot splits.
    pub values: Option<Vec<i32>>,
}

/// A statistic of the label, or of the frequency, for a combination of categories.
#[derive(Debug, Deserialize)]
pub(super) struct Ctr {
    /// The name of its table.
    pub identifier: String,
    pub elements: Vec<Element>,
    pub ctr_type: CtrType,
    pub borders: Vec<f32>,
    pub prior_numerator: f32,
    // The misspelling is the library's.
    #[serde(rename = "prior_denomerator")]
    pub prior_denominator: f32,
    pub shift: f32,
    pub scale: f32,
    pub target_border_idx: u32,
}

/// How a CTR is computed from a table's counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Deserialize)]
pub(super) enum CtrType {
    Borders,
    Buckets,
    BinarizedTargetMeanValue,
    FloatTargetMeanValue,
    Counter,
    FeatureFreq,
}

/// One part of a combination.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub(super) struct Element {
    pub combination_element: ElementKind,
    pub cat_feature_index: Option<u32>,
    pub value: Option<i32>,
    pub float_feature_index: Option<u32>,
    pub border: Option<f32>,
}

/// The kind of a combination element. Variants are in CatBoost's hashing order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ElementKind {
    CatFeatureValue,
    FloatFeature,
    CatFeatureExactValue,
}

/// Training counts per category combination.
#[derive(Debug, Deserialize)]
pub(super) struct Table {
    pub hash_map: Option<Counts>,
    #[serde(default)]
    pub counter_denominator: i64,
}

/// Training metadata.
#[derive(Debug, Default)]
pub(super) struct ModelInfo {
    /// The loss function's name.
    pub loss: Option<String>,
    pub classes: Option<Classes>,
    /// The parameters; several if the model is a sum of models.
    pub parameters: Vec<Parameters>,
    pub options: InputOptions,
}

/// The metadata entry `covey_inputs`: facts about the training data that CatBoost does not record.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct InputOptions {
    /// The positions of the categorical inputs that take integers instead of strings.
    pub integer_categories: BTreeSet<u32>,
    /// The category that replaces a missing one. Without it, missing categories are rejected.
    pub missing_category: Option<String>,
}

/// The classes. `class_to_label` gives for each output the label, or the position of the label if labels are listed.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Classes {
    #[serde(default)]
    pub class_to_label: Vec<Label>,
    #[serde(default)]
    pub class_names: Vec<Label>,
    #[serde(default)]
    pub classes_count: u32,
}

/// Training parameters.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Parameters {
    pub loss_function: Option<Loss>,
    pub cat_feature_params: Option<CategoryParameters>,
}

/// A loss function.
#[derive(Debug, Deserialize)]
pub(super) struct Loss {
    #[serde(rename = "type")]
    pub name: String,
}

/// The CTRs configured for training.
#[derive(Debug, Default, Deserialize)]
pub(super) struct CategoryParameters {
    #[serde(default)]
    pub simple_ctrs: Vec<CtrDescription>,
    #[serde(default)]
    pub combinations_ctrs: Vec<CtrDescription>,
    #[serde(default)]
    pub per_feature_ctrs: BTreeMap<String, Vec<CtrDescription>>,
}

impl CategoryParameters {
    /// Statistics of one combination come from one of these lists.
    fn lists(&self) -> impl Iterator<Item = &Vec<CtrDescription>> {
        let per_feature = self.per_feature_ctrs.values();
        per_feature.chain([&self.simple_ctrs, &self.combinations_ctrs])
    }
}

/// One configured CTR type.
#[derive(Debug, Deserialize)]
pub(super) struct CtrDescription {
    pub ctr_type: CtrType,
    pub target_binarization: Option<TargetBorders>,
}

/// The target binarization for a CTR.
#[derive(Debug, PartialEq, Deserialize)]
pub(super) struct TargetBorders {
    pub border_count: u32,
    pub border_type: String,
}

impl<'de> Deserialize<'de> for ModelInfo {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ModelInfo, D::Error> {
        deserializer.deserialize_map(ModelInfoVisitor)
    }
}

struct ModelInfoVisitor;

impl<'de> Visitor<'de> for ModelInfoVisitor {
    type Value = ModelInfo;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a model_info object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<ModelInfo, A::Error> {
        let mut info = ModelInfo::default();
        while let Some(key) = map.next_key::<String>()? {
            match key.as_str() {
                // A sum of models has its loss here.
                "loss_function" => info.loss = Some(map.next_value::<Quoted<Loss>>()?.0.name),
                "covey_inputs" => info.options = map.next_value::<Quoted<InputOptions>>()?.0,
                "class_params" | "multiclass_params" => {
                    let classes = map.next_value::<Option<Quoted<Classes>>>()?;
                    info.classes = classes.map(|Quoted(classes)| classes);
                }
                // A sum of models has `model0:params`, `model1:params` and so on.
                key if key == "params" || key.ends_with(":params") => {
                    let parameters = map.next_value::<Option<Parameters>>()?;
                    info.parameters.extend(parameters);
                }
                _ => {
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        if let (None, [only]) = (&info.loss, &info.parameters[..]) {
            info.loss = only.loss_function.as_ref().map(|loss| loss.name.clone());
        }
        Ok(info)
    }
}
