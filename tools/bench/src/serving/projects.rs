//! The overhead of authorization with many projects on the latency of a prediction that reads stored features.
//!
//! One node has no authentication and no projects. On the other, each project has a role binding, a token, a view and a deployment,
//! and the client has one project's token. Short rounds alternate between them, so that a slowdown of the machine affects both.
//! The measured deployment has an owner, and its model reads a PII column that the client may not read.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use covey_client::{Client, TableBuilder};
use covey_demo::{DemoCluster, Security, command, example};
use covey_proto::v1;
use covey_state::access::Secret;
use covey_state::access::project::DEFAULT_PROJECT;
use covey_state::time_span::HOUR;
use futures::future::try_join_all;

use super::node::{definition, model_inputs};
use super::rows;
use crate::single_node::{now_micros, push};
use crate::{Measurements, percentile};

const PROJECTS: usize = 100;
/// The projects that are set up concurrently.
const SETUP_CONCURRENCY: usize = 10;
/// Measured rounds, which follow one for warm-up, and the sequential requests per node and round.
const ROUNDS: u64 = 40;
const REQUESTS: u64 = 250;
/// The maximum overhead, in percent.
const TARGET_PERCENT: f64 = 10.0;
/// The name of the model and the deployment in each project.
const NAME: &str = "scores";
const DEPLOY: &[&str] = &["deploy", NAME, "--model", NAME, "--version", "1"];

/// Runs the benchmark and returns the results by name.
pub(crate) async fn measure() -> Result<Measurements> {
    let open_root = tempfile::tempdir()?;
    let shared_root = tempfile::tempdir()?;
    let model = example::locate_or_extract(open_root.path())?.join("models/lightgbm.txt");
    let open = DemoCluster::single_node(open_root.path(), 1).await?;
    let shared = DemoCluster::single_node(shared_root.path(), 1).await?;
    let measured = async {
        let endpoint = endpoint_of(&open)?;
        let definitions = open_root.path().join("definitions.yaml");
        let marked = definition().replacen("type: float64", "type: float64, pii: true", 1);
        std::fs::write(&definitions, marked)?;
        deploy(&endpoint, DEFAULT_PROJECT, &definitions, &model).await?;
        let baseline = crate::process::connect(&endpoint).await?;
        let member = set_up_projects(&shared, shared_root.path(), &definitions, &model).await?;
        compare([baseline, member]).await
    };
    let measured = measured.await;
    open.stop().await?;
    shared.stop().await?;
    measured
}

fn endpoint_of(cluster: &DemoCluster) -> Result<String> {
    cluster.endpoints().into_iter().next().context("no nodes")
}

/// Creates the projects and enables authentication. Returns a client with one project's token.
async fn set_up_projects(
    cluster: &DemoCluster,
    root: &Path,
    definitions: &Path,
    model: &Path,
) -> Result<Client> {
    let endpoint = endpoint_of(cluster)?;
    let admin = cluster.fleet.connection()?;
    let names: Vec<String> = (0..PROJECTS).map(|number| format!("team{number}")).collect();
    let declare = |name: &String| {
        format!(
            "kind: Project\nname: {name}\n---\n\
             kind: RoleBinding\nname: {name}\nrole: engineer\nproject: {name}\nsubjects: [\"group:{name}\"]\n"
        )
    };
    let documents = names.iter().map(declare).collect::<Vec<_>>();
    let file = root.join("projects.yaml");
    std::fs::write(&file, documents.join("---\n"))?;
    command::apply(&endpoint, &file).await?;
    let mut tokens = Vec::new();
    for batch in names.chunks(SETUP_CONCURRENCY) {
        let mut deployments = Vec::new();
        let mut created = Vec::new();
        for name in batch {
            deployments.push(deploy(&endpoint, name, definitions, model));
            created.push(create_token(&admin, name));
        }
        try_join_all(deployments).await?;
        tokens.extend(try_join_all(created).await?);
    }
    let owner = Security::create(root)?.enable_authentication(&admin).await?;
    // Only a deployment that an authenticated user creates has an owner.
    let options = [
        "--project",
        names[PROJECTS / 2].as_str(),
        "--token",
        owner.as_str(),
    ];
    command::run(
        &endpoint,
        &[&["deploy", "remove", NAME][..], &options[..]].concat(),
    )
    .await?;
    command::run(&endpoint, &[DEPLOY, &options[..]].concat()).await?;
    let member = Client::builder(&endpoint)
        .without_retries()
        .token(&tokens[PROJECTS / 2]);
    member.connect().await.context("connecting")
}

/// Defines the features in a project, and deploys the model there.
async fn deploy(endpoint: &str, project: &str, definitions: &Path, model: &Path) -> Result<()> {
    command::run_with(endpoint, &["apply", "--project", project, "-f"], definitions).await?;
    let inputs = model_inputs();
    let import = [
        "model",
        "import",
        NAME,
        "--project",
        project,
        "--inputs",
        &inputs,
        "--service",
        "scores",
        "--file",
    ];
    command::run_with(endpoint, &import, model).await?;
    command::run(endpoint, &[DEPLOY, &["--project", project][..]].concat()).await
}

async fn create_token(admin: &Client, project: &str) -> Result<String> {
    let secret = Secret::new(rand::random());
    let token = v1::CreateTokenRequest {
        name: project.to_owned(),
        role: "engineer".to_owned(),
        project: project.to_owned(),
        secret_sha256: secret.digest().to_string(),
        expires_at_micros: now_micros()? + HOUR,
        ..v1::CreateTokenRequest::default()
    };
    admin.access().create_token(token).await?;
    Ok(secret.reveal())
}

/// Sends the same requests through the client without projects and through the one with projects.
async fn compare(clients: [Client; 2]) -> Result<Measurements> {
    for client in &clients {
        push(&mut client.features(), "measures", rows::table()).await?;
    }
    let mut latencies = [Vec::new(), Vec::new()];
    for round in 0..=ROUNDS {
        let mut predictions = [Vec::new(), Vec::new()];
        for side in if round.is_multiple_of(2) { [0, 1] } else { [1, 0] } {
            let mut serving = clients[side].serving();
            for number in round * REQUESTS..(round + 1) * REQUESTS {
                let request = request(number);
                let started = Instant::now();
                let reply = serving.predict(request).await.context("predicting")?.into_inner();
                latencies[side].push(started.elapsed().as_secs_f64() * 1e3);
                predictions[side].extend(reply.predictions);
            }
        }
        ensure!(
            predictions[0].len() as u64 == REQUESTS && predictions[0] == predictions[1],
            "the nodes returned different predictions"
        );
        if round == 0 {
            latencies.iter_mut().for_each(Vec::clear);
        }
    }
    Ok(summarize(latencies))
}

/// A row that the prediction cache does not have.
fn request(number: u64) -> v1::PredictRequest {
    let (place, distance) = rows::request_row(number);
    let table = TableBuilder::default().texts("place", [place.as_str()]);
    v1::PredictRequest {
        deployment: NAME.to_owned(),
        rows: Some(table.numbers("distance", [Some(distance)]).build()),
        ..v1::PredictRequest::default()
    }
}

fn summarize(latencies: [Vec<f64>; 2]) -> Measurements {
    let [open, shared] = latencies.map(|mut values| {
        values.sort_by(f64::total_cmp);
        (percentile(&values, 0.5), percentile(&values, 0.99))
    });
    vec![
        ("open_p50_ms", open.0),
        ("open_p99_ms", open.1),
        ("projects_p50_ms", shared.0),
        ("projects_p99_ms", shared.1),
        ("projects_p50_percent", 100.0 * (shared.0 / open.0 - 1.0)),
        ("projects_p99_percent", 100.0 * (shared.1 / open.1 - 1.0)),
        ("target_percent", TARGET_PERCENT),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overhead_is_relative_to_the_node_without_projects() {
        let results = summarize([vec![8.0, 1.0, 2.0], vec![2.5, 6.0, 1.0]]);
        assert!(results.contains(&("projects_p50_percent", 25.0)));
        assert!(results.contains(&("projects_p99_percent", -25.0)));
    }
}
