//! The sending end of a stream: forwards the messages of a body to the network.

use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use covey_proto::peer::v1::Frame;
use http_body_util::BodyExt as _;
use prost::Message as _;
use tonic::body::Body;

use super::pipe::Item;
use super::{Delivery, Direction, Network, Stream};

/// Length of the gRPC message prefix: a compression flag and the message length.
const PREFIX_BYTES: usize = 5;

/// Sends everything in the body, until it ends or its reader is gone.
pub(super) async fn run(network: &Network, stream: &Arc<Stream>, direction: Direction, mut body: Body) {
    let pipe = match direction {
        Direction::Request => &stream.request,
        Direction::Reply => &stream.reply,
    };
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else { break };
        if pipe.is_dead() {
            return;
        }
        match frame.into_data() {
            Ok(data) => messages(data).for_each(|message| network.send(stream, direction, message)),
            Err(frame) => {
                if let Ok(trailers) = frame.into_trailers() {
                    network.end(stream, direction, Item::Trailers(trailers));
                }
            }
        }
    }
    network.end(stream, direction, Item::End);
}

/// Splits a body chunk into prefixed messages. The sender never splits a message across chunks.
fn messages(mut data: Bytes) -> impl Iterator<Item = Bytes> {
    std::iter::from_fn(move || {
        if data.len() < PREFIX_BYTES {
            return None;
        }
        let length = (&data[1..PREFIX_BYTES]).get_u32() as usize;
        Some(data.split_to((PREFIX_BYTES + length).min(data.len())))
    })
}

impl Network {
    /// Sends one message.
    fn send(&self, stream: &Arc<Stream>, direction: Direction, message: Bytes) {
        let mut state = self.lock();
        state.sent += 1;
        if stream.lossy
            && let Ok(frame) = Frame::decode(message.slice(PREFIX_BYTES..))
        {
            state.trace.frame((stream.from, stream.to), direction, &frame);
        }
        let pipe = match direction {
            Direction::Request => stream.request.clone(),
            Direction::Reply => stream.reply.clone(),
        };
        let item = Item::Message(message);
        if !stream.lossy {
            if !state.post(stream, direction, Delivery::Item(pipe, item)) {
                state.lost += 1;
            }
            return;
        }
        let conditions = state.conditions;
        if !state.is_reachable(stream, direction) || state.rng.gen_bool(conditions.loss) {
            state.lost += 1;
            return;
        }
        let (min, max) = conditions.delay_ms;
        if state.rng.gen_bool(conditions.repetition) {
            let delay_ms = state.rng.gen_range(min, 4 * max);
            state.schedule(delay_ms, Delivery::Item(pipe.clone(), item.clone()));
        }
        let delay_ms = if state.rng.gen_bool(conditions.disorder) {
            state.rng.gen_range(min, 4 * max)
        } else {
            state.delay(stream, direction)
        };
        state.schedule(delay_ms, Delivery::Item(pipe, item));
    }

    /// Sends the trailers or the end of the stream.
    fn end(&self, stream: &Arc<Stream>, direction: Direction, item: Item) {
        let pipe = match direction {
            Direction::Request => stream.request.clone(),
            Direction::Reply => stream.reply.clone(),
        };
        self.lock().post(stream, direction, Delivery::Item(pipe, item));
    }
}
