//! The transaction of a table export, and the ledger: a table in the same schema that lists the runs each table has received.

use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::{ArrayRef, RecordBatch, StringArray};
use arrow_schema::{DataType, SchemaRef};
use covey_sources::database::{DatabaseError, Dialect, ErrorKind, Session, TableName};

use super::columns::RUN_COLUMN;

pub(super) const LEDGER: &str = "covey_exports";

/// An open transaction. With PostgreSQL and SQLite, other exports to the table wait for it. Dropping it rolls back.
pub(super) struct LockedTable {
    session: Box<dyn Session>,
    dialect: Dialect,
    table: TableName,
}

impl LockedTable {
    /// Creates the ledger if it is missing, and waits for the table.
    pub(super) async fn lock(
        session: Box<dyn Session>,
        dialect: Dialect,
        table: TableName,
    ) -> Result<Self, DatabaseError> {
        let mut this = Self {
            session,
            dialect,
            table,
        };
        if dialect == Dialect::Postgres && this.table.schema.is_none() {
            this.table.schema = this.find_schema().await?;
        }
        let ledger = this.ledger();
        let table = this.table.clone();
        this.wait_for(&ledger).await?;
        // IF NOT EXISTS would need the privilege to create tables.
        if this.session.columns(&ledger).await?.is_none() {
            let sql = format!(
                "CREATE TABLE {} (table_name VARCHAR(63) NOT NULL, run VARCHAR(512) NOT NULL, row_count BIGINT NOT NULL, \
                 PRIMARY KEY (table_name, run))",
                dialect.table(&ledger)
            );
            this.execute(&sql, &[]).await?;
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
        let sql = format!("DELETE FROM {ledger} WHERE table_name = {}", self.parameter(0));
        self.execute(&sql, &[&key]).await?;
        self.session.create(&self.table, columns).await?;
        let created = self.session.columns(&self.table).await?;
        created.ok_or_else(|| DatabaseError::new(ErrorKind::Statement, "the driver did not create the table"))
    }

    pub(super) async fn has_run(&mut self, run: &str) -> Result<bool, DatabaseError> {
        let ledger = self.dialect.table(&self.ledger());
        let key = self.key();
        let sql = format!(
            "SELECT 1 FROM {ledger} WHERE table_name = {} AND run = {}",
            self.parameter(0),
            self.parameter(1)
        );
        Ok(self.select(&sql, &[&key, run]).await?.is_some())
    }

    /// Deletes all rows. Their runs stay in the ledger, so a late retry cannot replace newer rows.
    pub(super) async fn clear(&mut self) -> Result<(), DatabaseError> {
        let sql = format!("DELETE FROM {} WHERE 1 = 1", self.dialect.table(&self.table));
        self.execute(&sql, &[]).await
    }

    /// Deletes the rows of an interrupted attempt, for drivers whose bulk inserts may commit on their own.
    pub(super) async fn clear_unfinished(&mut self, run: &str) -> Result<(), DatabaseError> {
        if matches!(self.dialect, Dialect::Postgres | Dialect::Sqlite) {
            return Ok(());
        }
        let table = self.dialect.table(&self.table);
        let column = self.dialect.quote(RUN_COLUMN);
        let sql = format!("DELETE FROM {table} WHERE {column} = {}", self.parameter(0));
        self.execute(&sql, &[run]).await
    }

    pub(super) async fn append(&mut self, rows: RecordBatch) -> Result<(), DatabaseError> {
        self.session.append(&self.table, rows).await
    }

    /// Adds the run to the ledger, and commits.
    pub(super) async fn commit(mut self, run: &str, rows: u64) -> Result<(), DatabaseError> {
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

    /// The table's name in the ledger. SQLite ignores case.
    fn key(&self) -> String {
        if self.dialect == Dialect::Sqlite {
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

fn arrays(values: &[&str]) -> Vec<ArrayRef> {
    values
        .iter()
        .map(|it| Arc::new(StringArray::from(vec![*it])) as ArrayRef)
        .collect()
}
