//! Dry run: validates definitions as the control group would, without changing anything.
//!
//! Invariant: the cluster's automatic steps between two definitions, creating groups and installing views, are treated as done.

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::answer::Answer;
use covey_state::namespace::Namespace;
use covey_state::rehearsal::Rehearsal;
use covey_state::topology::Placement;
use covey_state::{
    ClusterVersion, Command, Fault, GroupId, Key, Position, Rejection, Request, StateReader as _, Timestamp,
};

/// For each command, why it would be rejected after the preceding ones; `None` if it would be accepted.
pub(crate) async fn refusals(
    context: &Context,
    caller: &Caller,
    commands: Vec<Command>,
) -> Result<Vec<Option<Rejection>>, Failure> {
    let group = GroupId::CONTROL;
    let (view, point) = context
        .groups
        .view(group, Consistency::Linearizable, caller.deadline)
        .await?;
    let (caller, at, version) = (
        caller.clone(),
        context.clock.now(),
        context.control.current().version(),
    );
    let judge = move || {
        let rehearsal = Rehearsal::new(
            &view,
            Position {
                group,
                index: point.index,
            },
        );
        let mut stage = Stage {
            rehearsal,
            caller,
            at,
            version,
        };
        commands
            .into_iter()
            .map(|command| stage.refusal(command))
            .collect()
    };
    context.compute.run(judge).await
}

/// A dry run and the fields that its requests share.
struct Stage<'a> {
    rehearsal: Rehearsal<'a>,
    caller: Caller,
    at: Timestamp,
    version: ClusterVersion,
}

impl Stage<'_> {
    fn refusal(&mut self, command: Command) -> Result<Option<Rejection>, Failure> {
        if self.caller.remaining().is_zero() {
            let what = "the dry run".to_owned();
            return Err(Failure::DeadlineExceeded { what });
        }
        let answer = match self.ask(command.clone())? {
            Ok(answer) => answer,
            Err(refusal) => return Ok(Some(refusal)),
        };
        let following = match (command, answer) {
            (Command::PutView(view), Answer::View(_, schema_version)) => {
                vec![Command::ActivateView {
                    name: view.name,
                    schema_version,
                }]
            }
            (Command::PutNamespace { name, .. }, _) => self.foundings(name)?,
            _ => Vec::new(),
        };
        for command in following {
            if let Err(refusal) = self.ask(command)? {
                return Ok(Some(refusal));
            }
        }
        Ok(None)
    }

    /// The commands that create a namespace's groups.
    fn foundings(&self, name: String) -> Result<Vec<Command>, Fault> {
        let namespace = self
            .rehearsal
            .get(&Key::Namespace(name))?
            .map(Namespace::try_from)
            .transpose()?;
        let mut commands = Vec::new();
        for group in namespace.iter().flat_map(|namespace| namespace.span.iter()) {
            let placement = self
                .rehearsal
                .get(&Key::Placement(group))?
                .map(Placement::try_from)
                .transpose()?;
            let maker = placement
                .filter(|known| !known.is_made())
                .and_then(|known| known.voters.first().copied());
            commands.extend(maker.map(|node| Command::FoundGroup { group, node }));
        }
        Ok(commands)
    }

    fn ask(&mut self, command: Command) -> Result<Result<Answer, Rejection>, Fault> {
        let request = Request {
            id: self.caller.next_request_id(),
            at: self.at,
            by: self.caller.by.to_string(),
            command,
            version: self.version,
            origin: None,
        };
        match request.check_version() {
            Ok(()) => self.rehearsal.ask(&request),
            Err(refusal) => Ok(Err(refusal)),
        }
    }
}
