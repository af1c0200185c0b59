//! `covey delete`: permanently deletes an object that nothing depends on, or revokes a share.

use covey_cli_core::error::CliError;
use covey_cli_core::output::print_notice;
use covey_client::Client;
use covey_proto::metadata::ALL_PROJECTS;
use covey_proto::v1;
use covey_state::access::project::SEPARATOR;

use super::project;
use crate::access::Access;

/// Options of `covey delete`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  covey delete model fraud@3\n  covey delete dataset payments\n  covey delete view payments\n  \
    covey delete share cards --from ads --force\n\n\
    A deletion is rejected while other objects depend on the object; see `covey lineage`."
)]
pub struct Delete {
    /// Kind of object
    kind: Kind,
    /// Name of the object. For a dataset or model, NAME@VERSION deletes one version and NAME deletes all. For a share, its view
    name: String,
    /// End a share only for these projects [default: all]
    #[arg(long, value_name = "PROJECTS", value_delimiter = ',')]
    from: Vec<String>,
    /// Revoke a share even if other projects depend on it. Their objects fail until the view is shared again
    #[arg(long)]
    force: bool,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Kind {
    Namespace,
    Entity,
    View,
    Dataset,
    Model,
    Share,
    Project,
}

impl Delete {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        if !matches!(self.kind, Kind::Share) && (self.force || !self.from.is_empty()) {
            let message = "--force and --from apply only to a share";
            return Err(CliError::usage(
                message,
                "delete the object's dependents first; see `covey lineage`",
            ));
        }
        let request = v1::DeleteRequest {
            name: self.name.clone(),
        };
        let client = access.connect().await?;
        let mut definitions = client.definitions();
        let deleted = match self.kind {
            Kind::Namespace => {
                // The selected project may have been deleted just before its namespace.
                let mut definitions = client.in_project(ALL_PROJECTS).definitions();
                definitions.delete_namespace(request).await.map(drop)
            }
            Kind::Entity => definitions.delete_entity(request).await.map(drop),
            Kind::View => definitions.delete_view(request).await.map(drop),
            Kind::Dataset => definitions.delete_dataset(versioned(&self.name)?).await.map(drop),
            Kind::Model => definitions.delete_model(versioned(&self.name)?).await.map(drop),
            Kind::Share => return self.end_share(&client).await,
            Kind::Project => project::delete(&client, &self.name).await,
        };
        deleted?;
        print_notice(&format!("deleted `{}`", self.name));
        Ok(())
    }

    async fn end_share(&self, client: &Client) -> Result<(), CliError> {
        let request = v1::ShareViewRequest {
            share: Some(v1::Share {
                view: self.name.clone(),
                projects: self.remaining_receivers(client).await?,
                dependents: None,
            }),
            force: self.force,
        };
        let share = client.projects().share_view(request).await?.into_inner();
        let receivers = if self.from.is_empty() {
            String::new()
        } else {
            format!(" with `{}`", self.from.join("`, `"))
        };
        print_notice(&format!("deleted the share of `{}`{receivers}", self.name));
        if let Some(count) = share.dependents.filter(|count| *count > 0) {
            print_notice(&format!("dependents that lost access to the view: {count}"));
        }
        Ok(())
    }

    /// The projects that keep the share.
    async fn remaining_receivers(&self, client: &Client) -> Result<Vec<String>, CliError> {
        if self.from.is_empty() {
            return Ok(Vec::new());
        }
        // A project lists its own views without a qualifier.
        let (shares, view) = match self.name.split_once(SEPARATOR) {
            Some((owner, local)) => (project::shares(&client.in_project(owner)).await?, local),
            None => (project::shares(client).await?, self.name.as_str()),
        };
        let share = shares.into_iter().find(|it| it.view == view);
        let mut receivers = share.map(|it| it.projects).unwrap_or_default();
        if let Some(unknown) = self.from.iter().find(|it| !receivers.contains(it)) {
            let message = format!(
                "--from names `{unknown}`, with which view `{}` is not shared",
                self.name
            );
            return Err(CliError::rejected(message, "see `covey project show`"));
        }
        receivers.retain(|it| !self.from.contains(it));
        Ok(receivers)
    }
}

fn versioned(text: &str) -> Result<v1::DeleteVersionedRequest, CliError> {
    let (name, version) = text
        .split_once('@')
        .map_or((text, None), |(name, version)| (name, Some(version)));
    let invalid = |_| {
        CliError::usage(
            format!("`{text}` has no version number after `@`"),
            "write NAME or NAME@VERSION",
        )
    };
    Ok(v1::DeleteVersionedRequest {
        name: name.to_owned(),
        version: version.map(str::parse).transpose().map_err(invalid)?,
    })
}
