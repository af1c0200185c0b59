//! `covey delete`: permanently deletes an object that nothing depends on.

use covey_cli_core::error::CliError;
use covey_cli_core::output::print_notice;
use covey_proto::metadata::ALL_PROJECTS;
use covey_proto::v1;

use super::project;
use crate::access::Access;

/// Options of `covey delete`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  covey delete model fraud@3\n  covey delete dataset payments\n  covey delete view payments\n\n\
    A deletion is rejected while other objects depend on the object; see `covey lineage`."
)]
pub struct Delete {
    /// Kind of object
    kind: Kind,
    /// Name of the object. For a dataset or model, NAME@VERSION deletes one version and NAME deletes all. For a share, its view
    name: String,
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
            Kind::Share => project::unshare(&client, &self.name).await,
            Kind::Project => project::delete(&client, &self.name).await,
        };
        deleted?;
        let prefix = if matches!(self.kind, Kind::Share) {
            "the share of "
        } else {
            ""
        };
        print_notice(&format!("deleted {prefix}`{}`", self.name));
        Ok(())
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
