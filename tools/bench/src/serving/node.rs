//! The Covey node under test. It serves the model twice: with request inputs and with stored features.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use covey_demo::{DemoCluster, command};
use covey_proto::v1;

use super::rows;
use super::target::{BY_INPUTS, BY_KEY, Call, Target};

pub(super) struct Node {
    cluster: DemoCluster,
    endpoint: String,
    /// The output path for batch predictions.
    scores: PathBuf,
}

impl Node {
    /// Starts the node, stores the features and a training set, and deploys the model at this path.
    pub(super) async fn start(root: &Path, model: &Path) -> Result<Self> {
        let cluster = DemoCluster::single_node(root, 1).await?;
        let endpoint = cluster.endpoints().into_iter().next().context("no nodes")?;
        let definitions = root.join("definitions.yaml");
        std::fs::write(&definitions, definition())?;
        command::apply(&endpoint, &definitions).await?;
        let push = v1::PushRequest {
            view: "measures".to_owned(),
            rows: Some(rows::table()),
            producer: "bench".to_owned(),
            sequence: 1,
            ..v1::PushRequest::default()
        };
        let pushed = cluster
            .fleet
            .connection()?
            .features()
            .push(push)
            .await?
            .into_inner();
        ensure!(
            pushed.refused.is_empty(),
            "features were rejected: {:?}",
            pushed.refused.first()
        );
        let examples = root.join("examples.csv");
        std::fs::write(&examples, rows::examples())?;
        let build = "dataset build examples --service scores --label late --timestamp at --spine-file";
        command::run_with(&endpoint, &split_args(build), &examples).await?;
        let scores = root.join("scores.parquet");
        let node = Self {
            cluster,
            endpoint,
            scores,
        };
        node.serve(BY_INPUTS, None, model).await?;
        node.serve(BY_KEY, Some("scores"), model).await?;
        Ok(node)
    }

    /// Imports the model at this path under a new name, with the features of this service, and deploys it.
    async fn serve(&self, name: &str, service: Option<&str>, model: &Path) -> Result<()> {
        let inputs = model_inputs();
        let mut import = vec!["model", "import", name, "--inputs", &inputs];
        import.extend(service.iter().flat_map(|service| ["--service", *service]));
        import.push("--file");
        command::run_with(&self.endpoint, &import, model).await?;
        let deploy = ["deploy", name, "--model", name, "--version", "1"];
        command::run(&self.endpoint, &deploy).await
    }

    /// Imports a model under a new name, loads and unloads it.
    pub(super) async fn replace(&self, name: &str, model: &Path) -> Result<()> {
        self.serve(name, None, model).await?;
        command::run(&self.endpoint, &["deploy", "remove", name]).await
    }

    /// Trains boosted trees.
    pub(super) async fn train(&self) -> Result<()> {
        let train = "train --dataset examples --algorithm gradient_boosting --model trained --wait";
        command::run(&self.endpoint, &split_args(train)).await
    }

    /// Scores the whole training set.
    pub(super) async fn predict_batch(&self) -> Result<()> {
        let predict = ["predict", BY_KEY, "--dataset", "examples", "--to"];
        command::run_with(&self.endpoint, &predict, &self.scores).await
    }

    /// The node as a target of this call.
    pub(super) fn target(&self, call: Call) -> Target {
        Target {
            call,
            inference: self.endpoint.trim_start_matches("http://").to_owned(),
            processes: self.cluster.process_ids(),
        }
    }

    pub(super) async fn stop(self) -> Result<()> {
        self.cluster.stop().await
    }
}

/// The value of `--inputs` for the model.
pub(super) fn model_inputs() -> String {
    let mut inputs: Vec<String> = (0..rows::FEATURES)
        .map(|position| format!("measures__{}", rows::feature(position)))
        .collect();
    inputs.push("distance".to_owned());
    inputs.join(",")
}

fn split_args(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// A view with the features of a place, and the service that reads them.
pub(super) fn definition() -> String {
    let columns: String = (0..rows::FEATURES)
        .map(|position| format!("  - {{name: {}, type: float64}}\n", rows::feature(position)))
        .collect();
    format!(
        "kind: Entity\nname: place\njoin_keys: [{{name: place, type: string}}]\n---\n\
         kind: FeatureView\nname: measures\nentity: place\ncolumns:\n{columns}---\n\
         kind: FeatureService\nname: scores\nviews: [{{view: measures}}]\n\
         request: [{{name: distance, type: float64}}]\n"
    )
}
