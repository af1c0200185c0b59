//! The transaction of a table export, and the ledger: a table in the same schema that lists the runs each table has received.

use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::{ArrayRef, RecordBatch, StringArray};
use arrow_schema::{DataType, Schema, SchemaRef};
use covey_sources::database::{
    DatabaseError, Dialect, Driver, ErrorKind, Ingestion, Names, RowStream, Session, TableName,
};

pub(super) const LEDGER: &str = "covey_exports";
/// The temporary table of a staged export.
pub(super) const STAGE: &str = "covey_exports_stage";

/// An open transaction. With PostgreSQL and SQLite, other exports to the table wait for it. Dropping it rolls back.
pub(super) struct LockedTable {
    session: Box<dyn Session>,
    driver: &'static Driver,
    dialect: Dialect,
    table: TableName,
}

impl LockedTable {
    /// Creates the ledger if it is missing, and waits for the table.
    pub(super) async fn lock(
        session: Box<dyn Session>,
        driver: &'static Driver,
        table: TableName,
    ) -> Result<Self, DatabaseError> {
        let dialect = driver.dialect;
        let mut this = Self {
            session,
            driver,
            dialect,
            table,
        };
        if dialect == Dialect::Postgres && this.table.schema.is_none() {
            this.table.schema = this.find_schema().await?;
        }
        if driver.names == Names::Upper && this.session.columns(&this.table).await?.is_none() {
            let folded = this.table.to_uppercase();
            if this.session.columns(&folded).await?.is_some() {
                this.table = folded;
            }
        }
        let ledger = this.ledger();
        let table = this.table.clone();
        this.wait_for(&ledger).await?;
        // IF NOT EXISTS would need the privilege to create tables.
        if this.session.columns(&ledger).await?.is_none() {
            let sql = format!(
                "CREATE TABLE {} ({})",
                dialect.table(&ledger),
                driver.ledger_columns
            );
            this.session.define(&sql).await?;
        }
        this.session.commit().await?;
        this.wait_for(&table).await?;
        Ok(this)
    }

    /// The table's columns. A missing table is created, and does not inherit the runs of a dropped one.
    pub(super) async fn columns_or_create(&mut self, columns: SchemaRef) -> Result<SchemaRef, DatabaseError> {
        if let Some(existing) = self.session.columns(&self.table).await? {
            return Ok(existing);
        }
        let ledger = self.dialect.table(&self.ledger());
        let key = self.key();
        let sql = format!("DELETE FROM {ledger} WHERE {}", self.is_own_entry());
        self.execute(&sql, &[&key]).await?;
        self.session.create(&self.table, columns).await?;
        let created = self.session.columns(&self.table).await?;
        created.ok_or_else(|| DatabaseError::new(ErrorKind::Statement, "the driver did not create the table"))
    }

    pub(super) async fn has_run(&mut self, run: &str) -> Result<bool, DatabaseError> {
        let ledger = self.dialect.table(&self.ledger());
        let key = self.key();
        let sql = format!(
            "SELECT 1 FROM {ledger} WHERE {} AND run = {}",
            self.is_own_entry(),
            self.parameter(1)
        );
        Ok(self.select(&sql, &[&key, run]).await?.is_some())
    }

    /// Whether rows must pass through a temporary table. PostgreSQL rejects bulk inserts under row-level security.
    pub(super) async fn needs_stage(&mut self) -> Result<bool, DatabaseError> {
        if self.dialect != Dialect::Postgres {
            return Ok(self.driver.ingestion == Ingestion::Staged);
        }
        let sql = format!("SELECT 1 WHERE row_security_active({})", self.parameter(0));
        let quoted = self.dialect.table(&self.table);
        Ok(self.select(&sql, &[&quoted]).await?.is_some())
    }

    /// Deletes all rows, and returns their number if the driver reports it. Their runs stay in the ledger, so a late retry cannot replace
    /// newer rows.
    pub(super) async fn clear(&mut self) -> Result<Option<u64>, DatabaseError> {
        let sql = format!("DELETE FROM {} WHERE 1 = 1", self.dialect.table(&self.table));
        let deleted = self.session.execute(&sql, Vec::new()).await?;
        Ok(deleted.and_then(|rows| u64::try_from(rows).ok()))
    }

    /// Deletes the rows of an interrupted attempt, which have the run in `column`.
    pub(super) async fn clear_unfinished(&mut self, column: &str, run: &str) -> Result<(), DatabaseError> {
        let table = self.dialect.table(&self.table);
        let column = self.dialect.quote(column);
        let sql = format!("DELETE FROM {table} WHERE {column} = {}", self.parameter(0));
        self.execute(&sql, &[run]).await
    }

    pub(super) async fn append(&mut self, rows: RowStream) -> Result<(), DatabaseError> {
        self.session.append(&self.table, rows).await
    }

    /// Writes rows to the temporary table. This may commit, so it must precede any change.
    pub(super) async fn stage(&mut self, rows: RowStream) -> Result<(), DatabaseError> {
        self.session.stage(&stage(), rows).await
    }

    /// Inserts the staged rows, which have these columns.
    pub(super) async fn insert_staged(&mut self, columns: &Schema) -> Result<(), DatabaseError> {
        let names: Vec<String> = columns
            .fields()
            .iter()
            .map(|it| self.dialect.quote(it.name()))
            .collect();
        let names = names.join(", ");
        let table = self.dialect.table(&self.table);
        let stage = self.dialect.table(&stage());
        self.execute(
            &format!("INSERT INTO {table} ({names}) SELECT {names} FROM {stage}"),
            &[],
        )
        .await?;
        // A pooled connection outlives the session.
        if self.driver.creates_in_transactions {
            self.execute(&format!("DROP TABLE {stage}"), &[]).await?;
        }
        Ok(())
    }

    /// Adds the run to the ledger, and commits.
    pub(super) async fn commit(&mut self, run: &str, rows: u64) -> Result<(), DatabaseError> {
        let ledger = self.dialect.table(&self.ledger());
        let key = self.key();
        let sql = format!(
            "INSERT INTO {ledger} (table_name, run, row_count) VALUES ({}, {}, {rows})",
            self.parameter(0),
            self.parameter(1)
        );
        self.execute(&sql, &[&key, run]).await?;
        self.session.commit().await
    }

    /// Disconnects. An embedded database can be opened by others once this returns.
    pub(super) async fn close(self) {
        self.session.close().await;
    }

    /// The PostgreSQL schema of an unqualified table, so that both spellings share a lock and a ledger.
    async fn find_schema(&mut self) -> Result<Option<String>, DatabaseError> {
        let sql = format!(
            "SELECT coalesce((SELECT nspname FROM pg_namespace n JOIN pg_class c ON c.relnamespace = n.oid \
             WHERE c.oid = to_regclass({})), current_schema())::text",
            self.parameter(0)
        );
        let quoted = self.dialect.table(&self.table);
        let found = self.select(&sql, &[&quoted]).await?;
        let names = found
            .as_ref()
            .and_then(|rows| rows.column(0).as_string_opt::<i32>());
        Ok(names.and_then(|it| it.iter().next().flatten()).map(str::to_owned))
    }

    /// Locks a table name until the transaction ends. A SQLite transaction locks the whole file.
    async fn wait_for(&mut self, table: &TableName) -> Result<(), DatabaseError> {
        if self.dialect != Dialect::Postgres {
            return Ok(());
        }
        let sql = format!(
            "SELECT pg_advisory_xact_lock(hashtextextended({}, 0))",
            self.parameter(0)
        );
        let name = format!("covey export {table}");
        self.execute(&sql, &[&name]).await
    }

    fn ledger(&self) -> TableName {
        TableName {
            schema: self.table.schema.clone(),
            name: LEDGER.to_owned(),
        }
    }

    /// The condition for the table's entries in the ledger, whose first parameter is [`Self::key`].
    fn is_own_entry(&self) -> String {
        let parameter = self.parameter(0);
        match self.driver.names {
            Names::Caseless => format!("lower(table_name) = lower({parameter})"),
            Names::Exact | Names::Upper => format!("table_name = {parameter}"),
        }
    }

    /// The table's name in the ledger.
    fn key(&self) -> String {
        if self.driver.names == Names::Caseless {
            self.table.name.to_ascii_lowercase()
        } else {
            self.table.name.clone()
        }
    }

    fn parameter(&self, position: usize) -> String {
        self.dialect.parameter(position, &DataType::Utf8)
    }

    async fn execute(&mut self, sql: &str, parameters: &[&str]) -> Result<(), DatabaseError> {
        self.session.execute(sql, arrays(parameters)).await.map(drop)
    }

    /// Runs a query that returns at most one row.
    async fn select(&mut self, sql: &str, parameters: &[&str]) -> Result<Option<RecordBatch>, DatabaseError> {
        self.session.query(sql, arrays(parameters)).await?;
        let mut found = None;
        while let Some(rows) = self.session.next_batch().await? {
            found = Some(rows);
        }
        Ok(found)
    }
}

fn stage() -> TableName {
    TableName {
        schema: None,
        name: STAGE.to_owned(),
    }
}

fn arrays(values: &[&str]) -> Vec<ArrayRef> {
    values
        .iter()
        .map(|it| Arc::new(StringArray::from(vec![*it])) as ArrayRef)
        .collect()
}
