//! Keeps the long-lived actors of a subsystem running: an actor that ends is restarted after a pause.
//!
//! Invariant: an actor receives the state that it must not lose as an argument of every start, so a restart costs only time.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_state::NodeId;
use futures::future::BoxFuture;
use ractor::{Actor, ActorCell, ActorId, ActorProcessingErr, ActorRef, SpawnErr, SupervisionEvent};

use crate::error::Failure;

/// The pause before an actor is restarted.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Starts an actor under a supervisor; it can be called any number of times.
pub(super) type ActorFactory =
    Box<dyn Fn(ActorCell) -> BoxFuture<'static, Result<ActorId, SpawnErr>> + Send + Sync>;

/// A function that starts `actor` with the same name and arguments each time.
pub fn actor_factory<A, C>(name: String, make: fn() -> A, arguments: C) -> ActorFactory
where
    A: Actor<Arguments = C>,
    C: Clone + Send + Sync + 'static,
{
    Box::new(move |supervisor| {
        let name = name.clone();
        let actor = make();
        let arguments = arguments.clone();
        Box::pin(async move {
            let (actor, _) = Actor::spawn_linked(Some(name), actor, arguments, supervisor).await?;
            Ok(actor.get_id())
        })
    })
}

/// Starts the actors and restarts them until the node stops.
pub fn supervise(
    node: NodeId,
    subsystem: &str,
    factories: Vec<ActorFactory>,
) -> BoxFuture<'_, Result<(), Failure>> {
    Box::pin(async move {
        let name = Some(format!("{node}-{subsystem}-supervisor"));
        // The root actor of the node is found by its name. When it stops, it also stops the actors that are linked to it.
        let started = match ractor::registry::where_is(format!("{node}/root")) {
            Some(root) => Actor::spawn_linked(name, SubsystemSupervisor, factories, root).await,
            None => Actor::spawn(name, SubsystemSupervisor, factories).await,
        };
        started
            .map(drop)
            .map_err(|error| Failure::internal(format!("starting {subsystem}"), error.to_string()))
    })
}

/// The actor type of the supervisor.
struct SubsystemSupervisor;

/// The message that restarts the actor at this position.
struct Restart(usize);

struct SupervisorState {
    factories: Vec<ActorFactory>,
    running: BTreeMap<ActorId, usize>,
}

impl Actor for SubsystemSupervisor {
    type Msg = Restart;
    type State = SupervisorState;
    type Arguments = Vec<ActorFactory>;

    async fn pre_start(
        &self,
        myself: ActorRef<Restart>,
        factories: Vec<ActorFactory>,
    ) -> Result<SupervisorState, ActorProcessingErr> {
        let mut running = BTreeMap::new();
        for (position, start) in factories.iter().enumerate() {
            running.insert(start(myself.get_cell()).await?, position);
        }
        Ok(SupervisorState { factories, running })
    }

    async fn handle(
        &self,
        myself: ActorRef<Restart>,
        Restart(position): Restart,
        state: &mut SupervisorState,
    ) -> Result<(), ActorProcessingErr> {
        match (state.factories[position])(myself.get_cell()).await {
            Ok(actor) => drop(state.running.insert(actor, position)),
            Err(error) => {
                tracing::error!(%error, "cannot restart the actor");
                myself.send_after(RESTART_DELAY, move || Restart(position));
            }
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<Restart>,
        event: SupervisionEvent,
        state: &mut SupervisorState,
    ) -> Result<(), ActorProcessingErr> {
        let ended = match event {
            SupervisionEvent::ActorFailed(actor, error) => {
                tracing::error!(actor = actor.get_name(), %error, "actor failed; restarting it");
                actor.get_id()
            }
            SupervisionEvent::ActorTerminated(actor, ..) => actor.get_id(),
            SupervisionEvent::ActorStarted(_) | SupervisionEvent::ProcessGroupChanged(_) => return Ok(()),
        };
        if let Some(position) = state.running.remove(&ended) {
            myself.send_after(RESTART_DELAY, move || Restart(position));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    use ractor::cast;
    use tokio::sync::Notify;

    use super::*;

    struct PanickingActor;

    impl Actor for PanickingActor {
        type Msg = ();
        type State = ();
        type Arguments = (Arc<AtomicU32>, Arc<Notify>);

        async fn pre_start(
            &self,
            _: ActorRef<()>,
            (starts, started): Self::Arguments,
        ) -> Result<(), ActorProcessingErr> {
            starts.fetch_add(1, Ordering::Relaxed);
            started.notify_one();
            Ok(())
        }

        async fn handle(&self, _: ActorRef<()>, (): (), (): &mut ()) -> Result<(), ActorProcessingErr> {
            panic!("injected panic");
        }
    }

    #[tokio::test]
    async fn panicked_actor_is_restarted_under_the_same_name() {
        let starts = Arc::new(AtomicU32::new(0));
        let started = Arc::new(Notify::new());
        let name = "supervisor-test-fragile".to_owned();
        let start = actor_factory(
            name.clone(),
            || PanickingActor,
            (Arc::clone(&starts), Arc::clone(&started)),
        );
        supervise(NodeId::new(77), "test", vec![start]).await.unwrap();
        started.notified().await;
        let first: ActorRef<()> = ActorRef::where_is(name.clone()).expect("the actor is running");
        cast!(first, ()).unwrap();
        started.notified().await;
        assert_eq!(starts.load(Ordering::Relaxed), 2);
    }
}
