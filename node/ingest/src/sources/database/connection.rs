//! Connects for a poll, and keeps a PostgreSQL connection between frequent polls.
//!
//! The driver loads all types when it connects, which costs far more than an empty poll. It never loads later ones, so a connection is
//! reused only while the columns stay the same.

use std::time::Duration;

use arrow_schema::SchemaRef;
use covey_sources::database::{self, DatabaseError, Dialect, Session, SessionConfig};
use tokio::time::Instant;

/// How long a connection is reused. This bounds the delay until a changed DNS record or a revoked login takes effect.
const AGE_MAX: Duration = Duration::from_secs(30);

pub(super) struct Connection {
    pub(super) session: Box<dyn Session>,
    /// The columns of the source's table or query.
    pub(super) schema: SchemaRef,
    expires_at: Instant,
}

impl Connection {
    /// Begins a transaction on the connection of the previous poll if that still works, or else on a new one.
    pub(super) async fn open(
        idle: Option<Self>,
        config: SessionConfig,
        relation: &str,
    ) -> Result<Self, DatabaseError> {
        if let Some(mut idle) = idle.filter(|it| Instant::now() < it.expires_at) {
            let found = describe(idle.session.as_mut(), relation).await;
            if found.is_ok_and(|schema| schema == idle.schema) {
                return Ok(idle);
            }
        }
        // A SQLite file may be replaced, and the sessions of other drivers may keep a snapshot.
        let is_reusable = Dialect::of(&config.login.name) == Dialect::Postgres;
        let age_max = if is_reusable { AGE_MAX } else { Duration::ZERO };
        let expires_at = Instant::now() + age_max;
        let mut session = database::open(config).await?;
        let schema = describe(session.as_mut(), relation).await?;
        Ok(Self {
            session,
            schema,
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

async fn describe(session: &mut dyn Session, relation: &str) -> Result<SchemaRef, DatabaseError> {
    let sql = format!("SELECT * FROM {relation} q WHERE 1 = 0");
    let schema = session.query(&sql, Vec::new()).await?;
    while session.next_batch().await?.is_some() {}
    Ok(schema)
}
