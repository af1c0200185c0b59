//! Uploads the examples for a training set.

use std::path::Path;

use covey_cli_core::error::CliError;
use covey_client::Client;
use covey_files::{ColumnSelection, UndeclaredColumns};
use covey_proto::v1;
use covey_state::DataType;

use crate::commands::feature::{catalog, request_types};
use crate::commands::table_upload;

/// The column roles in a file of examples.
pub(super) struct Examples<'a> {
    pub(super) service: &'a str,
    pub(super) timestamp: &'a str,
    pub(super) label: Option<&'a str>,
}

impl Examples<'_> {
    /// Uploads a file of examples as Parquet. The label gets the narrowest type that holds all of its values.
    pub(super) async fn upload(&self, client: &Client, path: &Path) -> Result<v1::Artifact, CliError> {
        let mut types = request_types(&catalog(client).await?, self.service);
        types.insert(self.timestamp.to_owned(), DataType::Timestamp);
        let columns = ColumnSelection {
            types,
            renames: self
                .label
                .iter()
                .map(|&label| (label.to_owned(), label.to_owned()))
                .collect(),
            undeclared: UndeclaredColumns::Ignore,
        };
        table_upload::upload(client, path, columns).await
    }
}
