//! The example's third-party models, trained by `examples/flights/train_boosted.py` on the demo's training set.

use std::path::Path;

use anyhow::Result;

use super::command;
use super::tally::Model;

/// Each model's file in the example directory, registry name and deployment.
const MODELS: [(&str, &str, Model); 2] = [
    ("models/xgboost.ubj", "flight_delay_xgboost", Model::Xgboost),
    ("models/lightgbm.txt", "flight_delay_lightgbm", Model::Lightgbm),
];

/// Imports and deploys the models. They read the features of the service `flight_delay`, by entity key. Returns their files.
pub(super) async fn serve(endpoint: &str, example: &Path) -> Result<[&'static str; 2]> {
    for (file, name, model) in MODELS {
        let import = [
            "model",
            "import",
            name,
            "--service",
            "flight_delay",
            "--alias",
            "champion",
            "--file",
        ];
        command::run_with(endpoint, &import, &example.join(file)).await?;
        let deploy = [
            "deploy",
            model.deployment(),
            "--model",
            name,
            "--alias",
            "champion",
            "--replicas",
            "3",
        ];
        command::run(endpoint, &deploy).await?;
    }
    Ok(MODELS.map(|(file, ..)| file))
}
