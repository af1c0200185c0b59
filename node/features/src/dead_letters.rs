//! The rejected rows of a view (dead letters), with the reason and the column names.

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::catalog::InstalledView;
use covey_state::{Timestamp, Value};
use futures::future::try_join_all;

use crate::group::{self, Bounds, DeadLetterEntry, Query, Reply};

/// The default number of dead letters in a response.
pub(crate) const LETTERS_DEFAULT: usize = 100;
/// The maximum number of dead letters in a response.
pub(crate) const LETTERS_MAX: usize = 10_000;

/// A rejected row in readable form.
#[derive(Debug, Clone, PartialEq)]
pub struct DeadLetterRow {
    /// Why the row was rejected.
    pub reason: String,
    /// When the row was rejected.
    pub at: Timestamp,
    /// The event time of the row.
    pub event_time: Timestamp,
    /// The names of the join keys and columns for which the row has values.
    pub names: Vec<String>,
    /// The values, as they were sent.
    pub values: Vec<Value>,
}

/// The newest `limit` dead letters of a view across all groups, oldest first.
pub async fn list(
    ctx: &Context,
    caller: &Caller,
    view: &str,
    limit: usize,
) -> Result<Vec<DeadLetterRow>, Failure> {
    let catalog = ctx.control.current();
    let view = catalog
        .views
        .get(view)
        .ok_or_else(|| ctx.control.missing("view", view))?;
    let limit = if limit == 0 {
        LETTERS_DEFAULT
    } else {
        limit.min(LETTERS_MAX)
    };
    let found = try_join_all(view.span.iter().map(async |group| {
        let query = Query::Letters { view: view.id, limit };
        let (reply, _) = group::run_query(
            ctx,
            caller,
            group,
            Bounds::fresh(Consistency::Linearizable),
            query,
        )
        .await?;
        match reply {
            Reply::Letters(letters) => Ok(letters
                .into_iter()
                .map(|found| (group, found))
                .collect::<Vec<_>>()),
            _ => Err(Failure::internal(
                "listing dead letters",
                "unexpected reply type from a group",
            )),
        }
    }))
    .await?;
    let mut letters: Vec<_> = found.into_iter().flatten().collect();
    letters.sort_by_key(|(group, found)| (found.letter.at, *group, found.place));
    let excess = letters.len().saturating_sub(limit);
    Ok(letters
        .into_iter()
        .skip(excess)
        .map(|(_, found)| to_dead_letter_row(view, found))
        .collect())
}

fn to_dead_letter_row(view: &InstalledView, found: DeadLetterEntry) -> DeadLetterRow {
    let row = found.letter.row;
    let keys = view.join_keys.iter().map(|key| &key.name).zip(row.key);
    // A row for an older schema version has values only for the first columns.
    let columns = view
        .columns()
        .filter_map(|(position, column)| Some((&column.name, row.values.get(position)?.clone())));
    let (names, values) = keys
        .chain(columns)
        .map(|(name, value)| (name.clone(), value))
        .unzip();
    DeadLetterRow {
        reason: found.letter.reason,
        at: found.letter.at,
        event_time: row.event_time,
        names,
        values,
    }
}
