//! Translates the object names in gRPC messages between the request's project and the services, which see stored names only.
//!
//! Invariant: a request message is translated once, before it is authorized.

use axum::body::{Body, Bytes};
use axum::http::HeaderMap;
use axum::response::Response;
use covey_auth::Authorizer;
use covey_proto::access::names::NameFields;
use covey_proto::access::{Malformed, Trait};
use covey_proto::metadata::PROJECT;
use covey_runtime::error::Failure;
use covey_state::access::project::{Scope, project_of};
use covey_state::access::{Action, Object};
use futures::StreamExt as _;
use http_body_util::{BodyStream, StreamBody};
use hyper::body::Frame;

use super::{Call, Guard};
use crate::intake::HEADER_BYTES;

/// Spare capacity for the qualifiers in a message.
const GROWTH_BYTES: usize = 128;

/// Whether a request's messages are translated. In the default project, that only removes `default.` and checks references to
/// other projects, so the data path does it on request only.
pub(super) fn is_needed(authorizer: &Authorizer, call: &Call, headers: &HeaderMap, scope: &Scope) -> bool {
    let is_data = || call.is_online_read || call.is(Trait::DataPath);
    !call.is_http
        && (!scope.is_default() || headers.contains_key(PROJECT) || !is_data() && authorizer.has_projects())
}

impl Guard {
    /// Replaces the names in a framed request message with stored names. An object of a project that the caller is not a member of
    /// requires `describe`, whatever the request does with it.
    pub(crate) fn resolve_names(&self, frame: Bytes) -> Result<Bytes, Failure> {
        let fields = &self.rule.request_names;
        let scope = self.caller.scope();
        if !self.translates || fields.is_empty() {
            return Ok(frame);
        }
        // The decoder rejects a message that is incomplete or still compressed.
        let Some((message, _)) = split_message(&frame) else {
            return Ok(frame);
        };
        if frame[0] != 0 {
            return Ok(frame);
        }
        let mut out = Vec::with_capacity(frame.len() + GROWTH_BYTES);
        let mut others = Vec::new();
        let resolved = append_framed(&mut out, |out| {
            fields.resolve(scope, message, out, |kind, stored| {
                if scope.is_default() || project_of(stored) != scope.project() {
                    others.push((kind, stored.to_owned()));
                }
            })
        });
        resolved.map_err(|malformed| Failure::invalid("the request", malformed.to_string()))?;
        if self.requester.is_authenticated() && !others.is_empty() {
            let visibility = self.own_visibility();
            for (kind, stored) in others {
                if !visibility.knows(kind, &stored) {
                    // A denial of the call's own permissions is more helpful, and is what the audit log should record.
                    self.check(&out[HEADER_BYTES..])?;
                    visibility.require(Action::Describe, Object::named(kind, stored))?;
                }
            }
        }
        Ok(out.into())
    }

    /// Replaces the stored names in a gRPC response with those of the request's project. An error keeps its stored names.
    pub(in crate::admission) fn display_names(&self, response: Response) -> Response {
        if response.headers().contains_key("grpc-status") {
            return response;
        }
        let mut replies = Replies {
            fields: &self.rule.response_names,
            scope: self.caller.scope().clone(),
            pending: Vec::new(),
        };
        if replies.fields.is_empty() || replies.scope.is_default() {
            return response;
        }
        let translate = move |frame: Result<Frame<Bytes>, axum::Error>| match frame?.into_data() {
            Ok(data) => replies.translate(data).map(Frame::data).map_err(axum::Error::new),
            Err(trailers) => Ok(trailers),
        };
        response.map(|body| Body::new(StreamBody::new(BodyStream::new(body).map(translate))))
    }
}

/// The messages of a response body.
struct Replies {
    fields: &'static NameFields,
    scope: Scope,
    /// The beginning of an incomplete message.
    pending: Vec<u8>,
}

impl Replies {
    /// Translates the messages that `data` completes.
    fn translate(&mut self, mut data: Bytes) -> Result<Bytes, Malformed> {
        if !self.pending.is_empty() {
            self.pending.extend_from_slice(&data);
            if split_message(&self.pending).is_none() {
                return Ok(Bytes::new());
            }
            data = std::mem::take(&mut self.pending).into();
        }
        let mut rest = &data[..];
        let mut out = Vec::with_capacity(data.len() + GROWTH_BYTES);
        while let Some((message, following)) = split_message(rest) {
            append_framed(&mut out, |out| self.fields.display(&self.scope, message, out))?;
            rest = following;
        }
        self.pending.extend_from_slice(rest);
        Ok(out.into())
    }
}

/// The first message without its header, and the bytes after it. `None` if it is incomplete.
fn split_message(frames: &[u8]) -> Option<(&[u8], &[u8])> {
    let (header, rest) = frames.split_first_chunk::<HEADER_BYTES>()?;
    let [_, length @ ..] = *header;
    rest.split_at_checked(u32::from_be_bytes(length) as usize)
}

/// Appends the message that `write` produces, with its header.
fn append_framed(
    out: &mut Vec<u8>,
    write: impl FnOnce(&mut Vec<u8>) -> Result<(), Malformed>,
) -> Result<(), Malformed> {
    let header = out.len();
    let start = out.len() + HEADER_BYTES;
    out.resize(start, 0);
    write(out)?;
    let length = u32::try_from(out.len() - start).unwrap_or(u32::MAX);
    out[header + 1..start].copy_from_slice(&length.to_be_bytes());
    Ok(())
}

#[cfg(test)]
mod tests {
    use covey_proto::{access, v1};
    use prost::Message as _;

    use super::*;

    fn framed(ids: [&str; 2]) -> Vec<u8> {
        let mut out = Vec::new();
        for id in ids {
            let job = v1::Job {
                id: id.to_owned(),
                reason: "risk.other".to_owned(),
                ..v1::Job::default()
            };
            let write = |out: &mut Vec<u8>| {
                out.extend(job.encode_to_vec());
                Ok(())
            };
            append_framed(&mut out, write).unwrap();
        }
        out
    }

    #[test]
    fn streamed_replies_are_translated_however_they_are_split() {
        for size in [1, 4, 7, 30, 1_000] {
            let mut replies = Replies {
                fields: &access::call("covey.v1.Training/WatchJob").unwrap().response_names,
                scope: Scope::new("risk"),
                pending: Vec::new(),
            };
            let mut output = Vec::new();
            for part in framed(["risk.fit", "risk.fit.2"]).chunks(size) {
                output.extend(replies.translate(Bytes::copy_from_slice(part)).unwrap());
            }
            assert_eq!(output, framed(["fit", "fit.2"]), "{size}");
        }
    }
}
