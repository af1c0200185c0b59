//! An actor on each node that starts, stops and restarts replicas, so that they match the placement in the catalog.
//!
//! Invariants: the number of replicas that run, or wait for their restart, equals the placement. After repeated failures a
//! replica is restarted with exponential backoff, up to a limit.
//!
//! A pass visits a deployment only if its record has changed, a request or a version switch has marked it, an actor has exited, or the
//! previous visit did not leave it *settled*. A settled deployment depends on nothing but those events.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use covey_proto::retry::RetryPolicy;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::record_watch::RecordWatch;
use covey_state::serving::deployment::{DefaultService, DeploymentRecord};
use ractor::{Actor, ActorCell, ActorId, ActorProcessingErr, ActorRef, RpcReplyPort, SupervisionEvent, cast};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::replicas::default_service;
use crate::replicas::follower::{self, Follower};
use crate::replicas::replica::{self, Replica};
use crate::replicas::replica_slot::{ReplicaSlot, SlotStatus};
use crate::replicas::replica_table::{ReplicaTable, ServedDeployment};
use crate::replicas::worklist::Worklist;
use crate::request::ensemble::{self, deployment_of};
use crate::rollout;

/// The pause between two passes.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(100);
/// The delays before restarts of a replica.
const RETRY: RetryPolicy = RetryPolicy::new(Duration::from_millis(100), Duration::from_secs(30));
/// After running for this long, a replica's earlier failures no longer count.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(60);

pub(crate) struct Reconciler;

/// The messages to the actor.
pub(crate) enum Message {
    /// Compares the catalog with the running replicas.
    Reconcile,
    /// Returns the replica table.
    GetTable(RpcReplyPort<ReplicaTable>),
}

/// The state of the actor.
pub(crate) struct ReconcilerState {
    context: Context,
    replica_table: ReplicaTable,
    catalogs: watch::Receiver<Arc<ControlState>>,
    worklist: Worklist,
    aliases: RecordWatch,
    children: BTreeMap<ActorId, Child>,
    followers: BTreeMap<String, ActorCell>,
    /// The failures of each replica slot, by its address in memory, which does not change while the deployment has the slot.
    failures: BTreeMap<usize, Failures>,
}

enum Child {
    Follower(String),
    Replica(Arc<ReplicaSlot>),
}

struct Failures {
    consecutive: u32,
    started: Instant,
    not_before: Instant,
}

impl Actor for Reconciler {
    type Msg = Message;
    type State = ReconcilerState;
    type Arguments = (Context, ReplicaTable);

    async fn pre_start(
        &self,
        myself: ActorRef<Message>,
        (context, replica_table): (Context, ReplicaTable),
    ) -> Result<ReconcilerState, ActorProcessingErr> {
        // The replicas of an earlier instance of this actor ended with it. Their counts of served rows are kept and still
        // flushed.
        replica_table
            .deployments()
            .into_iter()
            .for_each(|(name, _)| replica_table.close(&name));
        cast!(myself, Message::Reconcile)?;
        let mut catalogs = context.control.changes();
        catalogs.mark_changed();
        Ok(ReconcilerState {
            catalogs,
            worklist: Worklist::default(),
            aliases: RecordWatch::new(context.groups.clone(), follower::CHECK_INTERVAL_MIN),
            context,
            replica_table,
            children: BTreeMap::new(),
            followers: BTreeMap::new(),
            failures: BTreeMap::new(),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<Message>,
        message: Message,
        state: &mut ReconcilerState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            Message::Reconcile => {
                state.reconcile(&myself.get_cell()).await;
                let unused = state.replica_table.take_unused();
                if !unused.is_empty() {
                    tokio::task::spawn_blocking(move || drop(unused));
                }
                // Schedules the next comparison only after this one, because comparisons that take longer than the interval would
                // pile up.
                myself.send_after(RECONCILE_INTERVAL, || Message::Reconcile);
            }
            // An error means that the caller no longer waits.
            Message::GetTable(reply) => drop(reply.send(state.replica_table.clone())),
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _myself: ActorRef<Message>,
        event: SupervisionEvent,
        state: &mut ReconcilerState,
    ) -> Result<(), ActorProcessingErr> {
        match event {
            SupervisionEvent::ActorFailed(actor, error) => {
                state.on_child_exit(actor.get_id(), &error.to_string())
            }
            SupervisionEvent::ActorTerminated(actor, ..) => {
                state.on_child_exit(actor.get_id(), "the replica exited")
            }
            SupervisionEvent::ActorStarted(_) | SupervisionEvent::ProcessGroupChanged(_) => {}
        }
        Ok(())
    }
}

impl ReconcilerState {
    async fn reconcile(&mut self, myself: &ActorCell) {
        let (has_changed, catalog) = {
            let latest = self.catalogs.borrow_and_update();
            (latest.has_changed(), Arc::clone(&latest))
        };
        if has_changed {
            self.worklist.observe(&catalog);
        }
        let mut due = self.worklist.take();
        due.extend(self.replica_table.take_marked());
        for name in due {
            if !self.visit(myself, &catalog, &name).await {
                self.worklist.add(name);
            }
        }
    }

    /// Reconciles all entries of a deployment, and returns whether it is settled.
    async fn visit(&mut self, myself: &ActorCell, catalog: &ControlState, name: &str) -> bool {
        let declared = catalog.deployments.get(name);
        if declared.is_some() {
            self.context.metrics.serving.init_deployment(name);
        }
        let desired = declared.map_or(0, |record| self.desired_replicas(record));
        let placed = if desired > 0 { declared } else { None };
        for (entry, local) in self.replica_table.entries_of(name) {
            if placed.is_none_or(|record| record.incarnation != local.incarnation) {
                self.close(&entry);
            }
        }
        let Some(record) = placed else {
            return true;
        };
        let others = ensemble::records(record, &self.replica_table);
        for (entry, local) in self.replica_table.entries_of(name) {
            local.unmark();
            if entry != name && !others.contains_key(&entry) {
                self.close(&entry);
            }
        }
        let service = default_service::of(catalog, record);
        let mut is_settled = record.candidate().is_none();
        for other in others.values() {
            is_settled &= self
                .reconcile_entry(myself, other, service.clone(), desired)
                .await;
        }
        is_settled &= self.reconcile_entry(myself, record, service, desired).await;
        // New routing may have made entries obsolete.
        is_settled && ensemble::records(record, &self.replica_table) == others
    }

    /// The number of replicas of a deployment that belong on this node.
    fn desired_replicas(&self, record: &DeploymentRecord) -> usize {
        let node = self.context.groups.node();
        record.placement.iter().filter(|placed| **placed == node).count()
    }

    /// Returns whether the entry is settled.
    async fn reconcile_entry(
        &mut self,
        myself: &ActorCell,
        record: &DeploymentRecord,
        service: Option<DefaultService>,
        desired: usize,
    ) -> bool {
        let name = &record.spec.name;
        let local = self.replica_table.local(name).unwrap_or_else(|| {
            self.replica_table
                .open(record.effective_spec(), record.incarnation)
        });
        // Update routing before the follower sees the new spec, so that the serving version is pinned before the next one loads.
        ensemble::update_routing(
            &self.context.control.current(),
            &self.replica_table,
            &local,
            record,
        );
        local.set_spec(record.effective_spec(), service, record.revision);
        rollout::update_split(&self.context, &self.replica_table, &local, record);
        for replica_slot in local.resize(desired) {
            self.stop(&replica_slot);
        }
        if !self.followers.contains_key(name) {
            self.start_follower(myself, name, &local).await;
        }
        for replica_slot in local.replica_slots() {
            if !matches!(replica_slot.status(), SlotStatus::Running(_)) && self.may_start(&replica_slot) {
                self.start_replica(myself, name, &local, replica_slot).await;
            }
        }
        let waiting = i64::from(local.update_pending_gauge());
        self.context
            .metrics
            .serving
            .queue_depth
            .with_label_values(&[name])
            .set(waiting);
        let restarts = &self.context.metrics.serving.restarts;
        restarts.with_label_values(&[name]).inc_by(local.count_failures());
        let workers = local.workers().map(|it| (it.ready, it.down.len()));
        self.context.metrics.serving.set_workers(name, workers);
        waiting == 0 && self.followers.contains_key(name) && is_steady(&local)
    }

    async fn start_follower(&mut self, myself: &ActorCell, name: &str, local: &Arc<ServedDeployment>) {
        let args = follower::FollowerArgs {
            context: self.context.clone(),
            replica_table: self.replica_table.clone(),
            aliases: self.aliases.clone(),
            local: Arc::clone(local),
        };
        match Actor::spawn_linked(None, Follower, args, myself.clone()).await {
            Ok((actor, _)) => {
                self.children
                    .insert(actor.get_id(), Child::Follower(name.to_owned()));
                self.followers.insert(name.to_owned(), actor.get_cell());
            }
            Err(error) => tracing::error!(deployment = name, %error, "follower not started"),
        }
    }

    async fn start_replica(
        &mut self,
        myself: &ActorCell,
        name: &str,
        local: &Arc<ServedDeployment>,
        replica_slot: Arc<ReplicaSlot>,
    ) {
        let args = replica::ReplicaArgs {
            context: self.context.clone(),
            deployment: deployment_of(name).to_owned(),
            local: Arc::clone(local),
            replica_slot: Arc::clone(&replica_slot),
        };
        let now = Instant::now();
        if let Some(failures) = self.failures.get_mut(&address(&replica_slot)) {
            failures.started = now;
            replica_slot.restarts.fetch_add(1, Ordering::Relaxed);
            self.context
                .metrics
                .serving
                .restarts
                .with_label_values(&[name])
                .inc();
        }
        match Actor::spawn_linked(None, Replica, args, myself.clone()).await {
            Ok((actor, _)) => {
                self.children
                    .insert(actor.get_id(), Child::Replica(Arc::clone(&replica_slot)));
                replica_slot.set_status(SlotStatus::Running(actor));
            }
            Err(error) => self.record_failure(&replica_slot, &error.to_string()),
        }
    }

    fn may_start(&self, replica_slot: &Arc<ReplicaSlot>) -> bool {
        self.failures
            .get(&address(replica_slot))
            .is_none_or(|failures| failures.not_before <= Instant::now())
    }

    fn on_child_exit(&mut self, actor: ActorId, reason: &str) {
        if self.children.contains_key(&actor) {
            self.worklist.add_all();
        }
        match self.children.remove(&actor) {
            // If the deployment was removed and added again, it has another follower by now, which must stay.
            Some(Child::Follower(name)) => self
                .followers
                .retain(|existing, follower| *existing != name || follower.get_id() != actor),
            Some(Child::Replica(replica_slot)) => {
                tracing::warn!(reason, "replica failed; restarting it");
                self.record_failure(&replica_slot, reason);
            }
            // The actor was stopped intentionally.
            None => {}
        }
    }

    fn record_failure(&mut self, replica_slot: &Arc<ReplicaSlot>, reason: &str) {
        replica_slot.set_status(SlotStatus::Restarting(reason.to_owned()));
        let now = Instant::now();
        let fresh = Failures {
            consecutive: 0,
            started: now,
            not_before: now,
        };
        let failures = self.failures.entry(address(replica_slot)).or_insert(fresh);
        if failures.started + BACKOFF_RESET_AFTER < now {
            failures.consecutive = 0;
        }
        failures.not_before = now + RETRY.delay(failures.consecutive);
        failures.consecutive += 1;
    }

    fn stop(&mut self, replica_slot: &Arc<ReplicaSlot>) {
        self.failures.remove(&address(replica_slot));
        self.children.retain(
            |_, child| !matches!(child, Child::Replica(existing) if Arc::ptr_eq(existing, replica_slot)),
        );
        if let SlotStatus::Running(actor) = replica_slot.status() {
            actor.stop(None);
        }
    }

    fn close(&mut self, name: &str) {
        let Some(local) = self.replica_table.local(name) else {
            return;
        };
        for replica_slot in local.resize(0) {
            self.stop(&replica_slot);
        }
        if let Some(follower) = self.followers.remove(name) {
            self.children.remove(&follower.get_id());
            follower.stop(None);
        }
        self.replica_table.close(name);
        // Otherwise the gauge would keep its last value after the deployment has left this node.
        let _ = self
            .context
            .metrics
            .serving
            .queue_depth
            .remove_label_values(&[name]);
        self.context.metrics.serving.set_workers(name, None);
        tracing::info!(deployment = name, "deployment stopped on this node");
    }
}

/// Whether an entry waits for no restart and no routing change, and has no external process whose health must be sampled.
fn is_steady(local: &ServedDeployment) -> bool {
    let (_, _, pending_reason) = local.routing.report();
    pending_reason.is_empty()
        && local
            .loaded()
            .is_none_or(|loaded| loaded.model.external().is_none())
        && local
            .replica_slots()
            .iter()
            .all(|slot| matches!(slot.status(), SlotStatus::Running(_)))
}

/// Identifies a replica slot of this node.
fn address(replica_slot: &Arc<ReplicaSlot>) -> usize {
    Arc::as_ptr(replica_slot).addr()
}
