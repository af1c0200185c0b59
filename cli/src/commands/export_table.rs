//! The options that direct an export to a database table.

use covey_cli_core::error::CliError;
use covey_proto::v1;
use covey_sources::database::TableName;

#[derive(Debug, Clone, clap::Args)]
pub struct TableFlags {
    /// Export to this TABLE or SCHEMA.TABLE, which is created if it is missing. The export location is then a database, such as
    /// postgresql://HOST:PORT/NAME. Repeating the export adds no rows
    #[arg(long, value_name = "TABLE", requires = "export_to")]
    table: Option<String>,
    /// Connection that holds the database's credentials, from the node's --connections file
    #[arg(long, value_name = "NAME", requires = "table")]
    connection: Option<String>,
    /// Replace all rows of the database table instead of appending
    #[arg(long, requires = "table")]
    replace: bool,
}

impl TableFlags {
    /// The request for `--export-to`, if it is given. Clap waives `requires` if another option conflicts with that one.
    pub(crate) fn optional_request(
        &self,
        location: Option<&str>,
    ) -> Result<Option<v1::ExportOutputRequest>, CliError> {
        if location.is_none() && self.table.is_some() {
            return Err(CliError::usage(
                "--table needs --export-to",
                "give the database in --export-to",
            ));
        }
        // Otherwise the node would reject it only after the job.
        if let Some(Err(reason)) = self.table.as_deref().map(str::parse::<TableName>) {
            return Err(CliError::usage(reason, "correct --table"));
        }
        Ok(location.map(|it| self.request(it)))
    }

    /// A request for this destination, without its output.
    pub(crate) fn request(&self, location: &str) -> v1::ExportOutputRequest {
        let table = self.table.clone().map(|name| v1::ExportTable {
            name,
            connection: self.connection.clone().unwrap_or_default(),
            replace: self.replace,
        });
        v1::ExportOutputRequest {
            location: location.to_owned(),
            table,
            ..Default::default()
        }
    }
}
