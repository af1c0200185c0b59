//! A request that its client traces has a span at every node that it reaches.

use std::sync::Arc;

use covey_testkit::nodes::until;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::Server;
use tonic::{Request, Response, Status};

use crate::serving::world::{keys, trips};
use crate::serving::{request, start_with_options, train_and_deploy};

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CLIENT: &str = "00f067aa0ba902b7";

/// Records exported spans.
#[derive(Clone, Default)]
struct Collector(Arc<Mutex<Vec<Span>>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let scopes = request
            .into_inner()
            .resource_spans
            .into_iter()
            .flat_map(|node| node.scope_spans);
        self.0.lock().extend(scopes.flat_map(|scope| scope.spans));
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

fn attribute(span: &Span, name: &str) -> Option<Value> {
    let found = span.attributes.iter().find(|attribute| attribute.key == name)?;
    found.value.clone()?.value
}

fn traced<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    let parent = format!("00-{TRACE}-{CLIENT}-01").parse().unwrap();
    request.metadata_mut().insert("traceparent", parent);
    request
        .metadata_mut()
        .insert("tracestate", "vendor=7".parse().unwrap());
    request
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_predictions_and_commits_are_child_spans_and_nothing_else_is_traced() {
    let collector = Collector::default();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let server = Server::builder().add_service(TraceServiceServer::new(collector.clone()));
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    let options = ["--otlp-endpoint", &endpoint, "--trace-one-in", "0"];
    let cluster = start_with_options(2, &options).await;
    train_and_deploy(&cluster, 1).await;
    for node in 0..2 {
        let predict_request = traced(request(keys(&trips(0..1, 0.0)[..1]), false));
        cluster.serving(node).predict(predict_request).await.unwrap();
    }
    let model = covey_proto::v1::CreateModelRequest {
        name: "other".to_owned(),
        description: String::new(),
    };
    cluster.registry(0).create_model(traced(model)).await.unwrap();
    let calls = [
        ("covey.v1.Serving/Predict", "covey.node.v1.NodePeer/Predict"),
        ("covey.v1.Registry/CreateModel", "commit"),
    ];
    for (outer, inner) in calls {
        until(&format!("{inner} within {outer}"), async || {
            let spans = collector.0.lock();
            let child = spans.iter().find(|span| span.name == inner)?;
            let parent = spans.iter().find(|span| span.span_id == child.parent_span_id)?;
            assert_eq!(
                (parent.name.as_str(), hex::encode(&parent.parent_span_id).as_str()),
                (outer, CLIENT)
            );
            Some(())
        })
        .await;
    }
    for step in ["read features", "score"] {
        until(step, async || {
            let spans = collector.0.lock();
            let child = spans.iter().find(|span| span.name == step)?;
            let parent = spans.iter().find(|span| span.span_id == child.parent_span_id)?;
            let text = |text: &str| Some(Value::StringValue(text.to_owned()));
            assert_eq!(attribute(child, "covey.rows"), Some(Value::IntValue(1)));
            assert_eq!(attribute(parent, "rpc.system"), text("grpc"));
            assert_eq!(attribute(parent, "rpc.method"), text("Predict"));
            assert_eq!(
                attribute(parent, "rpc.grpc.status_code"),
                Some(Value::IntValue(0))
            );
            Some(())
        })
        .await;
    }
    let spans = collector.0.lock();
    assert!(
        spans.iter().all(|span| span.trace_state == "vendor=7"),
        "{spans:?}"
    );
    assert!(
        spans.iter().all(|span| hex::encode(&span.trace_id) == TRACE),
        "{spans:?}"
    );
}
