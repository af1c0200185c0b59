//! Connects for a poll, and keeps a PostgreSQL connection between frequent polls.
//!
//! The driver loads all types when it connects, which costs far more than an empty poll. It never loads later ones, so a connection is
//! reused only while the columns stay the same.

use std::time::Duration;

use arrow_array::cast::AsArray as _;
use arrow_array::types::Int64Type;
use arrow_schema::SchemaRef;
use covey_sources::database::{self, DatabaseError, Dialect, Driver, ErrorKind, Session, SessionConfig};
use tokio::time::Instant;

use super::zone::{self, Offsets};

/// The offsets of a PostgreSQL session from UTC in summer and winter, in microseconds.
const OFFSETS: &str = "SELECT (extract(timezone FROM now() + m * interval '1 month') * 1000000)::bigint FROM generate_series(0, 9, 3) m";

/// How long a connection is reused. This bounds the delay until a changed DNS record or a revoked login takes effect.
const AGE_MAX: Duration = Duration::from_secs(30);

pub(super) struct Connection {
    pub(super) session: Box<dyn Session>,
    /// The columns of the source's table or query.
    pub(super) schema: SchemaRef,
    /// The table or query that has them.
    pub(super) relation: String,
    /// The zone of the database, if it has local times.
    pub(super) offsets: Offsets,
    expires_at: Instant,
}

impl Connection {
    /// Begins a transaction on the connection of the previous poll if that still works, or else on a new one.
    pub(super) async fn open(
        idle: Option<Self>,
        config: SessionConfig,
        relations: &[String],
    ) -> Result<Self, DatabaseError> {
        let dialect = Driver::of(&config.login.name).dialect;
        if let Some(mut idle) = idle.filter(|it| Instant::now() < it.expires_at) {
            let found = describe(idle.session.as_mut(), dialect, &idle.relation).await;
            if found.is_ok_and(|schema| schema == idle.schema) {
                return Ok(idle);
            }
        }
        match (
            Self::connect(config.clone(), dialect, &relations[0]).await,
            relations.get(1),
        ) {
            (Err(error), Some(other)) if error.kind == ErrorKind::Statement => {
                Self::connect(config, dialect, other).await
            }
            (connected, _) => connected,
        }
    }

    async fn connect(config: SessionConfig, dialect: Dialect, relation: &str) -> Result<Self, DatabaseError> {
        // A SQLite file may be replaced, and the sessions of other drivers may keep a snapshot.
        let age_max = if dialect == Dialect::Postgres { AGE_MAX } else { Duration::ZERO };
        let expires_at = Instant::now() + age_max;
        let mut session = database::open(config).await?;
        let schema = describe(session.as_mut(), dialect, relation).await?;
        let mut offsets = Vec::new();
        if dialect == Dialect::Postgres && schema.fields().iter().any(|it| zone::is_local(it)) {
            session.query(OFFSETS, Vec::new()).await?;
            while let Some(rows) = session.next_batch().await? {
                offsets.extend(rows.column(0).as_primitive::<Int64Type>().iter().flatten());
            }
        }
        Ok(Self {
            session,
            schema,
            relation: relation.to_owned(),
            offsets: Offsets::spanning(&offsets),
            expires_at,
        })
    }

    /// Ends the transaction. Returns the connection if a poll after `pause` can use it.
    pub(super) async fn release(mut self, pause: Duration) -> Option<Self> {
        if self.expires_at.saturating_duration_since(Instant::now()) <= pause {
            return None;
        }
        self.session.commit().await.ok()?;
        Some(self)
    }
}

async fn describe(
    session: &mut dyn Session,
    dialect: Dialect,
    relation: &str,
) -> Result<SchemaRef, DatabaseError> {
    // PostgreSQL plans this in full, and so locks all partitions before the poll's query takes its snapshot.
    let nothing = if dialect == Dialect::Postgres { "LIMIT 0" } else { "WHERE 1 = 0" };
    let sql = format!("SELECT * FROM {relation} q {nothing}");
    let schema = session.query(&sql, Vec::new()).await?;
    while session.next_batch().await?.is_some() {}
    Ok(schema)
}
