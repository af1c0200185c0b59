//! Holds senders to the limit `stored_rows` of their roles.
//!
//! Each group counts the rows of each sender as it stores them. A node adds up these counts once a second, and the rows that it has let in
//! since. So the limit is exact for one push after the other at one node; pushes that are under way at one time, or at other nodes within
//! that second, can go beyond it. Invariant: a push that does not fit is refused as a whole, before any group hears of it.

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

/// How long a sum is used.
const USED_FOR: Duration = Duration::from_secs(1);
/// The most groups that are read at one time for one sum.
const GROUPS_AT_ONCE: usize = 16;
/// The most senders that are remembered without a push in progress.
const REMEMBERED_MAX: usize = 10_000;

/// The last sum of a sender. Pushes wait for each other here, so that one of them reads the next sum for all.
type Account = Arc<tokio::sync::Mutex<Option<Sum>>>;

/// What this node knows of the rows of senders who have a limit.
#[derive(Debug, Default)]
pub struct StoredRows(Mutex<HashMap<String, Account>>);

#[derive(Debug, Clone, Copy)]
struct Sum {
    rows: u64,
    /// When the first of them stop counting; [`Timestamp::MAX`] if none ever does.
    first_end: Timestamp,
    read_at: Instant,
}

impl StoredRows {
    /// Counts so many more rows for the caller, or refuses them if its limit has no room for them at `now`.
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
                ", or try again when the first of them have expired, at {end}"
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
