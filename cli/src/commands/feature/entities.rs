//! Reads the entities that a command names with `--entity` or `--file`.

use std::path::PathBuf;

use covey_cli_core::error::CliError;
use covey_client::Client;
use covey_proto::convert::table;
use covey_proto::v1;
use covey_state::DataType;
use covey_state::access::project::local_name;

use super::{Rows, catalog, join_key_types};
use crate::commands::input::FormatFlags;

/// Returns one row per entity, with the join keys typed as in the catalog. A key whose type differs between entities is a string,
/// which the node converts for each of them.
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
    let catalog = catalog(client).await?;
    let mut types = join_key_types(&catalog);
    let keys = catalog.entities.iter().flat_map(|entity| &entity.join_keys);
    let strings = keys.filter(|key| key.data_type() == v1::DataType::String);
    types.extend(strings.map(|key| (key.name.clone(), DataType::String)));
    for entity in &catalog.entities {
        let owner = local_name(&entity.name);
        for key in &entity.join_keys {
            if let Some(data_type) = types.get(&key.name).copied() {
                for prefix in [owner, "*"] {
                    types.entry(format!("{prefix}.{}", key.name)).or_insert(data_type);
                }
            }
        }
    }
    let batch = rows.read(types)?;
    Ok(table::to_wire(batch.names, batch.columns))
}
