//! Runs the background work of a node: loops, which are restarted after a panic, and actors, which stop with the node.
//!
//! Invariant: when `stop` returns, no loop and no actor of this node is running; those that did not stop in time were aborted.

mod actors;

use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub use actors::{actor_factory, supervise};

use crate::error::Failure;

/// The pause before a loop is restarted after a panic.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// Time limit for all loops, and then for all actors, to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The root of all background work. Clones share it.
#[derive(Clone)]
pub struct RootSupervisor {
    root: ActorRef<()>,
    loops: Arc<Mutex<JoinSet<()>>>,
    stopping: CancellationToken,
}

impl RootSupervisor {
    /// Starts the root actor, which has no children yet.
    pub fn start(node: covey_state::NodeId) -> BoxFuture<'static, Result<Self, Failure>> {
        Box::pin(async move {
            let (root, _) = Actor::spawn(Some(format!("{node}/root")), Root, ())
                .await
                .map_err(|error| Failure::internal("starting the root supervisor", error))?;
            Ok(Self {
                root,
                loops: Arc::default(),
                stopping: CancellationToken::new(),
            })
        })
    }

    /// A token that is cancelled when the node stops.
    pub fn stopping(&self) -> CancellationToken {
        self.stopping.clone()
    }

    /// Runs a background loop until the node stops. After a panic the loop is restarted.
    pub fn run<F, L>(&self, name: &'static str, mut start: F)
    where
        F: FnMut() -> L + Send + 'static,
        L: Future<Output = ()> + Send + 'static,
    {
        self.run_boxed(name, Box::new(move || start().boxed()));
    }

    fn run_boxed(&self, name: &'static str, mut start: Box<dyn FnMut() -> BoxFuture<'static, ()> + Send>) {
        let stopping = self.stopping.clone();
        self.loops.lock().spawn(async move {
            loop {
                let ended = stopping
                    .run_until_cancelled(AssertUnwindSafe(start()).catch_unwind())
                    .await;
                match ended {
                    None | Some(Ok(())) => return,
                    Some(Err(_)) => tracing::error!(name, "background loop panicked; restarting it"),
                }
                if stopping
                    // sleep: a loop that panics repeatedly should not fill the log.
                    .run_until_cancelled(tokio::time::sleep(RESTART_DELAY))
                    .await
                    .is_none()
                {
                    return;
                }
            }
        });
    }

    /// Stops the loops, then the actors.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.stopping.cancel();
            let mut loops = std::mem::take(&mut *self.loops.lock());
            if tokio::time::timeout(STOP_TIMEOUT, async { while loops.join_next().await.is_some() {} })
                .await
                .is_err()
            {
                tracing::warn!("background loops did not stop in time");
            }
            self.root
                .stop_children_and_wait(Some("node shutdown".to_owned()), Some(STOP_TIMEOUT))
                .await;
            self.root.stop(Some("node shutdown".to_owned()));
        })
    }
}

/// The root actor, which is found by its name. Its children are the supervisors of the subsystems; it keeps running if one of
/// them fails.
struct Root;

impl Actor for Root {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<()>,
        event: SupervisionEvent,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        match event {
            SupervisionEvent::ActorFailed(child, error) => {
                tracing::error!(child = child.get_name(), %error, "actor failed");
            }
            SupervisionEvent::ActorStarted(_)
            | SupervisionEvent::ActorTerminated(..)
            | SupervisionEvent::ProcessGroupChanged(_) => {}
        }
        Ok(())
    }
}
