//! The `MLmodel` file, which describes how MLflow loads a directory: read from logged models, and generated for other versions.

use covey_registry::scorer::FILES_ONLY_ALGORITHM;
use covey_state::registry::ModelVersion;
use serde_json::json;

/// The file's name.
pub(super) const MLMODEL_FILE: &str = "MLmodel";
/// The Python module that loads Covey's versions.
const COVEY_LOADER: &str = "covey.mlflow_loader";
/// The loaders that add no code of their own to a model file.
const PLAIN_LOADERS: [&str; 5] = [
    "mlflow.xgboost",
    "mlflow.lightgbm",
    "mlflow.catboost",
    "mlflow.onnx",
    COVEY_LOADER,
];
/// The metadata that selects or names a model's outputs.
const OUTPUT_METADATA: [&str; 5] = [
    "covey.method",
    "covey.classes",
    "covey.score",
    "covey.typed_outputs",
    "covey.vector",
];

/// The text of a logged `MLmodel` file; empty if there is none.
#[derive(Debug, Default)]
pub(super) struct MlModel(pub(super) String);

impl MlModel {
    /// Whether it describes a model that an MLflow client saved.
    pub(super) fn is_from_mlflow(&self) -> bool {
        self.0.lines().any(|line| line == "flavors:")
            && self.setting("python_function", "loader_module") != Some(COVEY_LOADER)
    }

    /// Whether MLflow predicts with this file alone. A custom model may wrap a supported file in its own code.
    pub(super) fn predicts_with(&self, path: &str) -> bool {
        let setting = |key| self.setting("python_function", key);
        setting("loader_module").is_none_or(|loader| PLAIN_LOADERS.contains(&loader))
            && setting("data").is_none_or(|data| data == path)
    }

    /// Why Covey's predictions from this model file are known to differ from MLflow's.
    pub(super) fn known_difference(&self, file: &[u8]) -> Option<&'static str> {
        let has = |text: &str| file.windows(text.len()).any(|window| window == text.as_bytes());
        let is_booster = self.setting("xgboost", "model_class")?.ends_with(".Booster");
        // Covey stops at the best iteration if a scikit-learn wrapper saved the file, and MLflow if one loads it.
        (has("best_iteration") && is_booster == has("scikit_learn"))
            .then_some("the file and its MLflow model class disagree about early stopping")
    }

    /// Whether MLflow predicts the numbers of the model file, and not labels or named tensors.
    pub(super) fn predicts_scores(&self) -> bool {
        let settings = [
            ("xgboost", "model_class"),
            ("lightgbm", "model_class"),
            ("catboost", "model_type"),
        ];
        let class = settings
            .into_iter()
            .find_map(|(flavor, key)| self.setting(flavor, key));
        class.is_some_and(|class| {
            ["Booster", "Regressor", "Ranker"]
                .into_iter()
                .any(|kind| class.ends_with(kind))
        })
    }

    /// A metadata key that changes the outputs, which only a conversion applies.
    pub(super) fn output_metadata(&self) -> Option<&str> {
        let lines = self.0.lines().skip_while(|line| *line != "metadata:").skip(1);
        let entries = lines.take_while(|line| line.is_empty() || line.starts_with(' '));
        // A classifier's file returns these anyway.
        let entries = entries.filter(|line| *line != "  covey.method: predict_proba");
        let mut keys = entries.filter_map(|line| Some(line.strip_prefix("  ")?.split_once(':')?.0));
        keys.find(|key| OUTPUT_METADATA.contains(key))
    }

    /// A flavor's scalar setting. MLflow writes block-style YAML with an indentation of two spaces.
    fn setting(&self, flavor: &str, key: &str) -> Option<&str> {
        let header = format!("  {flavor}:");
        let prefix = format!("    {key}: ");
        let lines = self.0.lines().skip_while(|line| *line != header).skip(1);
        let mut settings = lines.take_while(|line| line.is_empty() || line.starts_with("   "));
        settings.find_map(|line| line.strip_prefix(prefix.as_str()))
    }
}

/// The names and contents of the files with which MLflow loads a version that has no `MLmodel`. They are not stored, so versions
/// from earlier releases have them too.
pub(super) fn generated_files(version: &ModelVersion) -> Vec<(&'static str, String)> {
    let spec = &version.spec;
    if spec.algorithm == FILES_ONLY_ALGORITHM || spec.artifacts.iter().any(|file| file.name == MLMODEL_FILE) {
        return Vec::new();
    }
    let description = json!({
        "model": version.model,
        "version": version.number,
        "algorithm": spec.algorithm,
        "file": spec.artifacts.first().map(|file| &file.name),
        "inputs": spec.signature.iter().map(|field| &field.name).collect::<Vec<_>>(),
    });
    // A signature is omitted, because MLflow would then reject integer columns for numeric inputs.
    vec![
        (
            MLMODEL_FILE,
            format!("flavors:\n  python_function:\n    loader_module: {COVEY_LOADER}\n"),
        ),
        ("covey-version.json", description.to_string()),
        ("requirements.txt", "covey\npandas\n".to_owned()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logged(loader: &str, class: &str) -> MlModel {
        MlModel(format!(
            "flavors:\n  python_function:\n    data: model.ubj\n    loader_module: {loader}\n  xgboost:\n    model_class: {class}\n"
        ))
    }

    #[test]
    fn only_the_file_of_a_plain_flavor_is_the_model() {
        assert!(logged("mlflow.xgboost", "").predicts_with("model.ubj"));
        assert!(!logged("mlflow.xgboost", "").predicts_with("extra.onnx"));
        assert!(!logged("mlflow.pyfunc.model", "").predicts_with("model.ubj"));
        assert!(MlModel::default().predicts_with("model.ubj"));
    }

    #[test]
    fn early_stopping_must_match_the_model_class() {
        for (class, file, differs) in [
            ("xgboost.core.Booster", "best_iteration", false),
            ("xgboost.core.Booster", "best_iteration scikit_learn", true),
            (
                "xgboost.sklearn.XGBClassifier",
                "best_iteration scikit_learn",
                false,
            ),
            ("xgboost.sklearn.XGBClassifier", "best_iteration", true),
        ] {
            let difference = logged("mlflow.xgboost", class).known_difference(file.as_bytes());
            assert_eq!(difference.is_some(), differs, "{class}: {file}");
        }
    }
}
