//! `covey apply`: applies YAML definitions. All files are read and checked before the first request.

mod local;
mod plan;

use std::path::PathBuf;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{self, Listing, Output, print_line, print_notice, warn};
use covey_cli_core::progress;
use covey_client::Client;
use covey_definitions::{Defined as _, Object, failure_status, is_unsupported};
use covey_proto::metadata::ALL_PROJECTS;
use covey_proto::v1;
use covey_state::TimeSpan;
use tokio::time::Instant;

use crate::access::Access;

/// Options of `covey apply`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey apply -f examples/flights --dry-run\n  \
    covey apply -f examples/flights/entities.yaml -f examples/flights/views.yaml\n  \
    covey apply -f definitions --project risk\n  \
    covey apply -f definitions --prune Deployment,Monitor --dry-run\n\n\
    Resources are applied in this order: Namespace, Project, Entity, FeatureView, Share,\n\
    FeatureService, Source, Model, Dataset, Training, Pipeline, Deployment, Monitor, AlertRule, Role,\n\
    RoleBinding, BatchPrediction, Job. Reapplying unchanged definitions has no effect.\n\n\
    Apply a Training after its Dataset's rows are ingested, and a Deployment after its model version\n\
    exists. A Model gets a new version only if its file, service or inputs have changed. File paths\n\
    are relative to the YAML file.")]
pub struct Apply {
    #[command(flatten)]
    definitions: Definitions,
    /// Show the changes without applying them, and fail if the cluster would reject any
    #[arg(long)]
    dry_run: bool,
}

/// Options of `covey plan`.
#[derive(Debug, clap::Args)]
pub struct Plan {
    #[command(flatten)]
    definitions: Definitions,
    /// Also replay the logged decisions of this much event time with each deployment that would be updated
    #[arg(long, value_name = "LENGTH")]
    replay: Option<TimeSpan>,
}

/// The options that `covey apply` and `covey plan` share.
#[derive(Debug, clap::Args)]
struct Definitions {
    /// YAML file, or directory of YAML files
    #[arg(short, long, value_name = "FILE_OR_DIR", required = true)]
    file: Vec<PathBuf>,
    /// Commit all entities, feature views and feature services together, or none of them
    #[arg(long)]
    atomic: bool,
    /// Remove resources of these kinds that are not defined in the files
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    prune: Vec<Prunable>,
}

/// A kind that can be pruned.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
#[value(rename_all = "PascalCase")]
enum Prunable {
    AlertRule,
    Monitor,
    Pipeline,
    Deployment,
    FeatureService,
    Source,
    Share,
    Project,
}

impl Apply {
    /// The command for this file or directory, with default options.
    pub(crate) fn for_path(file: PathBuf) -> Self {
        Self {
            definitions: Definitions {
                file: vec![file],
                atomic: false,
                prune: Vec::new(),
            },
            dry_run: false,
        }
    }

    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        if self.dry_run {
            // Scripts parse the standard output of a dry run, so it holds only the table.
            plan::run(&self.definitions, access, print_notice, None).await
        } else {
            self.definitions.apply(access).await
        }
    }
}

impl Plan {
    /// Prints what applying the definitions would do.
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        plan::run(&self.definitions, access, print_line, self.replay).await
    }
}

impl Definitions {
    /// The request for the files. They are validated here, so that errors are found without a cluster.
    fn load(&self, access: &Access) -> Result<v1::ApplyRequest, CliError> {
        let project = access.selected_project().unwrap_or_default();
        if !self.prune.is_empty() && project == ALL_PROJECTS {
            let message = "--prune cannot be used with the project `*`";
            return Err(CliError::usage(message, "select one project with --project"));
        }
        let objects = covey_definitions::load(&self.file)?;
        covey_definitions::reject_qualified_names(&objects, project)?;
        Ok(v1::ApplyRequest {
            definitions: objects.into_iter().map(covey_definitions::definition).collect(),
            project: project.to_owned(),
            atomic: self.atomic,
            prune: self.prune.iter().map(|kind| format!("{kind:?}")).collect(),
            ..Default::default()
        })
    }

    async fn apply(self, access: &Access) -> Result<(), CliError> {
        let mut request = self.load(access)?;
        let client = access.connect().await?;
        let steps = plan::plan(
            &client,
            &v1::ApplyRequest {
                compare_only: true,
                ..request.clone()
            },
        )
        .await?
        .steps;
        let mut removed = Vec::new();
        let mut reports = Vec::new();
        let outcome = apply_all(&client, &mut request, &mut removed, &mut reports).await;
        let mut listing = Listing::new(&["kind", "name", "change", "version"]);
        let applied = request
            .applied
            .iter()
            .map(|it| (&steps[it.position as usize], it.version));
        for (step, version) in applied.chain(removed.iter().map(|it| (it, 0))) {
            // A dataset is rebuilt if the same files have changed its features.
            let change = if step.version > 0 && step.version != version {
                "update"
            } else {
                &step.change
            };
            listing.row([
                step.kind.as_str().into(),
                step.name.as_str().into(),
                change.into(),
                output::version(version),
            ]);
        }
        if outcome.is_ok() || (access.output == Output::Table && !listing.is_empty()) {
            listing.print(access.output);
        }
        reports.iter().for_each(print_settings);
        // Checked last, because the files may also change the deployments.
        let objects: Vec<&Object> = objects(&request).collect();
        for applied in &request.applied {
            if let Some((model, alias)) = assigned_alias(objects[applied.position as usize]) {
                crate::takeover::confirm(&client, model, alias, applied.version).await;
            }
        }
        outcome.map_err(|error| {
            if listing.is_empty() {
                error
            } else {
                error.after_partial_change("earlier definitions were applied")
            }
        })
    }
}

/// Calls `Apply` until it is done. With a node of an earlier release, its steps run here.
async fn apply_all(
    client: &Client,
    request: &mut v1::ApplyRequest,
    removed: &mut Vec<v1::ApplyStep>,
    reports: &mut Vec<v1::SettingsReport>,
) -> Result<(), CliError> {
    loop {
        let spinner = progress::spinner("applying");
        let reply = match client.in_project("").definitions().apply(request.clone()).await {
            Err(status) if is_unsupported(&status) => {
                covey_definitions::apply(client, request, Instant::now() + client.timeout()).await
            }
            reply => reply.map(tonic::Response::into_inner),
        };
        spinner.finish_and_clear();
        let reply = reply?;
        reply.warnings.iter().for_each(|warning| warn(warning));
        request.applied.extend(reply.applied);
        removed.extend(reply.removed);
        reports.extend(reply.settings);
        if let Some(failure) = reply.failure {
            return Err(failure_status(failure).into());
        }
        let delegated = (0..)
            .zip(objects(request))
            .find(|(position, _)| reply.delegated == Some(*position));
        if let Some((position, object)) = delegated {
            let version = local::apply(client, object)
                .await
                .map_err(|error| error.during(&object.title()))?;
            request.applied.push(v1::AppliedDefinition { position, version });
        }
        if reply.done {
            return Ok(());
        }
    }
}

fn objects(request: &v1::ApplyRequest) -> impl Iterator<Item = &Object> {
    request.definitions.iter().filter_map(|it| it.object.as_ref())
}

/// The model and the alias that an object points to its version.
fn assigned_alias(object: &Object) -> Option<(&str, &str)> {
    match object {
        Object::Model(model) => Some((&model.name, model.alias.as_deref()?)),
        Object::Training(job) => job.spec.as_ref().map(|spec| (&*spec.model, &*spec.alias)),
        _ => None,
    }
}

fn print_settings(report: &v1::SettingsReport) {
    for it in &report.warnings {
        warn(&format!(
            "{} `{}`: {}: {}\n  next: {}",
            it.kind, it.name, it.field, it.problem, it.fix
        ));
    }
    if report.incomplete {
        print_notice("some definitions were not checked for settings without effect; run `covey doctor`");
    }
}
