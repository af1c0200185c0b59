//! `covey model evaluate`: a version's metrics on a dataset.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Output, warn};
use covey_client::{Client, with_long_timeout};
use covey_proto::v1;

use super::VersionChoice;
use crate::commands::dataset::VersionedName;
use crate::metrics;

/// Options of `covey model evaluate`.
#[derive(Debug, clap::Args)]
pub struct Evaluate {
    #[command(flatten)]
    which: VersionChoice,
    /// Dataset with the model's inputs and a label, as NAME or NAME@VERSION. Uses the latest version if none is given
    #[arg(long)]
    dataset: VersionedName,
}

impl Evaluate {
    pub(super) async fn run(self, client: &Client, output: Output) -> Result<(), CliError> {
        let request = with_long_timeout(v1::EvaluateRequest {
            model: self.which.model.name,
            version: self.which.model.version,
            alias: self.which.alias.unwrap_or_default(),
            dataset: self.dataset.name,
            dataset_version: self.dataset.version,
        });
        let result = client.training().evaluate(request).await?.into_inner();
        result.warnings.iter().for_each(|warning| warn(warning));
        Card::default()
            .with("model", result.model)
            .with("version", result.version)
            .with(
                "dataset",
                format!("{}@{}", result.dataset, result.dataset_version),
            )
            .with("in sample", result.in_sample)
            .with("metrics", metrics::format(&result.metrics, output))
            .print(output);
        Ok(())
    }
}
