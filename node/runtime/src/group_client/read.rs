//! Reads records by key or by range, on whichever node the group has a replica.

use std::mem::discriminant;
use std::ops::ControlFlow;

use covey_cluster::Consistency;
use covey_state::{Fault, GroupId, Key, Record, Rejection, StateReader};
use covey_storage::GroupView;
use futures::future::BoxFuture;
use tracing::Span;

use super::GroupClient;
use super::fallback::may_fall_back;
use super::pages::Pages;
use crate::caller::Caller;
use crate::error::{Failure, chain};

/// The maximum number of records in a list. A longer list is rejected rather than truncated.
pub(super) const LIST_RECORDS_MAX: usize = 100_000;

/// Whether the second key still belongs to a scan that began at the first.
pub(super) type RangePredicate = fn(&Key, &Key) -> bool;

/// Whether two keys are of the same kind.
pub fn same_kind(from: &Key, key: &Key) -> bool {
    discriminant(from) == discriminant(key)
}

/// Whether two keys are of the same kind and belong to the same object.
pub fn same_named(from: &Key, key: &Key) -> bool {
    same_kind(from, key) && from.name() == key.name()
}

/// A range of records to read from another node.
#[derive(Debug, Clone)]
pub(super) struct Scan {
    pub(super) from: Key,
    pub(super) in_range: RangePredicate,
    pub(super) limit: usize,
}

impl GroupClient {
    /// The record at `key`, from this node or from another member of the group.
    pub async fn get(
        &self,
        caller: &Caller,
        group: GroupId,
        key: Key,
        consistency: Consistency,
    ) -> Result<Option<Record>, Failure> {
        let records = self.get_many(caller, group, vec![key], consistency).await?;
        Ok(records.into_iter().next().flatten())
    }

    /// The records at `keys`, in the same order and from one consistent view.
    pub fn get_many<'a>(
        &'a self,
        caller: &'a Caller,
        group: GroupId,
        keys: Vec<Key>,
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<Vec<Option<Record>>, Failure>> {
        Box::pin(async move {
            if !may_fall_back(caller, consistency) {
                return self.read_keys(caller, group, keys, consistency).await;
            }
            let read = move |caller: Caller, consistency: Consistency| {
                let keys = keys.clone();
                async move { self.read_keys(&caller, group, keys, consistency).await }
            };
            Box::pin(self.with_fallback(caller, group, read)).await
        })
    }

    async fn read_keys(
        &self,
        caller: &Caller,
        group: GroupId,
        keys: Vec<Key>,
        consistency: Consistency,
    ) -> Result<Vec<Option<Record>>, Failure> {
        if self.serves(group, consistency) {
            let local = self.view(group, consistency, caller.deadline);
            let local_keys = keys.clone();
            let read = async { read_blocking(move |view| view.get_many(&local_keys), local.await?.0).await };
            match read.await {
                Err(Failure::Storage(error)) => self.on_local_read_error(caller, group, &error),
                result => return result,
            }
        }
        self.get_remote(caller, group, &keys, consistency).await
    }

    /// At most `limit` records of one group, in key order, beginning at `from` and ending when `in_range` is false.
    pub fn scan<'a>(
        &'a self,
        caller: &'a Caller,
        group: GroupId,
        from: Key,
        in_range: RangePredicate,
        limit: usize,
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<Vec<(Key, Record)>, Failure>> {
        Box::pin(async move {
            let scan = Scan {
                from,
                in_range,
                limit,
            };
            if !may_fall_back(caller, consistency) {
                let records = self.read_range(caller, group, scan, consistency).await?;
                self.count_scanned(caller, records.len());
                return Ok(records);
            }
            let read = move |caller: Caller, consistency: Consistency| {
                let scan = scan.clone();
                async move { self.read_range(&caller, group, scan, consistency).await }
            };
            Box::pin(self.with_fallback(caller, group, read)).await
        })
    }

    async fn read_range(
        &self,
        caller: &Caller,
        group: GroupId,
        scan: Scan,
        consistency: Consistency,
    ) -> Result<Vec<(Key, Record)>, Failure> {
        if self.serves(group, consistency) {
            let from = scan.from.clone();
            let in_range = scan.in_range;
            let limit = scan.limit;
            let applied = if consistency == Consistency::Local && limit > 0 {
                self.applied(group).map(|applied| *applied.borrow())
            } else {
                None
            };
            if applied.is_some_and(|applied| self.empty_scans.contains(group, applied, (&from, in_range))) {
                return Ok(Vec::new());
            }
            let local = self.view(group, consistency, caller.deadline);
            let start = from.clone();
            let read = async {
                read_blocking(move |view| collect(view, &start, in_range, limit), local.await?.0).await
            };
            match read.await {
                Ok(records) if records.is_empty() => {
                    if let Some(applied) = applied {
                        self.empty_scans.insert(group, applied, (&from, in_range));
                    }
                    return Ok(records);
                }
                Err(Failure::Storage(error)) => self.on_local_read_error(caller, group, &error),
                result => return result,
            }
        }
        self.scan_remote(caller, group, &scan, consistency).await
    }

    /// All records of one group, in key order, beginning at `from` and ending when `in_range` is false. They are read page by page,
    /// and each page has at least the given consistency. More than `LIST_RECORDS_MAX` records are rejected.
    pub fn scan_all<'a>(
        &'a self,
        caller: &'a Caller,
        group: GroupId,
        from: Key,
        in_range: RangePredicate,
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<Vec<(Key, Record)>, Failure>> {
        Box::pin(async move {
            let mut records: Vec<(Key, Record)> = Vec::new();
            let mut pages = self.pages(caller, group, from, in_range, consistency);
            while let Some(page) = pages.next().await? {
                records.extend(page);
                if records.len() > LIST_RECORDS_MAX {
                    return Err(list_limit_error());
                }
            }
            Ok(records)
        })
    }

    /// Reads a range page by page, with no limit on the number of records.
    pub fn pages<'a>(
        &'a self,
        caller: &'a Caller,
        group: GroupId,
        from: Key,
        in_range: RangePredicate,
        consistency: Consistency,
    ) -> Pages<'a> {
        Pages {
            groups: self,
            caller,
            group,
            in_range,
            consistency,
            from: Some(from),
            has_started: false,
        }
    }

    /// All records of the same kind as `from`, beginning at `from`, with linearizable consistency. If `from` has a name, only the
    /// records of that name are included; if the name is empty, those of every name in [`Self::listed_groups`].
    pub fn list<'a>(
        &'a self,
        caller: &'a Caller,
        from: Key,
    ) -> BoxFuture<'a, Result<Vec<(Key, Record)>, Failure>> {
        Box::pin(async move {
            let fresh = Consistency::Linearizable;
            if from.name().is_some_and(|name| !name.is_empty()) {
                let group = self.group_of_key(&from);
                return self.scan_all(caller, group, from, same_named, fresh).await;
            }
            let groups = self.listed_groups(caller);
            self.scan_groups(caller, &groups, &from, same_kind, fresh).await
        })
    }
}

pub(super) fn list_limit_error() -> Failure {
    let what = "records in one list".to_owned();
    let limit = LIST_RECORDS_MAX as u64;
    Failure::Rejected(Rejection::Limit { what, limit })
}

/// At most `limit` records of a view, in key order, beginning at `from` and ending when `in_range` is false.
pub fn collect(
    view: &dyn StateReader,
    from: &Key,
    in_range: RangePredicate,
    limit: usize,
) -> Result<Vec<(Key, Record)>, Fault> {
    let mut records = Vec::new();
    view.scan(from, &mut |key, record| {
        if records.len() == limit || !in_range(from, &key) {
            return ControlFlow::Break(());
        }
        records.push((key, record));
        ControlFlow::Continue(())
    })?;
    Ok(records)
}

impl GroupClient {
    /// Handles a local storage error: the read goes to another member, and a corrupt replica is rebuilt.
    pub fn on_local_read_error(&self, caller: &Caller, group: GroupId, error: &covey_storage::Error) {
        let _span = caller.log_span().entered();
        let reason = chain(error);
        tracing::error!(%group, error = reason, "group cannot be read on this node; trying another member");
        if error.is_corruption() {
            self.parts.host.mark_corrupt(group, &reason);
        }
    }
}

/// Runs a RocksDB read on a blocking thread.
pub(super) async fn read_blocking<T, F>(read: F, view: GroupView) -> Result<T, Failure>
where
    T: Send + 'static,
    F: FnOnce(&GroupView) -> Result<T, Fault> + Send + 'static,
{
    let span = Span::current();
    let result = crate::blocking::spawn(move || span.in_scope(|| read(&view))).await;
    let result = result.map_err(|error| Failure::internal("reading the state of a group", error))?;
    result.map_err(Failure::from)
}
