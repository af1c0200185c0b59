//! Lets a service call the node's public API as its own caller.
//!
//! Invariant: such a call passes admission control like one from the network, with the caller's credentials and connection.

use std::time::Duration;

use axum::Router;
use axum::http::header::AUTHORIZATION;
use covey_client::{Client, InProcess};
use covey_proto::metadata::{DELEGATED, USER};
use covey_runtime::caller::Caller;
use covey_runtime::trace::PARENT;
use covey_tls::TlsConnectInfo;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::metadata::MetadataValue;
use tonic::transport::server::TcpConnectInfo;
use tonic::{Request, Status};

/// The maximum time by which delegated calls end before their request, so that it can report their errors.
const MARGIN_MAX: Duration = Duration::from_millis(200);

/// A client of `api` for the sender of `request`, and the deadline of its calls.
pub(crate) fn client<T>(api: &Router, request: &Request<T>) -> (Client, Instant) {
    let deadline = Caller::of(request).deadline;
    let timeout = deadline.saturating_duration_since(Instant::now());
    let deadline = deadline - (timeout / 20).min(MARGIN_MAX);
    let api = api.clone();
    let headers = request.metadata().clone().into_headers();
    let tls = request.extensions().get::<TlsConnectInfo>().cloned();
    let tcp = request.extensions().get::<TcpConnectInfo>().cloned();
    let send: Box<InProcess> = Box::new(move |mut call| {
        for name in [AUTHORIZATION.as_str(), USER, PARENT] {
            if let Some(value) = headers.get(name) {
                call.headers_mut().insert(name, value.clone());
            }
        }
        let remaining = deadline.saturating_duration_since(Instant::now()).as_millis();
        let remaining = format!("{remaining}m")
            .parse()
            .expect("digits and a letter are ASCII");
        call.headers_mut().insert("grpc-timeout", remaining);
        if let Some(tls) = tls.clone() {
            call.extensions_mut().insert(tls);
        }
        if let Some(tcp) = tcp.clone() {
            call.extensions_mut().insert(tcp);
        }
        let response = api.clone().call(call);
        Box::pin(async move { Ok(response.await?.map(Body::new)) })
    });
    let builder = Client::builder("").timeout(timeout).retry_only_while_busy();
    (builder.connect_in_process(send), deadline)
}

/// The error of a delegated call, as that of its request.
pub(crate) fn passed_on(mut status: Status) -> Status {
    let metadata = status.metadata_mut();
    // These described the other response.
    for name in ["content-length", "content-type"] {
        metadata.remove(name);
    }
    metadata.insert(DELEGATED, MetadataValue::from_static("true"));
    status
}
