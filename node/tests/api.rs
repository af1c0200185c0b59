//! Standard endpoints on the client port: health checks, gRPC reflection, metrics, and request IDs.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_proto::v1;
use covey_proto::v1::cluster_client::ClusterClient;
use covey_proto::v1::features_client::FeaturesClient;
use covey_proto::v1::registry_client::RegistryClient;
use covey_testkit::http;
use covey_testkit::nodes::{Node, Nodes, until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tonic::transport::Endpoint;
use tonic::{Code, Request};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

fn health_request(service: &str) -> HealthCheckRequest {
    HealthCheckRequest {
        service: service.to_owned(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_checks_report_each_service_and_shutdown() {
    let mut cluster = Nodes::start(1, 2).await;
    // This channel has no timeout, because a watch never ends.
    let endpoint = Endpoint::from_shared(cluster.node(0).endpoint()).unwrap();
    let mut health = HealthClient::new(endpoint.connect_lazy());
    for service in ["", "covey.v1.Features", "covey.v1.Serving", "covey.v1.Monitoring"] {
        let response = health.check(health_request(service)).await.unwrap().into_inner();
        assert_eq!(response.status(), ServingStatus::Serving, "{service}");
    }
    let unknown = health
        .check(health_request("covey.v1.Nothing"))
        .await
        .unwrap_err();
    assert_eq!(unknown.code(), Code::NotFound);

    let mut watch = health
        .watch(health_request("covey.v1.Serving"))
        .await
        .unwrap()
        .into_inner();
    let first = watch.message().await.unwrap().unwrap();
    assert_eq!(first.status(), ServingStatus::Serving);
    let next_update = tokio::spawn(async move { watch.message().await });
    assert!(cluster.node_mut(0).stop().await, "{}", cluster.node(0).log());
    let last = next_update.await.unwrap().unwrap().unwrap();
    assert_eq!(last.status(), ServingStatus::NotServing);
}

/// Lists a server's services through one version of the reflection protocol.
macro_rules! reflected {
    ($version:ident, $channel:expr) => {{
        use tonic_reflection::pb::$version::server_reflection_client::ServerReflectionClient;
        use tonic_reflection::pb::$version::server_reflection_request::MessageRequest;
        use tonic_reflection::pb::$version::server_reflection_response::MessageResponse;
        let request = tonic_reflection::pb::$version::ServerReflectionRequest {
            host: String::new(),
            message_request: Some(MessageRequest::ListServices(String::new())),
        };
        let mut answers = ServerReflectionClient::new($channel)
            .server_reflection_info(futures::stream::iter([request]))
            .await
            .unwrap()
            .into_inner();
        let answer = answers
            .message()
            .await
            .unwrap()
            .unwrap()
            .message_response
            .unwrap();
        let MessageResponse::ListServicesResponse(listed) = answer else {
            panic!("expected a list of services, got {answer:?}");
        };
        listed
            .service
            .into_iter()
            .map(|service| service.name)
            .collect::<Vec<_>>()
    }};
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reflection_v1_and_v1alpha_list_the_services() {
    let cluster = Nodes::start(1, 2).await;
    let channel = || cluster.node(0).channel();
    for listed in [reflected!(v1, channel()), reflected!(v1alpha, channel())] {
        for name in ["covey.v1.Cluster", "covey.v1.Serving", "grpc.health.v1.Health"] {
            assert!(
                listed.iter().any(|known| known == name),
                "no {name} in {listed:?}"
            );
        }
    }
}

/// Sends a GET request and returns the response headers and body.
async fn http_get(node: &Node, path: &str) -> (String, String) {
    let mut stream = TcpStream::connect(node.api()).await.unwrap();
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\r\n",
        node.api()
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.to_lowercase(), body.to_owned())
}

/// The type of each metric family. Each must also have a help text.
fn families(text: &str) -> BTreeMap<&str, &str> {
    let typed = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let typed: BTreeMap<&str, &str> = typed.filter_map(|line| line.split_once(' ')).collect();
    let documented = text.lines().filter_map(|line| line.strip_prefix("# HELP "));
    let documented: Vec<&str> = documented.filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(documented, typed.keys().copied().collect::<Vec<_>>());
    typed
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_follow_the_prometheus_format_and_naming_conventions() {
    let cluster = Nodes::start(1, 2).await;
    let mut registry = RegistryClient::new(cluster.node(0).channel());
    registry.list_models(v1::ListModelsRequest {}).await.unwrap();
    let (head, text) = http_get(cluster.node(0), "/metrics").await;
    assert!(head.starts_with("http/1.1 200"), "{head}");
    assert!(head.contains("content-type: text/plain; version=0.0.4"), "{head}");
    for (name, kind) in families(&text) {
        // Triton's names are kept for its clients, although they break the conventions.
        if name.starts_with("nv_") {
            continue;
        }
        assert!(
            name.starts_with("covey_") || name == "process_cpu_seconds_total",
            "{name}"
        );
        assert_eq!(name.ends_with("_total"), kind == "counter", "{name} is a {kind}");
        let has_unit = ["_seconds", "_bytes", "_groups", "_jobs", "_entries"]
            .iter()
            .any(|unit| name.ends_with(unit));
        assert!(kind != "histogram" || has_unit, "{name} has no unit");
    }
    let counted = text.lines().find(|line| {
        line.starts_with("covey_requests_total{code=\"Ok\"") && line.contains("covey.v1.Registry/ListModels")
    });
    assert!(counted.is_some_and(|line| line.ends_with(" 1")), "{counted:?}");
    let mut cluster_client = ClusterClient::new(cluster.node(0).channel());
    let activity = cluster_client
        .get_activity(v1::GetActivityRequest::default())
        .await
        .unwrap();
    let [node] = activity.into_inner().nodes.try_into().unwrap();
    let listed = node.calls.iter().find(|call| call.call.ends_with("/ListModels"));
    assert_eq!(listed.map(|call| (call.requests, call.failed)), Some((1, 0)));
    assert!(node.running_seconds > 0.0 && node.memory_bytes > 0, "{node:?}");

    let (head, html) = http_get(cluster.node(0), "/").await;
    assert!(head.contains("content-type: text/html"), "{head}");
    assert!(
        head.contains("content-security-policy: default-src 'none'"),
        "{head}"
    );
    let script = html.split('"').find(|text| text.ends_with("app.js")).unwrap();
    let (head, _) = http_get(cluster.node(0), &format!("/{script}")).await;
    assert!(head.contains("content-type: text/javascript"), "{head}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_id_propagates_across_nodes() {
    let cluster = Nodes::start(3, 2).await;
    let id = "0123456789abcdef0123456789abcdef";
    let create = |name: &str, id: &str| {
        let mut request = Request::new(v1::CreateModelRequest {
            name: name.to_owned(),
            description: String::new(),
        });
        request
            .metadata_mut()
            .insert("covey-request-id", id.parse().unwrap());
        request
    };
    for position in 0..3 {
        let mut registry = RegistryClient::new(cluster.node(position).channel());
        let response = registry.create_model(create("delay", id)).await.unwrap();
        assert_eq!(response.metadata().get("covey-request-id").unwrap(), id);
    }
    let mut registry = RegistryClient::new(cluster.node(0).channel());
    let rejected = registry.create_model(create("delay", "order-17")).await;
    let rejected = rejected.expect_err("an ID that cannot deduplicate retries is invalid");
    assert_eq!(rejected.code(), tonic::Code::InvalidArgument);
    assert!(rejected.message().contains("order-17"), "{rejected}");
    let without = registry.list_models(v1::ListModelsRequest {}).await.unwrap();
    let assigned = without.metadata().get("covey-request-id").unwrap();
    assert_eq!(
        assigned.to_str().unwrap().len(),
        32,
        "a request without an id gets one"
    );

    // The request goes through a follower; the leader's node must log the same request id.
    let log_contains = |position: usize, text: &str| cluster.node(position).log().contains(text);
    until("the leader to log the ID of a forwarded request", || async {
        let id = format!("{:032x}", uuid::Uuid::new_v4().as_u128());
        for position in 0..3 {
            let mut registry = RegistryClient::new(cluster.node(position).channel());
            registry
                .create_model(create(&format!("model-{id}"), &id))
                .await
                .ok()?;
        }
        let proposal = format!("proposal{{id={id}");
        (0..3)
            .any(|position| log_contains(position, &proposal))
            .then_some(())
    })
    .await;
}

/// Opens requests that never complete until one is rejected.
async fn saturate(node: &Node) -> (JoinSet<tonic::Status>, tonic::Status) {
    let mut in_flight = JoinSet::new();
    // A node admits 2,048 concurrent requests across all connections.
    for _ in 0..15 {
        let endpoint = Endpoint::from_shared(node.endpoint()).unwrap();
        let channel = endpoint.connect().await.unwrap();
        for _ in 0..200 {
            let mut features = FeaturesClient::new(channel.clone());
            let mut request = Request::new(futures::stream::pending::<v1::PushRequest>());
            request.set_timeout(Duration::from_secs(600));
            in_flight.spawn(async move { features.push_stream(request).await.unwrap_err() });
        }
    }
    let rejected = tokio::time::timeout(Duration::from_secs(60), in_flight.join_next());
    let rejected = rejected.await.unwrap().unwrap().unwrap();
    (in_flight, rejected)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_overloaded_node_rejects_requests_but_still_serves_admin_calls() {
    let cluster = Nodes::start(1, 2).await;
    let node = cluster.node(0);
    let (in_flight, rejected) = saturate(node).await;
    assert_eq!(rejected.code(), Code::ResourceExhausted, "{rejected:?}");
    assert_eq!(rejected.metadata().get("covey-code").unwrap(), "busy");
    assert!(rejected.metadata().contains_key("retry-after-ms"), "{rejected:?}");
    assert!(node.status().await.is_some());

    drop(in_flight);
    until("the node to accept requests again", || async {
        let mut registry = RegistryClient::new(node.channel());
        registry.list_models(v1::ListModelsRequest {}).await.ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cross_site_browser_requests_are_rejected_and_other_clients_are_accepted() {
    let cluster = Nodes::start(1, 2).await;
    let api = cluster.node(0).api();
    let list = "POST /covey.v1.Registry/ListModels";
    let json = "Content-Type: application/json";
    for (request, headers, expected) in [
        // The request reaches the service, which rejects it for having no rows.
        ("POST /v1/models/none:predict", "", 400),
        ("POST /v1/models/none:predict", "Sec-Fetch-Site: cross-site", 403),
        (
            "POST /v1/models/none:predict",
            "Origin: https://evil.example",
            403,
        ),
        (list, json, 200),
        (list, &format!("{json}\nSec-Fetch-Site: same-site"), 403),
        (list, &format!("{json}\nOrigin: http://{api}"), 200),
        ("GET /v2/models", "Sec-Fetch-Site: cross-site", 200),
    ] {
        let response = http::send(api, request, headers, b"{}").await;
        assert_eq!(response.status, expected, "{request} {headers}: {response:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_probe_with_a_large_body_is_rejected_before_authentication() {
    let cluster = Nodes::start(1, 2).await;
    let probe = async |size: usize| {
        let api = cluster.node(0).api();
        let headers = "Content-Type: application/json";
        let request = "POST /inference.GRPCInferenceService/ServerLive";
        http::send(api, request, headers, &vec![b' '; size]).await
    };
    assert_eq!(probe(1_000).await.status, 200);
    let rejected = probe(300_000).await;
    assert_eq!(rejected.status, 400);
    let message = rejected.json()["message"].to_string();
    assert!(message.contains("more than 262144 bytes"), "{message}");
}
