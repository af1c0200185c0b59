//! An actor on each node that starts a runner for every open run in the groups that this node leads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use covey_auth::Authorizer;
use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::group_client::{LedGroups, same_kind};
use covey_state::jobs::pipeline::Pipeline;
use covey_state::{GroupId, Key, Timestamp};
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent, cast};
use tokio::time::Instant;

use super::run::{AdvanceRun, Runner, RunnerState};
use super::{PredictStep, schedule};

/// How often the groups are checked for open runs.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How often the owner of a pipeline that is due is checked again after a denial.
const DENIED_INTERVAL: Duration = Duration::from_secs(2);

/// The actor type.
pub(super) struct Driver;

/// The message that triggers a check for open runs.
pub(super) struct PollRuns;

/// The state of the actor.
pub(super) struct State {
    context: Context,
    authorizer: Authorizer,
    predict: PredictStep,
    groups: LedGroups,
    runners: BTreeMap<(String, u64), ActorRef<AdvanceRun>>,
    /// The scheduled time that was last handled, by pipeline.
    last_handled: BTreeMap<String, Timestamp>,
    /// When each recently denied pipeline was checked.
    denied_at: BTreeMap<String, Instant>,
}

impl Actor for Driver {
    type Msg = PollRuns;
    type State = State;
    type Arguments = (Context, Authorizer, PredictStep);

    async fn pre_start(
        &self,
        myself: ActorRef<PollRuns>,
        (context, authorizer, predict): (Context, Authorizer, PredictStep),
    ) -> Result<State, ActorProcessingErr> {
        cast!(myself, PollRuns)?;
        Ok(State {
            groups: LedGroups::new(context.groups.clone()),
            context,
            authorizer,
            predict,
            denied_at: BTreeMap::new(),
            runners: BTreeMap::new(),
            last_handled: BTreeMap::new(),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<PollRuns>,
        _message: PollRuns,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let catalog = state.context.control.current();
        state.denied_at.retain(|_, at| at.elapsed() < DENIED_INTERVAL);
        for pipeline in catalog.pipelines.values() {
            state.start_if_due(pipeline).await;
        }
        if !catalog.pipelines.is_empty() {
            for group in state.groups.poll_changed() {
                for run in state.open_runs(group).await {
                    state.ensure_runner(&myself, run).await;
                }
            }
        }
        // Schedules the next check only after this one, because checks that take longer than the interval would pile up.
        myself.send_after(POLL_INTERVAL, || PollRuns);
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _myself: ActorRef<PollRuns>,
        event: SupervisionEvent,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let ended = match event {
            SupervisionEvent::ActorTerminated(actor, ..) => actor.get_id(),
            SupervisionEvent::ActorFailed(actor, error) => {
                tracing::error!(%error, "pipeline runner failed");
                actor.get_id()
            }
            SupervisionEvent::ActorStarted(_) | SupervisionEvent::ProcessGroupChanged(_) => return Ok(()),
        };
        state.runners.retain(|_, runner| runner.get_id() != ended);
        Ok(())
    }
}

impl State {
    /// Starts a pipeline that is due, if this node leads its group.
    async fn start_if_due(&mut self, pipeline: &Pipeline) {
        let (name, groups) = (&pipeline.name, &self.context.groups);
        let Some(schedule) = pipeline.schedule.as_ref().filter(|_| !pipeline.paused) else {
            return;
        };
        if !groups.leads(groups.group_of_name(name)) || self.denied_at.contains_key(name) {
            return;
        }
        let due = schedule::last_due(schedule, self.context.clock.now());
        let Some(due) = due.filter(|due| self.last_handled.get(name) != Some(due)) else {
            return;
        };
        match super::start_scheduled(&self.context, pipeline, schedule, due).await {
            Ok(true) => {
                self.last_handled.insert(name.clone(), due);
            }
            Ok(false) => {}
            Err(Failure::Denied { .. }) => {
                self.denied_at.insert(name.clone(), Instant::now());
            }
            Err(error) => {
                tracing::warn!(
                    pipeline = name,
                    error = chain(&error),
                    "cannot start the scheduled run; retrying"
                )
            }
        }
    }

    async fn open_runs(&self, group: GroupId) -> Vec<(String, u64)> {
        let caller = Caller::internal("pipeline driver");
        let from = Key::OpenRun(String::new(), 0);
        let groups = &self.context.groups;
        let open = groups
            .scan_all(&caller, group, from, same_kind, Consistency::Local)
            .await;
        let run = |(key, _)| match key {
            Key::OpenRun(name, number) => Some((name, number)),
            _ => None,
        };
        match open {
            Ok(open) => open.into_iter().filter_map(run).collect(),
            Err(error) => {
                tracing::warn!(%group, error = chain(&error), "cannot list open runs; retrying");
                Vec::new()
            }
        }
    }

    async fn ensure_runner(&mut self, myself: &ActorRef<PollRuns>, run: (String, u64)) {
        if self.runners.contains_key(&run) {
            return;
        }
        let state = RunnerState {
            context: self.context.clone(),
            authorizer: self.authorizer.clone(),
            predict: Arc::clone(&self.predict),
            pipeline: run.0.clone(),
            number: run.1,
        };
        match Actor::spawn_linked(None, Runner, state, myself.get_cell()).await {
            Ok((runner, _)) => {
                self.runners.insert(run, runner);
            }
            Err(error) => tracing::warn!(pipeline = run.0, %error, "pipeline runner not started"),
        }
    }
}
