//! `covey feature grant` and `covey feature revoke`: edit the `model_readers` of a column.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Output, print_notice, warn};
use covey_client::Client;
use covey_proto::v1;

/// A PII column.
#[derive(Debug, clap::Args)]
pub struct GrantedColumn {
    /// Name of the feature view
    view: String,
    /// Name of a column that is marked `pii`
    column: String,
}

impl GrantedColumn {
    /// Adds projects to the column's grantees.
    pub(super) async fn grant(
        self,
        client: &Client,
        to: Vec<String>,
        output: Output,
    ) -> Result<(), CliError> {
        let (mut view, version, position) = self.find(client).await?;
        let readers = &mut view.columns[position].model_readers;
        for project in to {
            if !readers.contains(&project) {
                readers.push(project);
            }
        }
        self.apply(client, view, version, position, output).await
    }

    /// Removes projects from the column's grantees.
    pub(super) async fn revoke(
        self,
        client: &Client,
        from: Vec<String>,
        output: Output,
    ) -> Result<(), CliError> {
        let (mut view, version, position) = self.find(client).await?;
        let readers = &mut view.columns[position].model_readers;
        if let Some(project) = from.iter().find(|project| !readers.contains(project)) {
            return Err(self.reject(format!(
                "column `{}` is not granted to project `{project}`",
                self.column
            )));
        }
        readers.retain(|project| !from.contains(project));
        let request = v1::CheckDefinitionsRequest {
            views: vec![view.clone()],
            ..v1::CheckDefinitionsRequest::default()
        };
        let plan = client.definitions().plan_definitions(request).await?.into_inner();
        self.apply(client, view, version, position, output).await?;
        for warning in plan.settings.unwrap_or_default().warnings {
            warn(&warning.problem);
        }
        Ok(())
    }

    /// The view's definition and schema version, and the position of the column.
    async fn find(&self, client: &Client) -> Result<(v1::FeatureView, u32, usize), CliError> {
        let catalog = super::catalog(client).await?;
        let (installed, view) = super::find_view(&catalog, &self.view)?;
        let position = view.columns.iter().position(|it| it.name == self.column);
        let missing = || self.reject(format!("view `{}` has no column `{}`", self.view, self.column));
        Ok((
            view.clone(),
            installed.schema_version,
            position.ok_or_else(missing)?,
        ))
    }

    async fn apply(
        &self,
        client: &Client,
        view: v1::FeatureView,
        version: u32,
        position: usize,
        output: Output,
    ) -> Result<(), CliError> {
        let readers = view.columns[position].model_readers.clone();
        let request = v1::ApplyCatalogRequest {
            views: vec![view],
            expected_version: Some(version),
            ..v1::ApplyCatalogRequest::default()
        };
        let reply = client.features().apply_catalog(request).await?.into_inner();
        // A server of an earlier release ignores the field, so the view keeps its version.
        let is_unchanged = reply.applied.iter().all(|it| it.version == u64::from(version));
        let (stored, _, position) = self.find(client).await?;
        if is_unchanged && stored.columns[position].model_readers != readers {
            let message = "the server has not stored `model_readers`";
            return Err(CliError::rejected(message, "see `covey upgrade status`"));
        }
        print_notice(&format!(
            "if a file defines this view, set `model_readers: [{}]` on the column there too",
            readers.join(", ")
        ));
        Card::default()
            .with("view", self.view.clone())
            .with("column", self.column.clone())
            .with("model readers", readers)
            .print(output);
        Ok(())
    }

    fn reject(&self, message: String) -> CliError {
        CliError::rejected(message, format!("see `covey feature show {}`", self.view))
    }
}
