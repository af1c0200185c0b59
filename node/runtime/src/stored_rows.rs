//! Enforces the `stored_rows` quotas of roles and projects.
//!
//! Each group counts the rows that it stores per sender and per view. A node sums these counts once a second and adds the rows
//! that it has admitted since.
//! The quota is therefore exact for sequential pushes to one node; concurrent pushes, or pushes to other nodes
//! within that second, can exceed it. Invariant: a push over the quota is rejected as a whole, before it reaches any group.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_files::format_timestamp;
use covey_state::access::project::{Project, qualify};
use covey_state::rows::count::RowCount;
use covey_state::{GroupId, Key, Record, Rejection, Timestamp};
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::caller::Caller;
use crate::control::ControlState;
use crate::error::Failure;
use crate::group_client::{GroupClient, same_named};

/// How long a total is cached.
const CACHE_TTL: Duration = Duration::from_secs(1);
/// The maximum number of groups read concurrently for one total.
const CONCURRENT_GROUPS_MAX: usize = 16;
/// The maximum number of idle senders that are cached.
const CACHED_SENDERS_MAX: usize = 10_000;

/// A sender's cached total. Pushes serialize on this lock, so that only one refreshes it.
type Account = Arc<tokio::sync::Mutex<Option<RowTotal>>>;

/// The cached row counts of senders and projects with a quota.
#[derive(Debug, Default)]
pub struct StoredRows(Mutex<HashMap<String, Account>>);

#[derive(Debug, Clone, Copy)]
struct RowTotal {
    rows: u64,
    /// When the first rows expire; [`Timestamp::MAX`] if none do.
    first_expiry: Timestamp,
    read_at: Instant,
    /// Whether it includes admitted rows, which may turn out to be duplicates.
    is_estimate: bool,
    /// The log index of the catalog that it was read with. A later one may have abandoned a load or deleted a view.
    catalog_index: u64,
}

impl StoredRows {
    /// Charges `rows` to the caller, or rejects them if they exceed its quota at `now`.
    pub async fn admit(
        &self,
        groups: &GroupClient,
        catalog: &ControlState,
        caller: &Caller,
        rows: u64,
        now: Timestamp,
    ) -> Result<(), Failure> {
        if rows == 0 {
            return Ok(());
        }
        let Some((name, limit)) = caller.stored_rows_max() else {
            return Ok(());
        };
        let name = caller.successor_account(catalog).unwrap_or(name);
        let account = self.account(&name);
        let mut cached = account.lock().await;
        let sum = match cached.filter(|sum| sum.read_at.elapsed() < CACHE_TTL) {
            Some(sum) => sum,
            None => {
                RowTotal::read(groups, catalog, caller, Key::StoredRows(name, now.plus_micros(1))).await?
            }
        };
        let sum = cached.insert(sum);
        if sum.rows.saturating_add(rows) > limit {
            return Err(sum.quota_error(&caller.by, rows, limit).into());
        }
        sum.rows += rows;
        Ok(())
    }

    /// Charges `rows` to a project, or rejects them if they exceed its quota at `now`.
    pub async fn admit_to_project(
        &self,
        groups: &GroupClient,
        catalog: &ControlState,
        project: &Project,
        caller: &Caller,
        rows: u64,
        now: Timestamp,
    ) -> Result<(), Failure> {
        if rows == 0 {
            return Ok(());
        }
        let Some(limit) = project.quota.limits.stored_rows else {
            return Ok(());
        };
        let name = project.name.as_str();
        let account = self.account(&format!("project:{name}"));
        let mut cached = account.lock().await;
        let fits = move |sum: &RowTotal| sum.rows.saturating_add(rows) <= limit;
        let read = match cached.filter(|sum| sum.read_at.elapsed() < CACHE_TTL) {
            Some(sum) if fits(&sum) || !sum.is_estimate && sum.catalog_index >= catalog.index => None,
            // A source that reads a file again would otherwise be stopped by the rows that it has stored already.
            Some(_) => Some(Consistency::Linearizable),
            None => Some(Consistency::Local),
        };
        if let Some(consistency) = read {
            *cached = Some(RowTotal {
                rows: project_rows(groups, catalog, name, caller, (now, consistency)).await?,
                first_expiry: Timestamp::MAX,
                read_at: Instant::now(),
                is_estimate: false,
                catalog_index: catalog.index,
            });
        }
        let sum = cached
            .as_mut()
            .expect("the total was cached or has just been read");
        if !fits(sum) {
            return Err(Failure::Rejected(Rejection::WrongState {
                kind: "project".to_owned(),
                name: name.to_owned(),
                state: format!(
                    "at {} rows, and its quota `stored_rows` of {limit} has no room for {rows} more",
                    sum.rows
                ),
                hint: "delete rows or views, shorten a retention, or ask an admin for a higher quota"
                    .to_owned(),
            }));
        }
        sum.rows += rows;
        sum.is_estimate = true;
        Ok(())
    }

    fn account(&self, name: &str) -> Account {
        let mut accounts = self.0.lock();
        if accounts.len() >= CACHED_SENDERS_MAX {
            accounts.retain(|_, account| Arc::strong_count(account) > 1);
        }
        Arc::clone(accounts.entry(name.to_owned()).or_default())
    }
}

/// The number of rows that the views of a project retain at `now`. The default project's rows are not counted.
pub fn project_rows<'a>(
    groups: &'a GroupClient,
    catalog: &'a ControlState,
    project: &'a str,
    caller: &'a Caller,
    (now, consistency): (Timestamp, Consistency),
) -> BoxFuture<'a, Result<u64, Failure>> {
    Box::pin(async move {
        let prefix = qualify(project, "");
        let mut rows = 0_u64;
        for (name, view) in catalog.views.range(prefix.clone()..) {
            if !name.starts_with(&prefix) {
                break;
            }
            let mut holders = catalog.slots.groups(view.span);
            holders.retain(|group| catalog.placements.get(group).is_some_and(|it| it.is_created()));
            let counts: Vec<RowCount> = RowCount::of(view, now).collect();
            for count in counts {
                let from = count.first_key();
                let records = groups
                    .scan_groups(caller, &holders, &from, same_named, consistency)
                    .await?;
                rows = rows.saturating_add(count.sum(&records));
            }
        }
        Ok(rows)
    })
}

impl RowTotal {
    /// Adds up a sender's counts in all groups, from the key `from` on.
    async fn read(
        groups: &GroupClient,
        catalog: &ControlState,
        caller: &Caller,
        from: Key,
    ) -> Result<Self, Failure> {
        let created = catalog
            .placements
            .iter()
            .filter(|(_, placement)| placement.is_created());
        let created = created.map(|(group, _)| *group);
        let created: Vec<GroupId> = created.filter(|group| *group != GroupId::CONTROL).collect();
        let mut counts = stream::iter(created)
            .map(|group| groups.scan_all(caller, group, from.clone(), same_named, Consistency::Local))
            .buffer_unordered(CONCURRENT_GROUPS_MAX);
        let mut rows = 0_u64;
        let mut first_expiry = Timestamp::MAX;
        while let Some(group_counts) = counts.next().await {
            for count in group_counts? {
                if let (Key::StoredRows(_, until), Record::Number(more)) = count {
                    rows = rows.saturating_add(more);
                    first_expiry = first_expiry.min(until);
                }
            }
        }
        Ok(Self {
            rows,
            first_expiry,
            read_at: Instant::now(),
            is_estimate: false,
            catalog_index: catalog.index,
        })
    }

    fn quota_error(&self, sender: &str, rows: u64, limit: u64) -> Rejection {
        let mut hint = "ask an admin for a higher limit".to_owned();
        if self.first_expiry < Timestamp::MAX {
            let expiry = format_timestamp(self.first_expiry.micros());
            hint.push_str(&format!(
                ", or try again when the oldest rows expire, at {expiry}"
            ));
        }
        Rejection::WrongState {
            kind: "sender".to_owned(),
            name: sender.to_owned(),
            state: format!(
                "at {} rows, and its limit `stored_rows` of {limit} has no room for {rows} more",
                self.rows
            ),
            hint,
        }
    }
}
