//! OpenTelemetry tracing: a span for each request on each node that it reaches, and for each log entry that it writes.
//!
//! Invariants: spans contain call, group and node names, and no user data except the request id. A request never waits for the
//! collector; spans that it does not accept in time are dropped.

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

/// The W3C Trace Context header with the caller's trace and span.
pub const PARENT: &str = "traceparent";
/// By default, one in this many requests is traced.
const SAMPLE_ONE_IN_DEFAULT: u32 = 100;

/// The OTLP collector settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Collector {
    /// Its address.
    pub endpoint: String,
    /// One in this many requests without a parent is traced; none if this is 0.
    pub one_in: u32,
}

/// Creates the spans of a node, if it has a collector.
#[derive(Debug, Clone)]
pub struct Tracer(Option<SdkTracer>);

/// A traced request on this node.
#[derive(Debug)]
pub struct Trace {
    tracer: SdkTracer,
    context: Context,
}

/// An open span, which ends when dropped.
#[derive(Debug)]
pub struct SpanGuard(Span);

impl Collector {
    /// The collector that the options name, if any.
    pub fn from_options(endpoint: Option<String>, one_in: Option<u32>) -> Result<Option<Self>, Failure> {
        let Some(endpoint) = endpoint else {
            return one_in.map_or(Ok(None), |_| {
                Err(Failure::invalid("trace-one-in", "it needs --otlp-endpoint"))
            });
        };
        let is_plain = |address: Uri| address.scheme_str() == Some("http") && address.port().is_some();
        if endpoint.contains('@') || !endpoint.parse().is_ok_and(is_plain) {
            let reason =
                "expected http://HOST:PORT; for TLS or passwords, forward traces through a local collector";
            return Err(Failure::invalid("otlp-endpoint", reason));
        }
        let one_in = one_in.unwrap_or(SAMPLE_ONE_IN_DEFAULT);
        Ok(Some(Self { endpoint, one_in }))
    }
}

impl Tracer {
    /// Starts exporting a node's spans. The collector need not be running yet.
    pub fn start(collector: Option<&Collector>, node: NodeId) -> Self {
        let tracer = collector.and_then(|Collector { endpoint, one_in }| {
            let exporter = SpanExporter::builder()
                .with_tonic()
                .with_endpoint(endpoint)
                .build();
            let exporter = exporter
                .inspect_err(
                    |error| tracing::error!(%error, "cannot create the trace exporter; tracing is disabled"),
                )
                .ok()?;
            let ratio = if *one_in == 0 {
                0.0
            } else {
                1.0 / f64::from(*one_in)
            };
            let instance = KeyValue::new("service.instance.id", node.to_string());
            let provider = SdkTracerProvider::builder()
                .with_sampler(Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(ratio))))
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

    /// Starts the span of a call with this id, if it is sampled. `parent` is the value of the [`PARENT`] header.
    pub fn start_request(
        &self,
        method: &str,
        id: &str,
        parent: Option<&str>,
    ) -> Option<(SpanGuard, Arc<Trace>)> {
        let tracer = self.0.as_ref()?;
        let headers = parent.map(|parent| (PARENT.to_owned(), parent.to_owned()));
        let headers: HashMap<String, String> = headers.into_iter().collect();
        let parent = TraceContextPropagator::new().extract_with_context(&Context::new(), &headers);
        let span = tracer.span_builder(method.to_owned()).with_kind(SpanKind::Server);
        let mut span = span.start_with_context(tracer, &parent);
        if !span.span_context().is_sampled() {
            return None;
        }
        span.set_attribute(KeyValue::new("covey.request.id", id.to_owned()));
        let context = Context::new().with_remote_span_context(span.span_context().clone());
        let tracer = tracer.clone();
        Some((SpanGuard(span), Arc::new(Trace { tracer, context })))
    }
}

impl Trace {
    /// The value of [`PARENT`] for a call to another node.
    pub fn parent(&self) -> Option<String> {
        let mut headers: HashMap<String, String> = HashMap::new();
        TraceContextPropagator::new().inject_context(&self.context, &mut headers);
        headers.remove(PARENT)
    }

    /// Starts the span of a log entry, covering forwarding to the leader, replication and apply.
    pub fn commit(&self, group: GroupId, leader: Option<NodeId>) -> SpanGuard {
        let leader = leader.map(|node| KeyValue::new("covey.leader", node.to_string()));
        let attributes = leader
            .into_iter()
            .chain([KeyValue::new("covey.group", group.to_string())]);
        let span = self.tracer.span_builder("commit").with_attributes(attributes);
        SpanGuard(span.start_with_context(&self.tracer, &self.context))
    }
}

impl SpanGuard {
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
        let parse = |endpoint: &str| Collector::from_options(Some(endpoint.to_owned()), None);
        assert_eq!(
            parse("http://127.0.0.1:4317").unwrap().unwrap().one_in,
            SAMPLE_ONE_IN_DEFAULT
        );
        for invalid in [
            "127.0.0.1:4317",
            "https://127.0.0.1:4317",
            "http://ada:secret@127.0.0.1:4317",
        ] {
            assert!(
                !parse(invalid).unwrap_err().to_string().contains("secret"),
                "{invalid}"
            );
        }
        assert!(Collector::from_options(None, Some(1)).is_err());
    }
}
