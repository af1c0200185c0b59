//! An actor on each node that runs a coordinator for every unfinished training in the groups that this node leads.
//!
//! Invariant: this actor and the worker are restarted after a failure; all of their state can be restored.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::LedGroups;
use covey_runtime::supervisor;
use covey_state::Record;
use futures::future::BoxFuture;
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent, cast};

use super::claim::unfinished;
use super::coordinator::{AdvanceJob, Coordinator, CoordinatorArgs};
use super::worker::{self, Worker};

/// How often the groups are checked for unfinished trainings.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The actor type.
struct Supervisor;

/// The message that triggers a check for unfinished trainings.
struct PollJobs;

/// The state of the actor.
struct State {
    context: Context,
    groups: LedGroups,
    coordinators: BTreeMap<String, ActorRef<AdvanceJob>>,
}

/// Starts the worker and the supervisor of this node, and restarts them after failures.
pub fn spawn(context: &Context) -> BoxFuture<'_, Result<(), Failure>> {
    Box::pin(async move {
        let node = context.groups.node();
        let factories = vec![
            supervisor::actor_factory(worker::name(context), || Worker, context.clone()),
            supervisor::actor_factory(format!("{node}-training"), || Supervisor, context.clone()),
        ];
        supervisor::supervise(node, "training", factories).await
    })
}

impl Actor for Supervisor {
    type Msg = PollJobs;
    type State = State;
    type Arguments = Context;

    async fn pre_start(
        &self,
        myself: ActorRef<PollJobs>,
        context: Context,
    ) -> Result<State, ActorProcessingErr> {
        cast!(myself, PollJobs)?;
        Ok(State {
            groups: LedGroups::new(context.groups.clone()),
            context,
            coordinators: BTreeMap::new(),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<PollJobs>,
        _message: PollJobs,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        fail::fail_point!("training::look");
        if state.context.jobs.is_stopped() {
            return Ok(());
        }
        for group in state.groups.poll_changed() {
            for job in unfinished(&state.context, group, |open| matches!(open, Record::Marker)).await {
                state.coordinate(&myself, job).await;
            }
        }
        myself.send_after(POLL_INTERVAL, || PollJobs);
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _myself: ActorRef<PollJobs>,
        event: SupervisionEvent,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let ended = match event {
            SupervisionEvent::ActorTerminated(actor, ..) => actor.get_id(),
            SupervisionEvent::ActorFailed(actor, error) => {
                tracing::error!(%error, "training coordinator failed");
                actor.get_id()
            }
            SupervisionEvent::ActorStarted(_) | SupervisionEvent::ProcessGroupChanged(_) => return Ok(()),
        };
        state
            .coordinators
            .retain(|_, coordinator| coordinator.get_id() != ended);
        Ok(())
    }
}

impl State {
    async fn coordinate(&mut self, myself: &ActorRef<PollJobs>, job: String) {
        if self.coordinators.contains_key(&job) {
            return;
        }
        let args = CoordinatorArgs {
            context: self.context.clone(),
            job: job.clone(),
        };
        match Actor::spawn_linked(None, Coordinator, args, myself.get_cell()).await {
            Ok((coordinator, _)) => {
                self.coordinators.insert(job, coordinator);
            }
            Err(error) => tracing::warn!(job, %error, "training coordinator not started"),
        }
    }
}
