//! The receive buffer for one direction of a stream.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http_body::{Body, Frame};
use parking_lot::{Mutex, MutexGuard};
use tonic::Status;

use super::{Network, Stream};
use crate::sim_time::SimTime;

/// A frame of a stream.
#[derive(Debug, Clone)]
pub(super) enum Item {
    Message(Bytes),
    /// The trailers after the last message.
    Trailers(tonic::codegen::http::HeaderMap),
    /// The end without trailers.
    End,
}

/// One direction of a stream. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct Pipe(Arc<Mutex<PipeState>>);

#[derive(Debug, Default)]
struct PipeState {
    items: VecDeque<Item>,
    broken: bool,
    ended: bool,
    /// Whether the reader was dropped.
    abandoned: bool,
    reader: Option<Waker>,
    /// The arrival time of the last in-order item.
    last: SimTime,
}

impl Pipe {
    /// Adds an item that has arrived.
    pub(super) fn push(&self, item: Item) {
        let mut state = self.lock();
        state.items.push_back(item);
        wake(state);
    }

    /// Breaks the pipe; its reader gets an error immediately.
    pub(super) fn fail(&self) {
        let mut state = self.lock();
        state.broken = true;
        wake(state);
    }

    /// Whether the pipe is broken or its reader was dropped, so that sending is pointless.
    pub(super) fn is_dead(&self) -> bool {
        let state = self.lock();
        state.broken || state.abandoned
    }

    /// A delay of at least `delay_ms` milliseconds that preserves ordering.
    pub(super) fn in_order(&self, now: SimTime, delay_ms: u64) -> u64 {
        let mut state = self.lock();
        let at = now.plus_ms(delay_ms).max(state.last);
        state.last = at;
        at.ms_since(now)
    }

    /// The reading end. If `owner` is given, dropping the reader breaks that stream.
    pub(super) fn reader(&self, owner: Option<(Network, Arc<Stream>)>) -> Reader {
        Reader {
            pipe: self.clone(),
            owner,
        }
    }

    fn lock(&self) -> MutexGuard<'_, PipeState> {
        self.0.lock()
    }
}

fn wake(mut state: MutexGuard<'_, PipeState>) {
    let reader = state.reader.take();
    drop(state);
    if let Some(reader) = reader {
        reader.wake();
    }
}

/// The body that the other side reads.
pub(super) struct Reader {
    pipe: Pipe,
    owner: Option<(Network, Arc<Stream>)>,
}

impl Body for Reader {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut state = self.pipe.lock();
        if state.ended {
            return Poll::Ready(None);
        }
        if state.broken {
            state.ended = true;
            return Poll::Ready(Some(Err(Status::unavailable("the connection broke"))));
        }
        match state.items.pop_front() {
            Some(Item::Message(bytes)) => Poll::Ready(Some(Ok(Frame::data(bytes)))),
            Some(Item::Trailers(trailers)) => Poll::Ready(Some(Ok(Frame::trailers(trailers)))),
            Some(Item::End) => {
                state.ended = true;
                Poll::Ready(None)
            }
            None => {
                state.reader = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.pipe.lock().abandoned = true;
        if let Some((network, stream)) = self.owner.take() {
            network.hung_up(&stream);
        }
    }
}
