//! `covey delete`: permanently deletes an object that nothing depends on.

use covey_cli_core::error::CliError;
use covey_cli_core::output::print_notice;
use covey_proto::v1;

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
    /// Name of the object. For a dataset or model, NAME@VERSION deletes one version and NAME deletes all
    name: String,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Kind {
    Namespace,
    Entity,
    View,
    Dataset,
    Model,
}

impl Delete {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let request = v1::DeleteRequest {
            name: self.name.clone(),
        };
        let client = access.connect().await?;
        match self.kind {
            Kind::Namespace => client.definitions().delete_namespace(request).await?,
            Kind::Entity => client.definitions().delete_entity(request).await?,
            Kind::View => client.definitions().delete_view(request).await?,
            Kind::Dataset => {
                client
                    .definitions()
                    .delete_dataset(versioned(&self.name)?)
                    .await?
            }
            Kind::Model => client.definitions().delete_model(versioned(&self.name)?).await?,
        };
        print_notice(&format!("deleted `{}`", self.name));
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
