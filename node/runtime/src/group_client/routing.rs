//! Follows shard splits (`docs/internals/design/placement.md`): brings this node's slot table up to date, and reaches all descendants of a group.
//!
//! Invariant: requests are routed only by the published slot table, so a group without a placement has acknowledged no write.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_state::slot::Span;
use covey_state::topology::split::{Cut, ShardState, SlotTable, SplitCommand};
use covey_state::{ClusterFeature, Command, GroupId, Key, Record, Rejection};
use futures::future::{BoxFuture, try_join_all};
use tokio::time::Instant;

use super::GroupClient;
use crate::caller::Caller;
use crate::control::ControlState;
use crate::error::{Failure, chain};

/// How long a request waits for the coordinator of a split before it publishes the cut itself, and between attempts.
const PUBLISH_DELAY: Duration = Duration::from_millis(100);
/// The timeout of one attempt to publish a cut.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(1);

/// Visits a group and all its descendants, for work that must cover each of their slots.
#[derive(Debug, Clone)]
pub struct GroupWalk(VecDeque<GroupId>);

impl GroupWalk {
    /// A walk that starts at `root`.
    pub fn new(root: GroupId) -> Self {
        Self(VecDeque::from([root]))
    }

    /// A walk over all groups of a namespace.
    pub fn of_span(span: Span) -> Self {
        Self(span.roots().collect())
    }

    /// The group to work on; `None` at the end.
    pub fn current(&self) -> Option<GroupId> {
        self.0.front().copied()
    }

    /// Moves on, once the work on the current group is committed. A child that is cut later inherits that work.
    pub async fn advance(&mut self, groups: &GroupClient, caller: &Caller) -> Result<(), Failure> {
        if let Some(group) = self.current() {
            let cuts = groups.cuts(caller, group).await?;
            self.0.pop_front();
            self.0.extend(cuts.iter().map(|cut| cut.child));
        }
        Ok(())
    }
}

/// The log index of a group's newest cut in the table; 0 if it has none.
pub fn last_cut(slots: &SlotTable, group: GroupId) -> u64 {
    slots.cuts_of(group).last().map_or(0, |cut| cut.index)
}

impl GroupClient {
    /// This node's catalog, once its slot table has every cut that was published before the call.
    pub async fn fresh_catalog(&self, caller: &Caller) -> Result<Arc<ControlState>, Failure> {
        let catalog = self.parts.control.current();
        if catalog.version().lacks(ClusterFeature::Splits) {
            return Ok(catalog);
        }
        let stored = self.get(
            caller,
            GroupId::CONTROL,
            Key::SlotTable,
            Consistency::Linearizable,
        );
        let epoch = match stored.await? {
            Some(Record::SlotTable(table)) => table.epoch,
            _ => 0,
        };
        let has_epoch = move |catalog: &ControlState| catalog.slots.epoch >= epoch;
        self.parts.control.wait_for(has_epoch, caller.deadline).await
    }

    /// The catalog for a read at log positions, which may come from a node that knows of more splits.
    pub async fn catalog_for(
        &self,
        caller: &Caller,
        positions: &BTreeMap<GroupId, u64>,
    ) -> Result<Arc<ControlState>, Failure> {
        let catalog = self.parts.control.current();
        if positions
            .keys()
            .all(|group| catalog.placements.contains_key(group))
        {
            return Ok(catalog);
        }
        Box::pin(self.fresh_catalog(caller)).await
    }

    /// Passes on the result of a request that was routed by `slots`. Returns `None` if a group has given slots away; the catalog
    /// then has a newer table, by which the request must be routed again.
    pub async fn unless_moved<T>(
        &self,
        caller: &Caller,
        slots: &SlotTable,
        result: Result<T, Failure>,
    ) -> Result<Option<T>, Failure> {
        let group = match result {
            Err(Failure::Rejected(Rejection::Moved(group))) => group,
            result => return result.map(Some),
        };
        self.follow_split(caller, group, last_cut(slots, group)).await?;
        Ok(None)
    }

    /// Waits for a catalog in which `group` has a cut after the log index `known`. Such a cut must have committed.
    pub fn follow_split<'a>(
        &'a self,
        caller: &'a Caller,
        group: GroupId,
        known: u64,
    ) -> BoxFuture<'a, Result<Arc<ControlState>, Failure>> {
        Box::pin(async move {
            let has_cut = move |catalog: &ControlState| last_cut(&catalog.slots, group) > known;
            let found = tokio::select! {
                found = self.parts.control.wait_for(has_cut, caller.deadline) => found,
                never = self.keep_publishing(group) => match never {},
            };
            found.map_err(|failure| match failure {
                Failure::DeadlineExceeded { .. } => Failure::DeadlineExceeded {
                    what: format!("the split of group {group}"),
                },
                other => other,
            })
        })
    }

    /// All cuts of a group that committed before the call. Their children can be reached when it returns.
    pub async fn cuts(&self, caller: &Caller, group: GroupId) -> Result<Vec<Cut>, Failure> {
        if self
            .parts
            .control
            .current()
            .version()
            .lacks(ClusterFeature::Splits)
        {
            return Ok(Vec::new());
        }
        if caller.skips(group) {
            return Ok(self.parts.control.current().slots.cuts_of(group).to_vec());
        }
        let cuts = self.stored_cuts(caller, group).await?;
        if let Some(known) = cuts.last().map(|cut| cut.index.saturating_sub(1)) {
            self.follow_split(caller, group, known).await?;
        }
        Ok(cuts)
    }

    /// Proposes an idempotent command to every group of a namespace, including those that are split off meanwhile.
    pub fn broadcast<'a>(
        &'a self,
        caller: &'a Caller,
        span: Span,
        command: &'a Command,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let mut groups: Vec<GroupId> = span.roots().collect();
            while !groups.is_empty() {
                let mut proposals = Vec::with_capacity(groups.len());
                for group in groups {
                    proposals.push(async move {
                        self.propose_unique(caller, group, command.clone()).await?;
                        self.cuts(caller, group).await
                    });
                }
                let cuts = try_join_all(proposals).await?;
                groups = cuts.into_iter().flatten().map(|cut| cut.child).collect();
            }
            Ok(())
        })
    }

    /// Like [`Self::get_many`], for the keys of entities. Fails with [`Rejection::Moved`] if the group no longer owns one.
    pub fn get_owned<'a>(
        &'a self,
        caller: &'a Caller,
        group: GroupId,
        keys: Vec<Key>,
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<Vec<Option<Record>>, Failure>> {
        Box::pin(async move {
            if self
                .parts
                .control
                .current()
                .version()
                .lacks(ClusterFeature::Splits)
            {
                return self.get_many(caller, group, keys, consistency).await;
            }
            let with_shard: Vec<Key> = keys.iter().cloned().chain([Key::Shard]).collect();
            let mut records = self.get_many(caller, group, with_shard, consistency).await?;
            match records.pop().flatten() {
                Some(Record::Shard(state)) if keys.iter().any(|key| state.shard.excludes(key)) => {
                    Err(Rejection::Moved(group).into())
                }
                _ => Ok(records),
            }
        })
    }

    async fn stored_cuts(&self, caller: &Caller, group: GroupId) -> Result<Vec<Cut>, Failure> {
        let record = self
            .get(caller, group, Key::Shard, Consistency::Linearizable)
            .await?;
        let state = record.and_then(|record| ShardState::try_from(record).ok());
        Ok(state.map(|state| state.children).unwrap_or_default())
    }

    /// Stands in for a coordinator that has failed. One request of this node does so at a time.
    async fn keep_publishing(&self, group: GroupId) -> Infallible {
        loop {
            // sleep: the coordinator usually publishes first, and its failure sends no event.
            tokio::time::sleep(PUBLISH_DELAY).await;
            if let Ok(_permit) = self.publishing.try_acquire()
                && let Err(failure) = self.publish(group).await
            {
                tracing::debug!(%group, error = chain(&failure), "cannot publish a split yet");
            }
        }
    }

    /// Publishes the cuts of a group that the table lacks, each once its child has a leader.
    async fn publish(&self, group: GroupId) -> Result<(), Failure> {
        let caller = &Caller::internal("splits").with_deadline(Instant::now() + PUBLISH_TIMEOUT);
        for cut in self.stored_cuts(caller, group).await? {
            let known = last_cut(&self.parts.control.current().slots, group);
            if cut.index > known {
                self.stored_cuts(caller, cut.child).await?;
                let command = Command::Split(SplitCommand::Publish(cut));
                self.propose_unique(caller, GroupId::CONTROL, command).await?;
            }
        }
        Ok(())
    }
}
