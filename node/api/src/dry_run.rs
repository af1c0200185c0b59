//! Dry run: validates definitions as the control group would, without changing anything.
//!
//! Invariant: the cluster's automatic steps between two definitions, creating groups and installing views, are treated as done.

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::catalog::{FeatureView, stream};
use covey_state::governance::audit::target_key;
use covey_state::governance::lifecycle::{Declarations, LifecycleCommand};
use covey_state::machine::dry_run::DryRunState;
use covey_state::machine::output::CommandOutput;
use covey_state::topology::Placement;
use covey_state::topology::namespace::Namespace;
use covey_state::{
    Change, ClusterVersion, Command, Fault, GroupId, Key, PlanFn, Position, Record, Rejection, Request,
    StateReader, Timestamp,
};

/// How the commands of a dry run would be applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// One after the other.
    Sequential,
    /// Together, so that views need not fit the old declarations of the services among them.
    Atomic,
}

/// The result of a dry run.
pub(crate) struct DryRun {
    pub(crate) before: ControlState,
    pub(crate) after: ControlState,
    /// What each command would do after the preceding ones.
    pub(crate) edits: Vec<Result<Edit, Rejection>>,
}

/// The record that a command targets, before and after it.
pub(crate) struct Edit {
    pub(crate) before: Option<Record>,
    pub(crate) after: Option<Record>,
}

/// Decides the commands on a copy of the control group's state.
pub(crate) async fn run(
    context: &Context,
    caller: &Caller,
    commands: Vec<Command>,
    mode: Mode,
) -> Result<DryRun, Failure> {
    let group = GroupId::CONTROL;
    let (view, point) = context
        .groups
        .view(group, Consistency::Linearizable, caller.deadline)
        .await?;
    let caller = caller.clone();
    let at = context.clock.now();
    let version = context.control.current().version();
    let control = context.control.current();
    let plan = context.plan_fn;
    let work = move || {
        let dry_run = DryRunState::new(
            &view,
            Position {
                group,
                index: point.index,
            },
        );
        let mut session = DryRunSession {
            dry_run,
            plan,
            caller,
            control,
            at,
            version,
        };
        let keys: Vec<Option<Key>> = commands
            .iter()
            .map(|command| target_key(command, &CommandOutput::Done))
            .collect();
        let services = keys
            .iter()
            .flatten()
            .filter(|key| mode == Mode::Atomic && matches!(key, Key::Service(_)));
        session.dry_run.record(services.cloned().map(Change::Delete));
        let mut together = stream::declared_together(commands.iter().filter_map(|command| match command {
            Command::PutView(view) => Some(view),
            _ => None,
        }));
        let mut edits = Vec::new();
        let mut rejected = BTreeMap::new();
        for (command, key) in commands.into_iter().zip(keys) {
            if let Command::PutView(view) = &command {
                if !together.is_empty() {
                    rejected = session.check_together(std::mem::take(&mut together))?;
                }
                if let Some(rejection) = rejected.remove(&view.name) {
                    edits.push(Err(rejection));
                    continue;
                }
            }
            let read = |state: &dyn StateReader| key.as_ref().map_or(Ok(None), |key| state.get(key));
            edits.push(match session.check(command)? {
                Some(rejection) => Err(rejection),
                None => Ok(Edit {
                    before: read(&view)?,
                    after: read(&session.dry_run)?,
                }),
            });
        }
        Ok(DryRun {
            before: ControlState::read(&view, point.index)?,
            after: ControlState::read(&session.dry_run, point.index)?,
            edits,
        })
    };
    context.compute.run(work).await
}

/// A dry run and the fields that its requests share.
struct DryRunSession<'a> {
    dry_run: DryRunState<'a>,
    plan: PlanFn,
    caller: Caller,
    control: Arc<ControlState>,
    at: Timestamp,
    version: ClusterVersion,
}

impl DryRunSession<'_> {
    fn check(&mut self, command: Command) -> Result<Option<Rejection>, Failure> {
        if self.caller.remaining().is_zero() {
            let what = "the dry run".to_owned();
            return Err(Failure::DeadlineExceeded { what });
        }
        let response = match self.apply(command.clone())? {
            Ok(response) => response,
            Err(rejection) => return Ok(Some(rejection)),
        };
        let follow_ups = match (command, response) {
            (Command::PutView(view), CommandOutput::View(_, schema_version)) => {
                vec![Command::ActivateView {
                    name: view.name,
                    schema_version,
                }]
            }
            (Command::PutNamespace { name, .. }, _) => self.bootstrap_commands(name)?,
            _ => Vec::new(),
        };
        for command in follow_ups {
            if let Err(rejection) = self.apply(command)? {
                return Ok(Some(rejection));
            }
        }
        Ok(None)
    }

    /// Declares stored streams with their views. Returns the rejection under the name of each view, if there is one.
    fn check_together(&mut self, views: Vec<FeatureView>) -> Result<BTreeMap<String, Rejection>, Failure> {
        let names: Vec<String> = views.iter().map(|it| it.name.clone()).collect();
        let declared = Declarations {
            views,
            ..Declarations::default()
        };
        let rejection = self.check(Command::Lifecycle(LifecycleCommand::Apply(declared)))?;
        Ok(names
            .into_iter()
            .filter_map(|name| Some((name, rejection.clone()?)))
            .collect())
    }

    /// The commands that create a namespace's groups.
    fn bootstrap_commands(&self, name: String) -> Result<Vec<Command>, Fault> {
        let namespace = self
            .dry_run
            .get(&Key::Namespace(name))?
            .map(Namespace::try_from)
            .transpose()?;
        let mut commands = Vec::new();
        for group in namespace.iter().flat_map(|namespace| namespace.span.roots()) {
            let placement = self
                .dry_run
                .get(&Key::Placement(group))?
                .map(Placement::try_from)
                .transpose()?;
            let founder = placement
                .filter(|placed| !placed.is_created())
                .and_then(|placed| placed.voters.first().copied());
            commands.extend(founder.map(|node| Command::FoundGroup { group, node }));
        }
        Ok(commands)
    }

    fn apply(&mut self, command: Command) -> Result<Result<CommandOutput, Rejection>, Fault> {
        let request = Request {
            id: self.caller.next_request_id(),
            at: self.at,
            by: self.caller.by.to_string(),
            // An approval depends on the sender.
            origin: self.caller.origin(&command, &self.control),
            command,
            version: self.version,
        };
        match request.check_version() {
            Ok(()) => self.dry_run.apply(self.plan, &request),
            Err(rejection) => Ok(Err(rejection)),
        }
    }
}
