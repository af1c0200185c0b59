//! Writes a training set or batch prediction result to a database table.
//!
//! Invariant: a run's rows and its entry in the ledger commit in one transaction, so repeating an export never adds them twice.

use std::sync::Arc;
use std::time::Duration;

use arrow_schema::SchemaRef;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_sources::Address;
use covey_sources::database::{
    self, DatabaseError, DatabaseName, Dialect, Driver, Ingestion, Mode, SessionConfig, TableName,
};
use covey_state::Command;
use covey_state::governance::lifecycle::LifecycleCommand;
use covey_state::registry::output_files::{OutputId, Part};
use futures::future::{BoxFuture, try_join};
use tokio::sync::mpsc;

use super::columns::{Mapping, RUN_COLUMN};
use super::ledger::{LEDGER, LockedTable, STAGE};
use super::rows::{BATCH_BYTES, Rows};
use super::stream::{BatchStream, Sender};
use super::{Export, Progress, columns};

/// The time limit of a database call, which includes waiting for another export to the table.
const CALL_TIMEOUT: Duration = Duration::from_secs(600);
/// What each row of the output adds to that limit, because one call writes them all.
const ROW_TIMEOUT_MILLIS: u64 = 1;
/// PostgreSQL truncates longer names.
const NAME_BYTES_MAX: usize = 63;

impl Export {
    /// Checks and records the table, and starts writing. Dropping the receiver rolls the export back.
    pub fn start_table<'a>(
        self,
        ctx: &'a Context,
        caller: &'a Caller,
        project: &'a str,
        location: &'a str,
        target: &'a v1::ExportTable,
    ) -> BoxFuture<'a, Result<mpsc::Receiver<Progress>, Failure>> {
        let Self {
            id,
            created_at,
            artifact,
            parts,
            ..
        } = self;
        Box::pin(async move {
            ctx.groups.require_inside(id.name())?;
            let name = allowed(ctx, location)?;
            let driver = Driver::of(&name);
            let table = table_name(&target.name, driver)?;
            let connection = (!target.connection.is_empty()).then_some(target.connection.as_str());
            let login = ctx.config.database_login(&name, connection, project)?;
            let group = ctx.groups.group_of_name(id.name());
            let file = ctx
                .artifacts
                .in_group(group)
                .open_lazy(std::slice::from_ref(&artifact))?;
            let rows = Rows::open(ctx, caller, file).await?;
            let columns = columns::for_new_table(&rows.schema(), driver.dialect).map_err(invalid)?;
            let row_count: u64 = parts.iter().map(|it| it.rows).sum();
            let config = SessionConfig {
                login,
                mode: Mode::Write,
                timeout: CALL_TIMEOUT + Duration::from_millis(row_count * ROW_TIMEOUT_MILLIS),
                batch_bytes: BATCH_BYTES,
            };
            let session = database::open(config).await.map_err(failed)?;
            let command = LifecycleCommand::RecordExport(id.clone(), format!("{name} table {table}"));
            ctx.groups
                .propose_unique(caller, group, Command::Lifecycle(command))
                .await?;
            // A name can be used again after its job or training set is deleted.
            let created = covey_files::format_timestamp(created_at.micros());
            let run = match id {
                OutputId::Dataset(name, version) => format!("{name}@{version}/{created}"),
                OutputId::Job(id) => format!("{id}/{created}"),
            };
            let (progress, receiver) = mpsc::channel(1);
            let writer = Writer {
                run: run.into(),
                table: table.to_string(),
                driver,
                columns,
                replace: target.replace,
                parts,
                progress,
            };
            tokio::spawn(async move {
                let write = async {
                    let mut table = LockedTable::lock(session, driver, table).await.map_err(failed)?;
                    let last = writer.write(&mut table, rows).await?;
                    table.close().await;
                    Ok(last)
                };
                let last: Progress = tokio::select! {
                    last = write => last,
                    () = writer.progress.closed() => return,
                };
                // An error means that the caller has closed the stream.
                let _ = writer.progress.send(last).await;
            });
            Ok(receiver)
        })
    }
}

struct Writer {
    /// Identifies the output in the ledger and in each row.
    run: Arc<str>,
    table: String,
    driver: &'static Driver,
    /// The columns of a new table.
    columns: SchemaRef,
    replace: bool,
    parts: Vec<Part>,
    progress: mpsc::Sender<Progress>,
}

impl Writer {
    /// Returns the last progress message.
    async fn write(&self, table: &mut LockedTable, rows: Rows) -> Progress {
        let done = v1::ExportOutputProgress {
            complete: true,
            ..self.report(u64::MAX)
        };
        let existing = table
            .columns_or_create(self.columns.clone())
            .await
            .map_err(failed)?;
        if table.has_run(&self.run).await.map_err(failed)? {
            let skipped = format!(
                "run `{}` was already exported to table `{}`, which may have changed since; to export it again, delete its row in `{LEDGER}`",
                self.run, self.table
            );
            return Ok(v1::ExportOutputProgress {
                repeated: true,
                rows_written: Some(0),
                skipped,
                ..done
            });
        }
        let mapping = Arc::new(Mapping::new(&self.columns, &existing, self.driver).map_err(invalid)?);
        let (sender, stream) = BatchStream::new(mapping.schema.clone());
        let store = self.store(table, &mapping, stream);
        let (rows_deleted, sent) = try_join(store, self.send(rows, &mapping, sender)).await?;
        let written =
            sent.ok_or_else(|| Failure::internal("exporting", "the driver did not read all rows"))?;
        table.commit(&self.run, written).await.map_err(failed)?;
        Ok(v1::ExportOutputProgress {
            rows_written: Some(written),
            rows_deleted,
            ..done
        })
    }

    /// Changes the table's rows, and returns the number of deleted ones if the driver reports it.
    async fn store(
        &self,
        table: &mut LockedTable,
        mapping: &Mapping,
        rows: BatchStream,
    ) -> Result<Option<u64>, Failure> {
        if table.needs_stage().await.map_err(failed)? {
            table.stage(Box::new(rows)).await.map_err(failed)?;
            let deleted = self.clear(table, mapping).await?;
            table.insert_staged(&mapping.schema).await.map_err(failed)?;
            return Ok(deleted);
        }
        let deleted = self.clear(table, mapping).await?;
        table.append(Box::new(rows)).await.map_err(failed)?;
        Ok(deleted)
    }

    /// Deletes the rows that the run replaces, or those that an interrupted attempt may have left.
    async fn clear(&self, table: &mut LockedTable, mapping: &Mapping) -> Result<Option<u64>, Failure> {
        if self.replace {
            return table.clear().await.map_err(failed);
        }
        if self.driver.ingestion == Ingestion::Unknown {
            let column = mapping.run_column().ok_or_else(|| {
                invalid(format!("it has no column `{RUN_COLUMN}`, without which this driver could write rows twice; add it as a string"))
            })?;
            table.clear_unfinished(column, &self.run).await.map_err(failed)?;
        }
        Ok(Some(0))
    }

    /// Sends all rows to the driver. Returns their number, or `None` if the driver has stopped reading.
    async fn send(
        &self,
        mut rows: Rows,
        mapping: &Arc<Mapping>,
        sender: Sender,
    ) -> Result<Option<u64>, Failure> {
        let mut sent = 0;
        loop {
            // A caller that reads slowly misses progress messages instead of delaying the export.
            let _ = self.progress.try_send(Ok(self.report(sent)));
            let mapping = Arc::clone(mapping);
            let run = self.run.clone();
            let read = covey_runtime::blocking::spawn(move || {
                let batch = rows.read()?.map(|batch| mapping.convert(&batch, &run));
                Ok::<_, Failure>((batch.transpose().map_err(invalid)?, rows))
            });
            let (batch, rest) = read
                .await
                .map_err(|error| Failure::internal("exporting", error))??;
            rows = rest;
            let count = batch.as_ref().map(|it| it.num_rows() as u64);
            if sender.send(batch).await.is_err() {
                return Ok(None);
            }
            let Some(count) = count else { return Ok(Some(sent)) };
            sent += count;
        }
    }

    fn report(&self, rows: u64) -> v1::ExportOutputProgress {
        let ends = self.parts.iter().scan(0_u64, |end, part| {
            *end += part.rows;
            Some(*end)
        });
        v1::ExportOutputProgress {
            parts_done: ends.take_while(|end| *end <= rows).count() as u64,
            parts_total: self.parts.len() as u64,
            ..Default::default()
        }
    }
}

/// Parses a database address, and checks it against the node's allowlist.
fn allowed(ctx: &Context, text: &str) -> Result<DatabaseName, Failure> {
    let Ok(Address::Database(name)) = text.parse::<Address>() else {
        let reason = "with a table, it must be postgresql://host:port/database, sqlite:///path or adbc+DRIVER://label, without \
                      credentials or options";
        return Err(Failure::invalid("location", reason));
    };
    super::check_allowed(ctx, &Address::Database(name.clone()), text)?;
    Ok(name)
}

/// Parses a table name, and checks that the driver can write to it.
fn table_name(text: &str, driver: &Driver) -> Result<TableName, Failure> {
    if driver.ingestion == Ingestion::Unsupported {
        let reason = format!(
            "driver `{}` has no transactions; export to a directory or bucket, and load the files",
            driver.name
        );
        return Err(Failure::invalid("location", reason));
    }
    let table: TableName = text.parse().map_err(invalid)?;
    if let Some(name) = [LEDGER, STAGE]
        .iter()
        .find(|it| table.name.eq_ignore_ascii_case(it))
    {
        return Err(invalid(format!(
            "`{name}` is reserved for the exports themselves"
        )));
    }
    if !driver.honors_schemas && table.schema.is_some() {
        let reason = format!(
            "driver `{}` ignores the schema in `{table}`; select it in the connection, and use `{}`",
            driver.name, table.name
        );
        return Err(invalid(reason));
    }
    if table
        .schema
        .iter()
        .chain([&table.name])
        .any(|it| it.len() > NAME_BYTES_MAX)
    {
        return Err(invalid(format!("a name may have at most {NAME_BYTES_MAX} bytes")));
    }
    if driver.dialect == Dialect::Sqlite && table.schema.is_some() {
        return Err(invalid(format!("SQLite has no schemas; use `{}`", table.name)));
    }
    Ok(table)
}

fn invalid(reason: String) -> Failure {
    Failure::invalid("table", reason)
}

fn failed(error: DatabaseError) -> Failure {
    Failure::invalid("location", format!("{error}; fix this and repeat the export"))
}
