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
use covey_sources::database::{self, DatabaseError, DatabaseName, Dialect, Mode, SessionConfig, TableName};
use covey_state::Command;
use covey_state::governance::lifecycle::LifecycleCommand;
use covey_state::registry::output_files::{OutputId, Part};
use futures::future::BoxFuture;
use tokio::sync::mpsc;

use super::ledger::{LEDGER, LockedTable};
use super::rows::{BATCH_BYTES, Rows};
use super::{Export, Progress, columns};

/// The time limit of a database call, which includes waiting for another export to the table.
const CALL_TIMEOUT: Duration = Duration::from_secs(600);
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
            let dialect = Dialect::of(&name);
            let table = table_name(&target.name, dialect)?;
            let connection = (!target.connection.is_empty()).then_some(target.connection.as_str());
            let login = ctx.config.database_login(&name, connection, project)?;
            let group = ctx.groups.group_of_name(id.name());
            let file = ctx
                .artifacts
                .in_group(group)
                .open_lazy(std::slice::from_ref(&artifact))?;
            let rows = Rows::open(ctx, caller, file).await?;
            let columns = columns::for_new_table(&rows.schema(), dialect).map_err(invalid)?;
            let config = SessionConfig {
                login,
                mode: Mode::Write,
                timeout: CALL_TIMEOUT,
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
                dialect,
                columns,
                replace: target.replace,
                parts,
                progress,
            };
            tokio::spawn(async move {
                let write = async {
                    let table = LockedTable::lock(session, dialect, table).await.map_err(failed)?;
                    writer.write(table, rows).await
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
    dialect: Dialect,
    /// The columns of a new table.
    columns: SchemaRef,
    replace: bool,
    parts: Vec<Part>,
    progress: mpsc::Sender<Progress>,
}

impl Writer {
    /// Returns the last progress message.
    async fn write(&self, mut table: LockedTable, mut rows: Rows) -> Progress {
        let done = v1::ExportOutputProgress {
            complete: true,
            ..self.report(u64::MAX)
        };
        let existing = table
            .columns_or_create(self.columns.clone())
            .await
            .map_err(failed)?;
        if table.has_run(&self.run).await.map_err(failed)? {
            return Ok(v1::ExportOutputProgress {
                repeated: true,
                ..done
            });
        }
        let columns = columns::for_table(&self.columns, &existing, self.dialect).map_err(invalid)?;
        if self.replace {
            table.clear().await.map_err(failed)?;
        } else {
            table.clear_unfinished(&self.run).await.map_err(failed)?;
        }
        let mut written = 0;
        loop {
            // A caller that reads slowly misses progress messages instead of delaying the export.
            let _ = self.progress.try_send(Ok(self.report(written)));
            let columns = columns.clone();
            let run = self.run.clone();
            let read = covey_runtime::blocking::spawn(move || {
                let batch = rows.read()?.map(|batch| columns::convert(&batch, &columns, &run));
                Ok::<_, Failure>((batch.transpose().map_err(invalid)?, rows))
            });
            let (batch, rest) = read
                .await
                .map_err(|error| Failure::internal("exporting", error))??;
            let Some(batch) = batch else { break };
            rows = rest;
            written += batch.num_rows() as u64;
            table.append(batch).await.map_err(failed)?;
        }
        table.commit(&self.run, written).await.map_err(failed)?;
        Ok(done)
    }

    fn report(&self, rows: u64) -> v1::ExportOutputProgress {
        let ends = self.parts.iter().scan(0_u64, |end, part| {
            *end += part.rows;
            Some(*end)
        });
        v1::ExportOutputProgress {
            parts_done: ends.take_while(|end| *end <= rows).count() as u64,
            parts_total: self.parts.len() as u64,
            complete: false,
            repeated: false,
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

fn table_name(text: &str, dialect: Dialect) -> Result<TableName, Failure> {
    let table: TableName = text.parse().map_err(invalid)?;
    if table.name.eq_ignore_ascii_case(LEDGER) {
        return Err(invalid(format!(
            "`{LEDGER}` is reserved for the list of exported runs"
        )));
    }
    if table
        .schema
        .iter()
        .chain([&table.name])
        .any(|it| it.len() > NAME_BYTES_MAX)
    {
        return Err(invalid(format!("a name may have at most {NAME_BYTES_MAX} bytes")));
    }
    if dialect == Dialect::Sqlite && table.schema.is_some() {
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
