//! `covey model`: shows models, their immutable versions, and the aliases that point to versions.

pub(super) mod alias;
mod copy;
mod evaluate;
mod export;
mod external;
mod import;
mod report;
mod typed;

use std::path::PathBuf;

use covey_ml::algorithm::ALGORITHMS;
use covey_proto::v1;
use covey_proto::v1::get_version_request::Which;
use serde_json::{Map, Value as Json};

pub(crate) use external::External;
pub(crate) use import::Import;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, print_notice, timestamp_json, version};
use covey_client::Client;

use super::{artifact, dataset::VersionedName};
use crate::access::Access;
use crate::metrics;

/// Subcommands of `covey model`.
#[derive(Debug, clap::Subcommand)]
pub enum Model {
    /// List models
    #[command(after_help = "Examples:\n  covey model list")]
    List,
    /// Show a model version's inputs, metrics, lineage, artifacts and current deployments
    #[command(
        after_help = "Examples:\n  covey model show flight_delay@2\n  covey model show flight_delay --alias champion"
    )]
    Show(VersionChoice),
    /// Show a model version's evaluation report: metrics, calibration, feature importance and worst-performing slices
    #[command(after_help = "Examples:\n  covey model report flight_delay@2\n  \
        covey model report flight_delay --alias champion --output json\n\n\
        The report is computed at the end of training on the holdout set, or on the training set if no\n\
        rows were held out.")]
    Report(VersionChoice),
    /// Compute a model version's metrics on a dataset
    #[command(
        after_help = "Examples:\n  covey model evaluate flight_delay@2 --dataset april\n  \
        covey model evaluate flight_delay --alias champion --dataset april@1\n\n\
        The dataset must have been built with the feature definitions that the version reads."
    )]
    Evaluate(evaluate::Evaluate),
    /// List the versions of a model
    #[command(after_help = "Examples:\n  covey model versions flight_delay")]
    Versions {
        /// Name of the model
        model: String,
    },
    /// Manage model aliases and view their history
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey model alias set flight_delay champion 2\n  \
            covey model alias history flight_delay champion"
    )]
    Alias(alias::Alias),
    /// Register a model file or an external model server as a new version
    #[command(after_help = "Examples:\n  \
        covey model import flight_delay --file model.ubj --service flight_delay --alias champion\n  \
        covey model import flight_delay --file model.txt --inputs wind_speed,hour,distance --reference training.parquet\n  \
        covey model import eta --inputs distance,city:text --with server.py --command python3 server.py {port}\n  \
        covey model import eta --inputs distance,city:text --image eta:2 --command serve --listen unix:{socket}\n\n\
        The format is detected from the file's contents. Predictions match those of the original library.\n\
        Commands and container images run only on nodes started with --allow-external-models.")]
    Import(import::Import),
    /// Export a model version trained by Covey to LightGBM or ONNX format
    #[command(
        after_help = "Examples:\n  covey model export flight_delay@2 --format lightgbm --to model.txt\n  \
        covey model export flight_delay@2 --format onnx --to model.onnx\n\n\
        The LightGBM format supports boosted trees. Load it with `Booster(model_file=\"model.txt\")` to\n\
        get the same predictions as Covey. The ONNX format supports all tree models, and matches to seven\n\
        digits in ONNX Runtime. Each feature is a separate ONNX input, and numeric inputs are doubles."
    )]
    Export(export::Export),
    /// Copy a model version to another cluster, with its artifacts, report, reference profile and lineage
    Copy(copy::Transfer),
    /// Download a model version's artifacts
    #[command(after_help = "Examples:\n  covey model download flight_delay@2 --to model-files")]
    Download {
        #[command(flatten)]
        which: VersionChoice,
        /// Output directory
        #[arg(long, default_value = ".", value_name = "DIR")]
        to: PathBuf,
    },
}

/// A version of a model, by number or by alias.
#[derive(Debug, clap::Args)]
pub struct VersionChoice {
    /// Model, as MODEL or MODEL@VERSION. Uses the latest version unless a version or --alias is given
    model: VersionedName,
    /// Use the version that this alias points to
    #[arg(long)]
    alias: Option<String>,
}

impl Model {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        match self {
            Self::List => {
                let reply = client
                    .registry()
                    .list_models(v1::ListModelsRequest {})
                    .await?
                    .into_inner();
                models(&reply.models).print(access.output);
            }
            Self::Show(which) => {
                let version = which.find(&client).await?;
                let deployments = deployments_of(&client, &version).await?;
                card(&version, access.output)
                    .with("deployments", deployments)
                    .print(access.output);
            }
            Self::Report(which) => report::print(&client, which, access.output).await?,
            Self::Evaluate(evaluate) => evaluate.run(&client, access.output).await?,
            Self::Versions { model } => {
                versions(&all_versions(&client, &model).await?, access.output).print(access.output)
            }
            Self::Import(import) => {
                if let Some(option) = import.external.misplaced() {
                    print_notice(&format!(
                        "`{option}` is passed to the command, because --command consumes all remaining arguments"
                    ));
                }
                let version = import.register(&client).await?;
                card(&version, access.output).print(access.output);
                let alias = import.alias.as_deref().unwrap_or_default();
                crate::takeover::confirm(&client, &version.model, alias, version.number).await;
            }
            Self::Export(export) => export.run(&client).await?,
            Self::Copy(transfer) => transfer.run(&client, access).await?,
            Self::Alias(alias) => alias.run(&client, access.output).await?,
            Self::Download { which, to } => {
                let found = which.find(&client).await?;
                artifact::check_pii_access("the version", &found.personal)?;
                std::fs::create_dir_all(&to).map_err(|error| CliError::file(&to, &error))?;
                for file in found.spec.unwrap_or_default().artifacts {
                    let name = std::path::Path::new(&file.name)
                        .file_name()
                        .unwrap_or("artifact".as_ref());
                    let path = to.join(name);
                    artifact::download(&client, &file, &path).await?;
                    print_notice(&format!("{} bytes in {}", file.bytes, path.display()));
                }
            }
        }
        Ok(())
    }
}

impl VersionChoice {
    async fn find(self, client: &Client) -> Result<v1::ModelVersion, CliError> {
        let model = self.model.name;
        let which = match (self.model.version, self.alias) {
            (0, None) => {
                let newest = all_versions(client, &model)
                    .await?
                    .into_iter()
                    .max_by_key(|version| version.number);
                return newest.ok_or_else(|| {
                    CliError::rejected(
                        format!("model `{model}` has no version"),
                        "create one with `covey train`",
                    )
                });
            }
            (0, Some(alias)) => Which::Alias(alias),
            (number, None) => Which::Number(number),
            (_, Some(_)) => {
                return Err(CliError::usage(
                    "both a version and an alias are given",
                    "leave one out",
                ));
            }
        };
        version_of(client, &model, which).await
    }
}

pub(crate) async fn version_of(
    client: &Client,
    model: &str,
    which: Which,
) -> Result<v1::ModelVersion, CliError> {
    let request = v1::GetVersionRequest {
        model: model.to_owned(),
        which: Some(which),
    };
    Ok(client.registry().get_version(request).await?.into_inner())
}

/// The names of the deployments that have a replica serving this version.
async fn deployments_of(client: &Client, version: &v1::ModelVersion) -> Result<Vec<Json>, CliError> {
    let request = v1::ListDeploymentsRequest::default();
    let reply = match client.serving().list_deployments(request).await {
        // The caller may describe no deployment.
        Err(status) if status.code() == tonic::Code::PermissionDenied => return Ok(Vec::new()),
        reply => reply?.into_inner(),
    };
    let serve = |deployment: v1::Deployment| {
        let spec = deployment.spec.filter(|spec| spec.model == version.model)?;
        let mut replicas = deployment.replicas.iter();
        let serves = replicas.any(|replica| replica.version == version.number);
        serves.then(|| Json::from(spec.name))
    };
    Ok(reply.deployments.into_iter().filter_map(serve).collect())
}

async fn all_versions(client: &Client, model: &str) -> Result<Vec<v1::ModelVersion>, CliError> {
    let request = v1::ListVersionsRequest {
        model: model.to_owned(),
    };
    Ok(client
        .registry()
        .list_versions(request)
        .await?
        .into_inner()
        .versions)
}

fn models(models: &[v1::Model]) -> Listing {
    let mut listing = Listing::new(&["model", "newest", "aliases", "created", "description"]);
    for model in models {
        let aliases: Map<String, Json> = model
            .aliases
            .iter()
            .map(|(alias, number)| (alias.clone(), (*number).into()))
            .collect();
        listing.row([
            model.name.clone().into(),
            version(model.newest_version),
            aliases.into(),
            timestamp_json(model.created_at_micros),
            model.description.clone().into(),
        ]);
    }
    listing
}

/// Whether Covey trained the version, in this cluster or in the one that it was copied from.
fn is_trained(spec: &v1::VersionSpec) -> bool {
    ALGORITHMS.iter().any(|known| known.name == spec.algorithm)
}

/// Whether an imported version was compared with the original model; null for one that Covey trained.
fn verification(spec: &v1::VersionSpec) -> Json {
    match &spec.verification {
        Some(result) if result.rows == 0 => "unverified (declared nondeterministic)".into(),
        Some(result) => {
            let difference = match result.largest_difference {
                0.0 => "0".to_owned(),
                difference => format!("{difference:.1e}"),
            };
            format!("verified ({} rows, largest difference {difference})", result.rows).into()
        }
        None if is_trained(spec) => Json::Null,
        None => "unverified".into(),
    }
}

fn versions(versions: &[v1::ModelVersion], output: Output) -> Listing {
    let mut listing = Listing::new(&[
        "version",
        "algorithm",
        "dataset",
        "evaluation",
        "metrics",
        "verification",
        "created",
        "by",
    ]);
    for version in versions {
        let spec = version.spec.clone().unwrap_or_default();
        let (holdout, _) = metrics::split(&spec.metrics, output);
        let all = metrics::format(&spec.metrics, output);
        let (evaluation, shown) = match (is_trained(&spec), holdout.contains_key("rows"), output) {
            (false, ..) => ("", all),
            (true, false, _) => ("in-sample", all),
            (true, true, Output::Table) => ("holdout", holdout),
            (true, true, Output::Json) => ("in-sample, except holdout_*", all),
        };
        listing.row([
            version.number.into(),
            spec.algorithm.clone().into(),
            dataset_text(&spec).into(),
            evaluation.into(),
            shown.into(),
            verification(&spec),
            timestamp_json(version.created_at_micros),
            version.created_by.clone().into(),
        ]);
    }
    listing
}

fn dataset_text(spec: &v1::VersionSpec) -> String {
    match &spec.lineage {
        Some(lineage) if !lineage.dataset.is_empty() => {
            format!("{}@{}", lineage.dataset, lineage.dataset_version)
        }
        _ => String::new(),
    }
}

fn card(version: &v1::ModelVersion, output: Output) -> Card {
    let spec = version.spec.clone().unwrap_or_default();
    let lineage = spec.lineage.clone().unwrap_or_default();
    let inputs: Vec<Json> = spec
        .signature
        .iter()
        .map(|field| field.name.clone().into())
        .collect();
    let files: Map<String, Json> = spec
        .artifacts
        .iter()
        .map(|file| (file.name.clone(), file.sha256.clone().into()))
        .collect();
    let views: Map<String, Json> = lineage
        .view_versions
        .iter()
        .map(|(view, number)| (view.clone(), (*number).into()))
        .collect();
    let card = Card::default()
        .with("model", version.model.clone())
        .with("version", version.number)
        .with("algorithm", spec.algorithm.clone())
        .with("service", spec.service.clone())
        .with(
            "service revision",
            covey_cli_core::output::version(spec.service_revision),
        )
        .with("inputs", inputs)
        .with("classes", spec.classes.clone());
    let card = typed::describe(card, &spec);
    let card = match lineage.training.filter(|it| !it.masked.is_empty()) {
        Some(training) => card.with("masked inputs", training.masked),
        None => card,
    };
    let card = if is_trained(&spec) {
        metrics::with_training_metrics(card, &spec.metrics, output)
    } else {
        card.with("verification", verification(&spec))
            .with("metrics", metrics::format(&spec.metrics, output))
    };
    card.with("dataset", dataset_text(&spec))
        .with("schema versions", views)
        .with("job", lineage.job)
        .with("files", files)
        .with("created", timestamp_json(version.created_at_micros))
        .with("by", version.created_by.clone())
}
