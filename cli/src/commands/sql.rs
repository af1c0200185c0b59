//! `covey sql`: ad hoc queries. Referenced tables are fetched with the caller's permissions and queried locally in SQLite, so the
//! cluster only pays for reading the rows.

mod database;
mod tables;

use std::time::Instant;

use covey_cli_core::error::CliError;
use covey_cli_core::output::print_notice;
use covey_state::Timestamp;

use crate::access::Access;
use crate::cell;
use database::Database;

/// Options of `covey sql`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey sql 'select origin, temp from weather order by temp'\n  \
    covey sql 'select date(event_time), avg(temp) from history.weather group by 1' --from 2013-06-01\n  \
    covey sql 'select reason, count(*) from dead_letters.weather group by 1'\n\n\
    The table VIEW contains the latest row for each entity, history.VIEW contains all rows, and\n\
    dead_letters.VIEW contains the latest 10,000 rejected rows. Use datasets.NAME for a training set,\n\
    or datasets.\"NAME@3\" for a specific version. Write a shared view as \"PROJECT.VIEW\".\n\n\
    Queries use the SQLite dialect, and timestamps are UTC strings. --timeout limits the total time to\n\
    fetch the data and run the query.")]
pub struct Sql {
    /// A single `SELECT` statement
    query: String,
    /// Only read view rows with an event time at or after this time
    #[arg(long, value_name = "TIME", value_parser = cell::parse_timestamp)]
    from: Option<Timestamp>,
    /// Only read view rows with an event time before this time
    #[arg(long, value_name = "TIME", value_parser = cell::parse_timestamp)]
    until: Option<Timestamp>,
    /// Reject the query if its tables contain more than this many rows in total
    #[arg(long, default_value_t = 1_000_000, value_name = "ROWS")]
    max_rows: u64,
    /// Maximum number of rows to print
    #[arg(long, default_value_t = 1_000, value_name = "ROWS")]
    limit: usize,
}

impl Sql {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        let deadline = Instant::now() + client.timeout();
        let mut database = Database::new(self.max_rows, deadline)?;
        while let Some(table) = database.missing(&self.query)? {
            let loading = tables::load(&client, &table, (self.from, self.until), &mut database);
            let loaded = tokio::time::timeout_at(deadline.into(), loading).await;
            loaded.map_err(|_| database::timeout_error())??;
        }
        let (listing, is_truncated) = database.run_query(&self.query, self.limit)?;
        listing.print(access.output);
        if is_truncated {
            print_notice(&format!(
                "these are the first {} rows; --limit shows more",
                self.limit
            ));
        }
        Ok(())
    }
}
