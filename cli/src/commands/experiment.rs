//! `covey experiment`: named sets of runs.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, print_notice, timestamp_json};
use covey_proto::v1;
use covey_proto::v1::change_experiment_request::Change;

use crate::access::Access;

/// Subcommands of `covey experiment`.
#[derive(Debug, clap::Subcommand)]
pub enum Experiment {
    /// List experiments
    #[command(after_help = "Examples:\n  covey experiment list\n  covey experiment list --deleted")]
    List {
        /// Include deleted experiments, which can be restored for 30 days
        #[arg(long)]
        deleted: bool,
    },
    /// Delete an experiment and its runs. An MLflow client can restore them for 30 days
    #[command(after_help = "Examples:\n  covey experiment delete churn")]
    Delete {
        /// Name of the experiment
        name: String,
    },
}

impl Experiment {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        match self {
            Self::List { deleted } => {
                let request = v1::ListExperimentsRequest { deleted };
                let reply = client.tracking().list_experiments(request).await?.into_inner();
                listing(reply.experiments).print(access.output);
            }
            Self::Delete { name } => {
                let request = v1::ChangeExperimentRequest {
                    name: name.clone(),
                    change: Some(Change::Deleted(true)),
                };
                client.tracking().change_experiment(request).await?;
                print_notice(&format!("deleted `{name}`"));
            }
        }
        Ok(())
    }
}

fn listing(experiments: Vec<v1::Experiment>) -> Listing {
    let mut listing = Listing::new(&["id", "experiment", "tags", "created", "deleted"]);
    for experiment in experiments {
        let tags = experiment
            .tags
            .into_iter()
            .map(|(name, text)| (name, text.into()));
        listing.row([
            experiment.id.into(),
            experiment.name.into(),
            serde_json::Value::Object(tags.collect()),
            timestamp_json(experiment.created_at_micros),
            timestamp_json(experiment.deleted_at_micros.unwrap_or(0)),
        ]);
    }
    listing
}
