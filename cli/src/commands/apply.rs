//! `covey apply`: applies YAML definitions. All files are read and checked before the first request.

mod compare;
mod execute;
mod prune;
mod validate;

use std::path::PathBuf;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output, print_notice};

use crate::access::Access;
use crate::definition::{self, Object};

use covey_client::Client;
pub(crate) use execute::apply_objects;

use prune::Prunable;

/// Options of `covey apply`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey apply -f examples/flights --dry-run\n  \
    covey apply -f examples/flights/entities.yaml -f examples/flights/views.yaml\n  \
    covey apply -f definitions\n  \
    covey apply -f definitions --prune Deployment,Monitor --dry-run\n\n\
    Resources are applied in this order: Namespace, Entity, FeatureView, FeatureService, Source,\n\
    Model, Dataset, Training, Pipeline, Deployment, Monitor, AlertRule, Role, RoleBinding,\n\
    BatchPrediction, Job. Reapplying unchanged definitions has no effect.\n\n\
    Apply a Training after its Dataset's rows are ingested, and a Deployment after its model version\n\
    exists. A Model gets a new version only if its file, service or inputs have changed. File paths\n\
    are relative to the YAML file.")]
pub struct Apply {
    /// YAML file, or directory of YAML files
    #[arg(short, long, value_name = "FILE_OR_DIR", required = true)]
    file: Vec<PathBuf>,
    /// Show the changes without applying them, and fail if the cluster would reject any
    #[arg(long)]
    dry_run: bool,
    /// Remove resources of these kinds that are not defined in the files
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    prune: Vec<Prunable>,
}

impl Apply {
    /// The command for this file or directory, with default options.
    pub(crate) fn for_path(file: PathBuf) -> Self {
        Self {
            file: vec![file],
            dry_run: false,
            prune: Vec::new(),
        }
    }

    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let mut objects: Vec<Object> = Vec::new();
        for path in &self.file {
            objects.extend(definition::load(path)?);
        }
        objects.sort_by_key(Object::kind);
        definition::reject_duplicates(&objects)?;
        if self.dry_run {
            return dry_run(&objects, &self.prune, access).await;
        }
        let client = access.connect().await?;
        let changes = compare::changes(&client, &objects).await?;
        let mut listing = Listing::new(&["kind", "name", "change", "version"]);
        let mut outcome = apply_objects(&client, &objects, |position, version| {
            let object = &objects[position];
            listing.row([
                object.kind().name().into(),
                object.name().into(),
                changes[position].text().into(),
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
        outcome.map_err(|error| match listing.is_empty() {
            true => error,
            false => error.after_partial_change("earlier definitions were applied"),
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

/// The change label for pruned objects.
const REMOVED: &str = "remove";

/// Prints what would change; if the cluster cannot be reached, prints what the files define.
async fn dry_run(objects: &[Object], prune: &[Prunable], access: &Access) -> Result<(), CliError> {
    let (mut undefined, mut validation) = (Vec::new(), Ok(()));
    let changes = match access.connect().await {
        Ok(client) => {
            if !prune.is_empty() {
                undefined = prune::find_undefined(&client, prune, objects).await?;
            }
            validation = validate::validate_objects(&client, objects).await;
            compare::changes(&client, objects).await?
        }
        Err(error) if error.is_unavailable() => {
            print_notice("no cluster was reached, so the definitions were only validated locally");
            vec![compare::Change::Unknown; objects.len()]
        }
        Err(error) => return Err(error),
    };
    let mut listing = Listing::new(&["kind", "name", "change"]);
    for (object, change) in objects.iter().zip(changes) {
        listing.row([
            object.kind().name().into(),
            object.name().into(),
            change.text().into(),
        ]);
    }
    for object in undefined {
        listing.row([object.kind().name().into(), object.name().into(), REMOVED.into()]);
    }
    listing.print(access.output);
    validation
}
