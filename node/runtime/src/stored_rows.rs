//! Enforces each role's `stored_rows` quota.
//!
//! Each group counts the rows that it stores per sender. A node sums these counts once a second and adds the rows that it has
//! admitted since. The quota is therefore exact for sequential pushes to one node; concurrent pushes, or pushes to other nodes
//! within that second, can exceed it. Invariant: a push over the quota is rejected as a whole, before it reaches any group.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use covey_cluster::Consistency;
use covey_files::moment_text;
use covey_state::{GroupId, Key, Record, Rejection, Timestamp};
use futures::stream::{self, StreamExt as _};
use tokio::time::Instant;

use crate::caller::Caller;
use crate::control::ControlState;
use crate::error::Failure;
use crate::group_client::{GroupClient, same_named};

/// How long a total is cached.
const USED_FOR: Duration = Duration::from_secs(1);
/// The maximum number of groups read concurrently for one total.
const GROUPS_AT_ONCE: usize = 16;
/// The maximum number of idle senders that are cached.
const REMEMBERED_MAX: usize = 10_000;

/// A sender's cached total. Pushes serialize on this lock, so that only one refreshes it.
type Account = Arc<tokio::sync::Mutex<Option<Sum>>>;

/// The cached row counts of senders with a quota.
#[derive(Debug, Default)]
pub struct StoredRows(Mutex<HashMap<String, Account>>);

#[derive(Debug, Clone, Copy)]
struct Sum {
    rows: u64,
    /// When the first rows expire; [`Timestamp::MAX`] if none do.
    first_end: Timestamp,
    read_at: Instant,
}

impl StoredRows {
    /// Charges `rows` to the caller, or rejects them if they exceed its quota at `now`.
    pub async fn admit(
        &self,
        groups: &GroupClient,
        catalog: &ControlState,
        caller: &Caller,
        (rows, now): (u64, Timestamp),
    ) -> Result<(), Failure> {
        let Some((name, most)) = caller.stored_rows_max().filter(|_| rows > 0) else {
            return Ok(());
        };
        let account = self.account(&name);
        let mut known = account.lock().await;
        let sum = match known.filter(|sum| sum.read_at.elapsed() < USED_FOR) {
            Some(sum) => sum,
            None => Sum::read(groups, catalog, caller, Key::StoredRows(name, now.plus_micros(1))).await?,
        };
        let sum = known.insert(sum);
        if sum.rows.saturating_add(rows) > most {
            return Err(sum.refusal(&caller.by, rows, most).into());
        }
        sum.rows += rows;
        Ok(())
    }

    fn account(&self, name: &str) -> Account {
        let mut accounts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if accounts.len() >= REMEMBERED_MAX {
            accounts.retain(|_, account| Arc::strong_count(account) > 1);
        }
        Arc::clone(accounts.entry(name.to_owned()).or_default())
    }
}

impl Sum {
    /// Adds up a sender's counts in all groups, from the key `from` on.
    async fn read(
        groups: &GroupClient,
        catalog: &ControlState,
        caller: &Caller,
        from: Key,
    ) -> Result<Self, Failure> {
        let made = catalog
            .placements
            .iter()
            .filter(|(_, placement)| placement.is_made());
        let made = made.map(|(group, _)| *group);
        let made: Vec<GroupId> = made.filter(|group| *group != GroupId::CONTROL).collect();
        let mut counts = stream::iter(made)
            .map(|group| groups.scan_all(caller, group, from.clone(), same_named, Consistency::Local))
            .buffer_unordered(GROUPS_AT_ONCE);
        let (mut rows, mut first_end) = (0_u64, Timestamp::MAX);
        while let Some(of_group) = counts.next().await {
            for count in of_group? {
                if let (Key::StoredRows(_, until), Record::Number(more)) = count {
                    (rows, first_end) = (rows.saturating_add(more), first_end.min(until));
                }
            }
        }
        Ok(Self {
            rows,
            first_end,
            read_at: Instant::now(),
        })
    }

    fn refusal(&self, sender: &str, rows: u64, most: u64) -> Rejection {
        let mut hint = "ask an admin for a higher limit".to_owned();
        if self.first_end < Timestamp::MAX {
            let end = moment_text(self.first_end.micros());
            hint.push_str(&format!(
                ", or try again when the oldest rows expire, at {end}"
            ));
        }
        Rejection::WrongState {
            kind: "sender".to_owned(),
            name: sender.to_owned(),
            state: format!(
                "at {} rows, and its limit `stored_rows` of {most} has no room for {rows} more",
                self.rows
            ),
            hint,
        }
    }
}
