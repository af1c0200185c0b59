//! Traces for a collector of OpenTelemetry: a span for each request at each node that it reaches, and for each entry that it writes.
//!
//! Invariants: a span has names of calls, groups and nodes, and nothing that a user has sent but the id of the request. A request never
//! waits for the collector; what that does not take in time is dropped.

use std::collections::HashMap;
use std::sync::Arc;

use axum::http::Uri;
use covey_state::{GroupId, NodeId};
use opentelemetry::propagation::TextMapPropagator as _;
use opentelemetry::trace::{
    Span as _, SpanKind, Status, TraceContextExt as _, Tracer as _, TracerProvider as _,
};
use opentelemetry::{Context, KeyValue};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{Sampler, SdkTracer, SdkTracerProvider, Span};

use crate::error::Failure;

/// The header of W3C Trace Context that names the trace and the span of the caller.
pub const PARENT: &str = "traceparent";
/// One of so many requests is traced, unless the operator says otherwise.
const ONE_IN: u32 = 100;

/// Where traces go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Collector {
    /// Its address.
    pub endpoint: String,
    /// One of so many requests without a parent is traced; none if this is 0.
    pub one_in: u32,
}

/// Makes the spans of a node, if it has a collector.
#[derive(Debug, Clone)]
pub struct Tracer(Option<SdkTracer>);

/// A request that is traced, at this node.
#[derive(Debug)]
pub struct Trace {
    tracer: SdkTracer,
    here: Context,
}

/// A span that has begun. It ends when it is dropped.
#[derive(Debug)]
pub struct Hop(Span);

impl Collector {
    /// The collector that the options name, if any.
    pub fn given(endpoint: Option<String>, one_in: Option<u32>) -> Result<Option<Self>, Failure> {
        let Some(endpoint) = endpoint else {
            return one_in.map_or(Ok(None), |_| {
                Err(Failure::invalid("trace-one-in", "it needs --otlp-endpoint"))
            });
        };
        let is_plain = |address: Uri| address.scheme_str() == Some("http") && address.port().is_some();
        if endpoint.contains('@') || !endpoint.parse().is_ok_and(is_plain) {
            let reason = "it is not http://HOST:PORT; for TLS and passwords, let a collector on this machine pass the traces on";
            return Err(Failure::invalid("otlp-endpoint", reason));
        }
        let one_in = one_in.unwrap_or(ONE_IN);
        Ok(Some(Self { endpoint, one_in }))
    }
}

impl Tracer {
    /// Begins to send the spans of a node. The collector need not be there yet.
    pub fn start(collector: Option<&Collector>, node: NodeId) -> Self {
        let tracer = collector.and_then(|Collector { endpoint, one_in }| {
            let exporter = SpanExporter::builder()
                .with_tonic()
                .with_endpoint(endpoint)
                .build();
            let exporter = exporter
                .inspect_err(|error| tracing::error!(%error, "no traces are sent"))
                .ok()?;
            let share = if *one_in == 0 {
                0.0
            } else {
                1.0 / f64::from(*one_in)
            };
            let instance = KeyValue::new("service.instance.id", node.to_string());
            let provider = SdkTracerProvider::builder()
                .with_sampler(Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(share))))
                .with_resource(
                    Resource::builder()
                        .with_service_name("covey")
                        .with_attribute(instance)
                        .build(),
                )
                .with_batch_exporter(exporter);
            Some(provider.build().tracer("covey"))
        });
        Self(tracer)
    }

    /// Begins the span of a call with this id, if it is traced. `parent` is what came in the header [`PARENT`].
    pub fn arrive(&self, method: &str, id: &str, parent: Option<&str>) -> Option<(Hop, Arc<Trace>)> {
        let tracer = self.0.as_ref()?;
        let given = parent.map(|parent| (PARENT.to_owned(), parent.to_owned()));
        let given: HashMap<String, String> = given.into_iter().collect();
        let parent = TraceContextPropagator::new().extract_with_context(&Context::new(), &given);
        let span = tracer.span_builder(method.to_owned()).with_kind(SpanKind::Server);
        let mut span = span.start_with_context(tracer, &parent);
        if !span.span_context().is_sampled() {
            return None;
        }
        span.set_attribute(KeyValue::new("covey.request.id", id.to_owned()));
        let here = Context::new().with_remote_span_context(span.span_context().clone());
        let tracer = tracer.clone();
        Some((Hop(span), Arc::new(Trace { tracer, here })))
    }
}

impl Trace {
    /// The value of [`PARENT`] for a call to another node.
    pub fn parent(&self) -> Option<String> {
        let mut headers: HashMap<String, String> = HashMap::new();
        TraceContextPropagator::new().inject_context(&self.here, &mut headers);
        headers.remove(PARENT)
    }

    /// Begins the span of an entry: its way to the leader and to a quorum, until it is applied.
    pub fn commit(&self, group: GroupId, leader: Option<NodeId>) -> Hop {
        let leader = leader.map(|node| KeyValue::new("covey.leader", node.to_string()));
        let attributes = leader
            .into_iter()
            .chain([KeyValue::new("covey.group", group.to_string())]);
        let span = self.tracer.span_builder("commit").with_attributes(attributes);
        Hop(span.start_with_context(&self.tracer, &self.here))
    }
}

impl Hop {
    /// Ends the span of a call with the name of its status code.
    pub fn end(mut self, code: &str) {
        if code != "Ok" {
            self.0.set_status(Status::error(code.to_owned()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_collector_has_a_plain_address_without_a_password() {
        let given = |endpoint: &str| Collector::given(Some(endpoint.to_owned()), None);
        assert_eq!(given("http://127.0.0.1:4317").unwrap().unwrap().one_in, ONE_IN);
        for wrong in [
            "127.0.0.1:4317",
            "https://127.0.0.1:4317",
            "http://ada:secret@127.0.0.1:4317",
        ] {
            assert!(
                !given(wrong).unwrap_err().to_string().contains("secret"),
                "{wrong}"
            );
        }
        assert!(Collector::given(None, Some(1)).is_err());
    }
}
