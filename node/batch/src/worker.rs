//! A node's batch worker: an actor that runs partitions sequentially for coordinators on any node.
//!
//! Invariant: batch predictions take at most one slot of the compute pool at a time, whatever their number.

use std::sync::Arc;
use std::time::Duration;

use covey_runtime::artifacts::Piece;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, call};
use tokio::time::Instant;
use tracing::{Instrument, Span};

use super::piece::Opened;

/// The maximum number of jobs whose file and model stay loaded.
const OPENED_MAX: usize = 3;
/// They are dropped when there was no work for this long.
const IDLE: Duration = Duration::from_secs(60);

/// The actor type.
pub(super) struct Worker;

/// The messages to the actor.
pub(super) enum Message {
    /// Runs a partition.
    Work(Work),
    /// Drops files and models that are no longer needed.
    Tidy,
}

/// A request for a partition.
pub(super) struct Work {
    job: String,
    piece: u64,
    /// The span of the request, for its log lines.
    span: Span,
    reply: RpcReplyPort<Result<Piece, Failure>>,
}

/// The state of the actor.
pub(super) struct Kept {
    context: Context,
    /// The loaded jobs, most recently used last.
    opened: Vec<Arc<Opened>>,
    worked_at: Instant,
}

impl Actor for Worker {
    type Msg = Message;
    type State = Kept;
    type Arguments = Context;

    async fn pre_start(
        &self,
        myself: ActorRef<Message>,
        context: Context,
    ) -> Result<Kept, ActorProcessingErr> {
        myself.send_interval(IDLE, || Message::Tidy);
        Ok(Kept {
            context,
            opened: Vec::new(),
            worked_at: Instant::now(),
        })
    }

    async fn handle(
        &self,
        _myself: ActorRef<Message>,
        message: Message,
        kept: &mut Kept,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            Message::Tidy if kept.worked_at.elapsed() >= IDLE => kept.opened.clear(),
            Message::Tidy => {}
            Message::Work(work) if work.reply.is_closed() => {}
            Message::Work(work) => {
                let done = kept.work(&work).instrument(work.span.clone()).await;
                kept.worked_at = Instant::now();
                // An error means that the coordinator no longer waits.
                let _ = work.reply.send(done);
            }
        }
        Ok(())
    }
}

impl Kept {
    async fn work(&mut self, work: &Work) -> Result<Piece, Failure> {
        let opened = self.open(&work.job).await?;
        let context = &self.context;
        let is_wanted = || !work.reply.is_closed();
        let predicted = opened.predict(context, work.piece, &is_wanted);
        context.jobs.unless_stopped(predicted).await
    }

    async fn open(&mut self, job: &str) -> Result<Arc<Opened>, Failure> {
        let known = self.opened.iter().position(|opened| opened.job == job);
        let opened = match known {
            Some(position) => self.opened.remove(position),
            None => {
                let surplus = (self.opened.len() + 1).saturating_sub(OPENED_MAX);
                self.opened.drain(..surplus);
                Arc::new(Opened::open(&self.context, job).await?)
            }
        };
        self.opened.push(Arc::clone(&opened));
        Ok(opened)
    }
}

/// The name of the worker in the actor registry of the process.
pub(super) fn name(context: &Context) -> String {
    format!("{}-batch-worker", context.groups.node())
}

/// Runs a partition on this node's worker. Dropping this future stops the work at the next slice.
pub(super) async fn ask(context: &Context, job: &str, piece: u64) -> Result<Piece, Failure> {
    let gone = || Failure::unavailable(format!("the batch worker of {}", context.groups.node()));
    let worker: ActorRef<Message> = ActorRef::where_is(name(context)).ok_or_else(gone)?;
    call!(worker, |reply| Message::Work(Work {
        job: job.to_owned(),
        piece,
        span: Span::current(),
        reply
    }))
    .map_err(|_| gone())?
}
