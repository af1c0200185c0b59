//! `covey sql`: a look at the data. The tables that a query names are fetched with the caller's rights, and SQLite answers it here, so a
//! query costs the cluster no more than reading these rows.

mod database;
mod tables;

use std::time::Instant;

use covey_state::Timestamp;

use crate::access::Access;
use crate::cell;
use crate::error::CliError;
use crate::output::remark;
use database::Database;

/// Options of `covey sql`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey sql 'select origin, temp from weather order by temp'\n  \
    covey sql 'select date(event_time), avg(temp) from history.weather group by 1' --from 2013-06-01\n  \
    covey sql 'select reason, count(*) from dead_letters.weather group by 1'\n\n\
    Tables: VIEW has the newest row of each entity, history.VIEW all rows, dead_letters.VIEW the newest 10,000 refused ones,\n\
    datasets.NAME a training set; datasets.\"NAME@3\" names a version. The dialect is SQLite's, and moments are texts in UTC.\n\
    Fetching and answering together end after --timeout.")]
pub struct Sql {
    /// One `select`
    query: String,
    /// Read only rows of views with an event time from this one on
    #[arg(long, value_name = "TIME", value_parser = cell::moment_option)]
    from: Option<Timestamp>,
    /// Read only rows of views with an event time before this one
    #[arg(long, value_name = "TIME", value_parser = cell::moment_option)]
    until: Option<Timestamp>,
    /// Refuse a query whose tables have more rows together
    #[arg(long, default_value_t = 1_000_000, value_name = "ROWS")]
    max_rows: u64,
    /// Print at most so many rows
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
            loaded.map_err(|_| database::too_slow())??;
        }
        let (listing, is_cut) = database.answer(&self.query, self.limit)?;
        listing.print(access.output);
        if is_cut {
            remark(&format!(
                "these are the first {} rows; --limit shows more",
                self.limit
            ));
        }
        Ok(())
    }
}
