//! The simulated network, which carries gRPC frames between hosts and delays, drops, duplicates and reorders them.
//!
//! Only consensus streams drop, duplicate or reorder messages. Any other call arrives complete and in order, or breaks, as on
//! TCP. Messages are only delivered by [`Network::deliver`].

mod pipe;
mod pump;
mod remote_task;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use covey_cluster::{Carrier, Peer, PeerServer, Reply};
use covey_state::NodeId;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tonic::body::Body;
use tonic::codegen::{Service as _, http};

use crate::rng::SimRng;
use crate::sim_time::SimTime;
use crate::trace::Trace;
use pipe::{Item, Pipe};

/// Network conditions.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Weather {
    /// The minimum and maximum delay in milliseconds.
    pub delay_ms: (u64, u64),
    /// The probability that a message is lost.
    pub loss: f64,
    /// The probability that it arrives twice.
    pub repetition: f64,
    /// The probability that a message arrives out of order.
    pub disorder: f64,
}

impl Weather {
    /// A healthy network.
    pub const HEALTHY: Self = Self {
        delay_ms: (1, 4),
        loss: 0.0,
        repetition: 0.0,
        disorder: 0.0,
    };
}

/// The network. Clones share it.
#[derive(Clone)]
pub(crate) struct Network(Arc<Mutex<State>>);

struct State {
    now: SimTime,
    rng: SimRng,
    conditions: Weather,
    listeners: BTreeMap<NodeId, Listener>,
    /// Partitioned (from, to) links.
    blocked_links: BTreeSet<(NodeId, NodeId)>,
    due: BTreeMap<(SimTime, u64), Delivery>,
    sequence: u64,
    streams: BTreeMap<u64, Arc<Stream>>,
    trace: Trace,
    sent: u64,
    lost: u64,
}

/// Receives the calls to a running node.
struct Listener {
    server: PeerServer,
    runtime: tokio::runtime::Handle,
}

/// One call, with its request and its reply.
pub(crate) struct Stream {
    id: u64,
    from: NodeId,
    to: NodeId,
    /// Whether messages may be lost individually; otherwise a loss breaks the stream.
    lossy: bool,
    request: Pipe,
    reply: Pipe,
}

/// A scheduled delivery.
enum Delivery {
    Call(Arc<Stream>, http::request::Parts, oneshot::Sender<Reply>),
    Response(http::Response<Body>, oneshot::Sender<Reply>),
    Item(Pipe, Item),
    Break(Arc<Stream>),
    ConnectionRefused(oneshot::Sender<Reply>),
    /// A remote task or its result.
    Task(Box<dyn FnOnce() + Send>),
    /// It never arrives; its receiver notices this only when the connection ends.
    Lost(Box<Self>),
}

/// Time for a host to detect a dead connection: the ping interval plus the ping timeout.
const KEEP_ALIVE_MS: u64 = 3_600;

impl Network {
    /// Creates a healthy network.
    pub(crate) fn new(seed: u64, trace: Trace) -> Self {
        Self(Arc::new(Mutex::new(State {
            now: SimTime::START,
            rng: SimRng::new(seed, "network"),
            conditions: Weather::HEALTHY,
            listeners: BTreeMap::new(),
            blocked_links: BTreeSet::new(),
            due: BTreeMap::new(),
            sequence: 0,
            streams: BTreeMap::new(),
            trace,
            sent: 0,
            lost: 0,
        })))
    }

    /// The carrier for the calls of a node.
    pub(crate) fn carrier(&self, from: NodeId) -> Arc<dyn Carrier> {
        Arc::new(SimCarrier {
            network: self.clone(),
            from,
        })
    }

    /// Accepts calls to a node from now on.
    pub(crate) fn open(&self, node: NodeId, server: PeerServer, runtime: tokio::runtime::Handle) {
        self.lock().listeners.insert(node, Listener { server, runtime });
    }

    /// Disconnects a node that has stopped; its peers notice this after a while.
    pub(crate) fn close(&self, node: NodeId) {
        let mut state = self.lock();
        state.listeners.remove(&node);
        state.break_streams(|stream| stream.from == node || stream.to == node, 50);
    }

    pub(crate) fn set_conditions(&self, conditions: Weather) {
        self.lock().conditions = conditions;
    }

    /// Sets the partitioned (from, to) links.
    pub(crate) fn set_blocked_links(&self, blocked_links: BTreeSet<(NodeId, NodeId)>) {
        let mut state = self.lock();
        let crosses = |stream: &Stream| {
            blocked_links.contains(&(stream.from, stream.to))
                || blocked_links.contains(&(stream.to, stream.from))
        };
        state.break_streams(crosses, KEEP_ALIVE_MS);
        state.blocked_links = blocked_links;
    }

    /// Breaks every connection.
    pub(crate) fn reset(&self) {
        self.lock().break_streams(|_| true, 5);
    }

    /// Delivers all messages that are due.
    pub(crate) fn deliver(&self, now: SimTime) {
        loop {
            let delivery = {
                let mut state = self.lock();
                state.now = now;
                match state.due.first_entry() {
                    Some(first) if first.key().0 <= now => first.remove(),
                    Some(_) | None => return,
                }
            };
            self.dispatch(delivery);
        }
    }

    /// Drops everything that has not been delivered yet.
    pub(crate) fn clear(&self) {
        let pending = {
            let mut state = self.lock();
            (
                std::mem::take(&mut state.due),
                std::mem::take(&mut state.streams),
                std::mem::take(&mut state.listeners),
            )
        };
        // Dropped without the lock, because a delivery may hold the reader of a stream, which takes the lock when it is dropped.
        drop(pending);
    }

    /// Messages sent and messages lost so far.
    pub(crate) fn counts(&self) -> (u64, u64) {
        let state = self.lock();
        (state.sent, state.lost)
    }

    fn dispatch(&self, delivery: Delivery) {
        match delivery {
            Delivery::Item(pipe, item) => pipe.push(item),
            Delivery::Break(stream) => {
                self.lock().streams.remove(&stream.id);
                stream.request.fail();
                stream.reply.fail();
            }
            // An error means that the caller has given up.
            Delivery::Response(response, reply_tx) => drop(reply_tx.send(Ok(response))),
            Delivery::ConnectionRefused(reply_tx) => {
                drop(reply_tx.send(Err("the connection was refused".into())))
            }
            Delivery::Call(stream, parts, reply_tx) => self.serve(stream, parts, reply_tx),
            Delivery::Task(task) => task(),
            Delivery::Lost(delivery) => drop(delivery),
        }
    }

    /// Passes a call that has arrived to its node.
    fn serve(&self, stream: Arc<Stream>, parts: http::request::Parts, reply_tx: oneshot::Sender<Reply>) {
        let listener = {
            let mut state = self.lock();
            match state.listeners.get(&stream.to) {
                Some(listener) => (listener.server.clone(), listener.runtime.clone()),
                None => {
                    let _ = state.post(&stream, Direction::Reply, Delivery::ConnectionRefused(reply_tx));
                    return;
                }
            }
        };
        let (mut server, runtime) = listener;
        let call = http::Request::from_parts(parts, Body::new(stream.request.reader(None)));
        let network = self.clone();
        runtime.spawn(async move {
            let Ok(response) = server.call(call).await;
            let (parts, body) = response.into_parts();
            let reader = stream.reply.reader(Some((network.clone(), Arc::clone(&stream))));
            let response = http::Response::from_parts(parts, Body::new(reader));
            let posted =
                network
                    .lock()
                    .post(&stream, Direction::Reply, Delivery::Response(response, reply_tx));
            if posted {
                pump::run(&network, &stream, Direction::Reply, body).await;
            }
        });
    }

    /// Sends a call; `None` if it cannot get through.
    fn call(
        &self,
        from: NodeId,
        to: NodeId,
        lossy: bool,
        parts: http::request::Parts,
        reply_tx: oneshot::Sender<Reply>,
    ) -> Option<Arc<Stream>> {
        let mut state = self.lock();
        state.sequence += 1;
        let stream = Arc::new(Stream {
            id: state.sequence,
            from,
            to,
            lossy,
            request: Pipe::default(),
            reply: Pipe::default(),
        });
        state.streams.insert(stream.id, Arc::clone(&stream));
        let delivery = Delivery::Call(Arc::clone(&stream), parts, reply_tx);
        state
            .post(&stream, Direction::Request, delivery)
            .then_some(stream)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Breaks a stream whose caller has stopped reading responses.
    fn hung_up(&self, stream: &Arc<Stream>) {
        let mut state = self.lock();
        if state.streams.contains_key(&stream.id) {
            state.schedule(1, Delivery::Break(Arc::clone(stream)));
        }
    }
}

/// Which way something flows in a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Request,
    Reply,
}

impl State {
    fn schedule(&mut self, delay_ms: u64, delivery: Delivery) {
        self.sequence += 1;
        let at = self.now.plus_ms(delay_ms);
        self.due.insert((at, self.sequence), delivery);
    }

    fn break_streams(&mut self, affected: impl Fn(&Stream) -> bool, within_ms: u64) {
        let broken: Vec<_> = self
            .streams
            .values()
            .filter(|stream| affected(stream))
            .cloned()
            .collect();
        for stream in broken {
            let delay_ms = self.rng.gen_range(within_ms / 2, within_ms);
            self.schedule(delay_ms, Delivery::Break(stream));
        }
    }

    /// Whether anything gets through in a direction.
    fn is_reachable(&self, stream: &Stream, direction: Direction) -> bool {
        let link = match direction {
            Direction::Request => (stream.from, stream.to),
            Direction::Reply => (stream.to, stream.from),
        };
        !self.blocked_links.contains(&link)
    }

    /// Sends reliably. If the link is partitioned, breaks the stream and returns false.
    fn post(&mut self, stream: &Arc<Stream>, direction: Direction, delivery: Delivery) -> bool {
        if !self.is_reachable(stream, direction) {
            self.schedule(KEEP_ALIVE_MS, Delivery::Break(Arc::clone(stream)));
            self.schedule(KEEP_ALIVE_MS, Delivery::Lost(Box::new(delivery)));
            return false;
        }
        let delay_ms = self.delay(stream, direction);
        self.schedule(delay_ms, delivery);
        true
    }

    /// A delay that preserves the order of a stream.
    fn delay(&mut self, stream: &Stream, direction: Direction) -> u64 {
        let (min, max) = self.conditions.delay_ms;
        let delay_ms = self.rng.gen_range(min, max);
        let pipe = match direction {
            Direction::Request => &stream.request,
            Direction::Reply => &stream.reply,
        };
        pipe.in_order(self.now, delay_ms)
    }
}

/// The carrier of one node's calls.
struct SimCarrier {
    network: Network,
    from: NodeId,
}

impl fmt::Debug for SimCarrier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimCarrier")
            .field("from", &self.from)
            .finish_non_exhaustive()
    }
}

impl Carrier for SimCarrier {
    fn carry(&self, to: &Peer, call: http::Request<Body>) -> BoxFuture<'static, Reply> {
        let network = self.network.clone();
        let from = self.from;
        let to = to.node;
        async move {
            let (parts, body) = call.into_parts();
            let (reply_tx, reply_rx) = oneshot::channel();
            let lossy = parts.uri.path().ends_with("/Exchange");
            let Some(stream) = network.call(from, to, lossy, parts, reply_tx) else {
                // sleep: the caller notices a lost packet only by a timeout.
                tokio::time::sleep(Duration::from_millis(KEEP_ALIVE_MS)).await;
                return Err("the connection timed out".into());
            };
            tokio::spawn(async move { pump::run(&network, &stream, Direction::Request, body).await });
            reply_rx
                .await
                .unwrap_or_else(|_| Err("the connection broke".into()))
        }
        .boxed()
    }
}
