//! Hides the objects that a caller may not know of in the errors of every protocol. Other names in an error stay as they are stored.

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::http::header::CONTENT_LENGTH;
use axum::http::{Extensions, HeaderMap};
use axum::response::Response;
use covey_auth::Visibility;
use http_body_util::BodyExt as _;
use serde_json::Value as Json;
use tonic::{Code, Status};

use super::{Call, Guard};

/// Filters the errors that a service puts inside its response messages, such as those of single rows or requests.
pub struct ErrorFilter(Option<Visibility>);

impl ErrorFilter {
    /// The filter of a request, by the current rules.
    pub fn of(extensions: &Extensions) -> Self {
        // Only node-to-node calls on the peer port have no guard.
        let guard = extensions.get::<Arc<Guard>>();
        guard.map_or(Self(None), |guard| guard.error_filter())
    }

    /// Filters the errors of one response. If there are none, it does not look up the request's filter.
    pub fn apply_to_all<'a>(extensions: &Extensions, errors: impl IntoIterator<Item = &'a mut String>) {
        let mut filter = None;
        for error in errors.into_iter().filter(|error| !error.is_empty()) {
            filter.get_or_insert_with(|| Self::of(extensions)).apply(error);
        }
    }

    /// Filters an error message, which is empty on success.
    pub fn apply(&self, error: &mut String) {
        if !error.is_empty()
            && let Some(visibility) = &self.0
        {
            *error = visibility.conceal(error);
        }
    }

    /// Filters a status, and keeps its code and metadata.
    pub(in crate::admission) fn apply_to_status(&self, status: &mut Status) {
        let mut message = status.message().to_owned();
        self.apply(&mut message);
        if message != status.message() {
            // The details are dropped, because they repeat the message.
            *status = Status::with_metadata(status.code(), message, status.metadata().clone());
        }
    }
}

impl Guard {
    /// Whether any object can be hidden from the caller.
    fn conceals(&self) -> bool {
        self.requester.is_authenticated() && self.authorizer.has_projects()
    }

    /// The filter of this guard's request, by the current rules.
    pub(in crate::admission) fn error_filter(&self) -> ErrorFilter {
        let visibility = || Visibility::new(&self.authorizer, &self.requester, &self.caller);
        ErrorFilter(self.conceals().then(visibility))
    }

    /// Filters the error of a service's response, or the one that may end its stream.
    pub(in crate::admission) async fn conceal_errors(&self, call: &Call, mut response: Response) -> Response {
        let is_grpc_error = response.headers().contains_key("grpc-status");
        let is_http_error = call.is_http && response.extensions().get::<Code>().is_some();
        let may_fail = is_grpc_error || is_http_error || call.streams.reply;
        if !may_fail || !self.conceals() {
            return response;
        }
        let visibility = self.own_visibility();
        if is_grpc_error {
            conceal_status(response.headers_mut(), &|text| visibility.conceal(text));
            return response;
        }
        if !is_http_error {
            return conceal_trailers(response, move |text| visibility.conceal(text));
        }
        let has_local_names = call.is_mlflow();
        let conceal = move |text: &str| {
            if has_local_names {
                visibility.conceal_qualified(text)
            } else {
                visibility.conceal(text)
            }
        };
        // Boxed, so that it does not enlarge the future of every request.
        Box::pin(conceal_body(response, conceal)).await
    }
}

/// Filters the gRPC status in these headers or trailers.
fn conceal_status(headers: &mut HeaderMap, conceal: &impl Fn(&str) -> String) {
    let Some(status) = Status::from_header_map(headers) else {
        return;
    };
    let message = conceal(status.message());
    if message != status.message() {
        // The details repeat the message.
        headers.remove("grpc-status-details-bin");
        // This cannot fail, because the message is escaped.
        let _ = Status::new(status.code(), message).add_header(headers);
    }
}

fn conceal_trailers(response: Response, conceal: impl Fn(&str) -> String + Send + 'static) -> Response {
    response.map(move |body| {
        Body::new(body.map_frame(move |mut frame| {
            if let Some(trailers) = frame.trailers_mut() {
                conceal_status(trailers, &conceal);
            }
            frame
        }))
    })
}

/// Filters an error whose JSON body is in memory.
async fn conceal_body(response: Response, conceal: impl Fn(&str) -> String) -> Response {
    let (mut head, body) = response.into_parts();
    let mut bytes = to_bytes(body, usize::MAX).await.unwrap_or_default();
    if let Ok(mut json) = serde_json::from_slice::<Json>(&bytes) {
        conceal_strings(&mut json, &conceal);
        bytes = json.to_string().into();
        head.headers.insert(CONTENT_LENGTH, bytes.len().into());
    }
    Response::from_parts(head, Body::from(bytes))
}

fn conceal_strings(json: &mut Json, conceal: &impl Fn(&str) -> String) {
    match json {
        Json::String(text) => *text = conceal(text.as_str()),
        Json::Array(items) => items.iter_mut().for_each(|item| conceal_strings(item, conceal)),
        Json::Object(fields) => fields
            .values_mut()
            .for_each(|item| conceal_strings(item, conceal)),
        Json::Null | Json::Bool(_) | Json::Number(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use axum::body::Bytes;
    use http_body_util::StreamBody;
    use hyper::body::Frame;

    use super::*;
    use crate::body::error_response;

    const MESSAGE: &str = "service `ads.clicks` uses it";
    const CONCEALED: &str = "service `(hidden)` uses it";

    fn conceal(text: &str) -> String {
        text.replace("ads.clicks", "(hidden)")
    }

    #[tokio::test]
    async fn http_error_is_filtered_and_keeps_a_correct_length() {
        let response = error_response(&Status::failed_precondition(MESSAGE));
        let (head, body) = conceal_body(response, conceal).await.into_parts();
        let bytes = to_bytes(body, usize::MAX).await.unwrap();
        assert_eq!(
            serde_json::from_slice::<Json>(&bytes).unwrap()["error"],
            CONCEALED
        );
        assert_eq!(
            head.headers[CONTENT_LENGTH].to_str().unwrap().parse::<usize>(),
            Ok(bytes.len())
        );
        assert_eq!(head.extensions.get::<Code>(), Some(&Code::FailedPrecondition));
    }

    #[tokio::test]
    async fn error_at_the_end_of_a_stream_is_filtered() {
        let mut trailers = HeaderMap::new();
        let status = Status::with_details(Code::FailedPrecondition, MESSAGE, Bytes::from(MESSAGE));
        status.add_header(&mut trailers).unwrap();
        let frames = [Frame::data(Bytes::from("rows")), Frame::trailers(trailers)];
        let body = StreamBody::new(futures::stream::iter(frames.map(Ok::<_, Infallible>)));
        let response = conceal_trailers(Response::new(Body::new(body)), conceal);
        let received = response.into_body().collect().await.unwrap();
        let status = Status::from_header_map(received.trailers().unwrap()).unwrap();
        assert_eq!(
            (status.code(), status.message()),
            (Code::FailedPrecondition, CONCEALED)
        );
        assert!(status.details().is_empty());
        assert_eq!(received.to_bytes(), Bytes::from("rows"));
    }
}
