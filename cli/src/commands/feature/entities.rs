//! Reads the entities that a command names with `--entity` or `--file`.

use std::path::PathBuf;

use covey_cli_core::error::CliError;
use covey_client::Client;
use covey_proto::convert::table;
use covey_proto::v1;

use super::{Rows, catalog, join_key_types};
use crate::commands::input::FormatFlags;

/// Returns one row per entity, with the join keys typed as in the catalog.
pub(super) async fn read_entities(
    client: &Client,
    entity: Vec<(String, String)>,
    file: Option<PathBuf>,
    format: FormatFlags,
) -> Result<v1::Table, CliError> {
    let rows = Rows {
        row: entity,
        file,
        as_of: None,
        consistency: None,
        format,
    };
    let batch = rows.read(join_key_types(&catalog(client).await?))?;
    Ok(table::to_wire(batch.names, batch.columns))
}
