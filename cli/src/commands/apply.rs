//! `covey apply`: applies YAML definitions. All files are read and checked before the first request.

mod compare;
mod execute;
mod plan;
mod project;
mod prune;
mod settings;

use std::path::PathBuf;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output, print_line, print_notice};

use crate::access::Access;
use crate::definition::{self, Object};

use covey_client::Client;
use covey_proto::metadata::ALL_PROJECTS;

use prune::Prunable;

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

/// The options that `covey apply` and `covey plan` share.
#[derive(Debug, clap::Args)]
pub struct Definitions {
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
            plan::run(&self.definitions, access, print_notice).await
        } else {
            self.definitions.apply(access).await
        }
    }
}

impl Definitions {
    /// Prints what applying the definitions would do.
    pub(crate) async fn plan(self, access: &Access) -> Result<(), CliError> {
        plan::run(&self, access, print_line).await
    }

    /// The defined objects, sorted by kind.
    fn load(&self, access: &Access) -> Result<Vec<Object>, CliError> {
        if !self.prune.is_empty() && access.selected_project() == Some(ALL_PROJECTS) {
            let message = "--prune cannot be used with the project `*`";
            return Err(CliError::usage(message, "select one project with --project"));
        }
        let mut objects: Vec<Object> = Vec::new();
        for path in &self.file {
            objects.extend(definition::load(path)?);
        }
        objects.sort_by_key(Object::kind);
        definition::reject_duplicates(&objects)?;
        project::reject_qualified_names(&objects, access.selected_project())?;
        Ok(objects)
    }

    async fn apply(self, access: &Access) -> Result<(), CliError> {
        let objects = self.load(access)?;
        let client = access.connect().await?;
        let changes = compare::changes(&client, &objects).await?;
        settings::print(&settings::plan_readers(&client, &objects, self.atomic).await);
        let mut listing = Listing::new(&["kind", "name", "change", "version"]);
        let (mut applied, mut moves) = (Vec::new(), Vec::new());
        let mut outcome = execute::apply_objects(&client, &objects, self.atomic, |position, version| {
            let object = &objects[position];
            applied.extend(settings::applied(object, version));
            moves.extend(assigned_alias(object).map(|(model, alias)| (model, alias, version)));
            listing.row([
                object.kind().name().into(),
                object.name().into(),
                changes[position].resulting_in(version).text().into(),
                covey_cli_core::output::version(version),
            ]);
        })
        .await;
        if outcome.is_ok() {
            outcome = self.prune_undefined(&client, &objects, &mut listing).await;
        }
        if outcome.is_ok() || (access.output == Output::Table && !listing.is_empty()) {
            listing.print(access.output);
        }
        if outcome.is_ok() {
            settings::check(&client, applied).await;
        }
        // Checked last, because the files may also change the deployments.
        for (model, alias, version) in moves {
            crate::takeover::confirm(&client, model, alias, version).await;
        }
        outcome.map_err(|error| {
            if listing.is_empty() {
                error
            } else {
                error.after_partial_change("earlier definitions were applied")
            }
        })
    }

    /// Removes and lists the objects that the files do not define.
    async fn prune_undefined(
        &self,
        client: &Client,
        objects: &[Object],
        listing: &mut Listing,
    ) -> Result<(), CliError> {
        if self.prune.is_empty() {
            return Ok(());
        }
        for object in prune::find_undefined(client, &self.prune, objects).await? {
            prune::remove(client, &object).await?;
            let (kind, name) = (object.kind().name(), object.name());
            listing.row([
                kind.into(),
                name.into(),
                REMOVED.into(),
                covey_cli_core::output::version(0),
            ]);
        }
        Ok(())
    }
}

/// The model and the alias that an object points to its version.
fn assigned_alias(object: &Object) -> Option<(&str, &str)> {
    if let Object::Model(import) = object {
        Some((&import.model, import.alias.as_deref()?))
    } else if let Object::Training(_, spec) = object {
        Some((&spec.model, &spec.alias))
    } else {
        None
    }
}

/// The change label for pruned objects.
const REMOVED: &str = "remove";
