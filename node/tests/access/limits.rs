//! Per-caller rate limits and storage quotas. Role limits apply, and no caller can starve the others.

use std::time::Duration;

use covey_client::{Client, TableBuilder, code_of, v1};
use covey_testkit::nodes::{Nodes, until};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::codegen::http::Request;
use tonic::{Code, Status};

use crate::access::fixture::{start_secured, valid_token};
use crate::access::people::declare;

/// Creates a client with its own connection and no retries.
fn client_without_retries(nodes: &Nodes, token: &str) -> Client {
    let builder = Client::builder(&nodes.node(0).endpoint());
    builder.token(token).without_retries().connect_lazy().unwrap()
}

/// Creates a role with these limits and returns a token for it.
async fn limited_token(admin: &Client, name: &str, limits: v1::Limits) -> String {
    let grant = v1::Grant {
        actions: vec!["write".to_owned()],
        kinds: ["model", "deployment", "view"].map(str::to_owned).to_vec(),
        names: vec!["*".to_owned()],
    };
    let role = v1::Role {
        name: name.to_owned(),
        grants: vec![grant],
        limits: Some(limits),
        ..v1::Role::default()
    };
    let request = v1::ApplyRoleRequest { role: Some(role) };
    admin.access().apply_role(request).await.unwrap();
    valid_token(admin, &format!("t-{name}"), name).await
}

/// Sends requests until one is rejected.
async fn first_rejection(client: &Client) -> Status {
    for _ in 0..1_000 {
        if let Err(status) = client.registry().list_models(v1::ListModelsRequest {}).await {
            return status;
        }
    }
    panic!("none of 1,000 requests was rejected");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn role_limits_throttle_requests_and_bytes_and_return_a_retry_delay() {
    let (nodes, admin) = start_secured(1).await;
    let slow = v1::Limits {
        requests_per_second: 1,
        ..v1::Limits::default()
    };
    let small = v1::Limits {
        bytes_per_second: 10,
        ..v1::Limits::default()
    };
    let slow = limited_token(&admin, "slow", slow).await;
    let small = limited_token(&admin, "small", small).await;
    for (token, limit) in [
        (&slow, "`t-slow`, whose limit `requests_per_second` is 1,"),
        (&small, "`t-small`, whose limit `bytes_per_second` is 10,"),
    ] {
        let error = first_rejection(&client_without_retries(&nodes, token)).await;
        assert_eq!(error.code(), Code::ResourceExhausted, "{error}");
        assert!(error.message().starts_with(limit), "{error}");
        assert!(error.metadata().contains_key("retry-after-ms"), "{error:?}");
    }
    assert!(
        admin
            .registry()
            .list_models(v1::ListModelsRequest {})
            .await
            .is_ok()
    );

    // Administrative calls also count.
    let client = client_without_retries(&nodes, &slow);
    let mut accepted = 0;
    while client.access().who_am_i(v1::WhoAmIRequest {}).await.is_ok() {
        accepted += 1;
        assert!(accepted < 1_000, "none of 1,000 requests was rejected");
    }

    let mut channel = nodes.node(0).channel();
    for _ in 0..1_000 {
        let request = Request::builder()
            .uri("/v2/models")
            .header("authorization", format!("Bearer {slow}"))
            .body(Body::empty())
            .unwrap();
        std::future::poll_fn(|context| channel.poll_ready(context))
            .await
            .unwrap();
        let response = channel.call(request).await.unwrap();
        if response.status() == 503 {
            assert_eq!(response.headers()["retry-after"], "1");
            return;
        }
    }
    panic!("none of 1,000 HTTP requests was rejected");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_caller_with_many_connections_does_not_starve_others() {
    let (nodes, admin) = start_secured(1).await;
    let [greedy, modest] = ["greedy", "modest"].map(|name| valid_token(&admin, name, "engineer"));
    let greedy = greedy.await;
    let modest = modest.await;
    let mut in_flight = JoinSet::new();
    // A node admits 2,048 concurrent requests across all connections.
    for _ in 0..15 {
        let client = client_without_retries(&nodes, &greedy);
        for _ in 0..200 {
            let client = client.clone();
            let mut request = tonic::Request::new(futures::stream::pending::<v1::PushRequest>());
            request.set_timeout(Duration::from_secs(600));
            in_flight.spawn(async move { client.features().push_stream(request).await.unwrap_err() });
        }
    }
    let error = timeout(Duration::from_secs(60), in_flight.join_next()).await;
    let error = error.unwrap().unwrap().unwrap();
    assert!(
        error
            .message()
            .starts_with("`greedy`, whose limit `in_flight` is"),
        "{error}"
    );
    let modest = client_without_retries(&nodes, &modest);
    let result = modest.registry().list_models(v1::ListModelsRequest {}).await;
    assert!(result.is_ok(), "{result:?}");
}

/// Pushes one row per person, spread over the groups. The request ID is derived from `people`.
async fn push(client: &Client, people: usize) -> Result<u64, Status> {
    let names: Vec<String> = (0..people).map(|number| format!("p{number}")).collect();
    let rows = TableBuilder::default()
        .texts("person", names.iter().map(String::as_str))
        .times("event_time", vec![1_700_000_000_000_000; people])
        .times("asked", vec![1_700_000_000_000_000; people])
        .texts("trade", vec!["baker"; people])
        .integers("late", vec![Some(0); people])
        .numbers("income", vec![Some(1.0); people])
        .numbers("spent", vec![Some(1.0); people]);
    let request = v1::PushRequest {
        view: "people".to_owned(),
        rows: Some(rows.build()),
        request_id: vec![u8::try_from(people).unwrap(); 16].into(),
        ..v1::PushRequest::default()
    };
    Ok(client.features().push(request).await?.into_inner().accepted)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_stored_rows_quota_is_enforced_across_a_restart() {
    let (mut nodes, admin) = start_secured(1).await;
    declare(&admin).await;
    until("the view accepts rows", || async { push(&admin, 40).await.ok() }).await;
    let limits = v1::Limits {
        stored_rows: 30,
        ..v1::Limits::default()
    };
    let producer = client_without_retries(&nodes, &limited_token(&admin, "feeder", limits).await);
    assert_eq!(push(&producer, 20).await.unwrap(), 20);
    assert_eq!(push(&producer, 20).await.unwrap(), 20, "a retry uses no quota");
    let expected =
        "sender `t-feeder` is at 20 rows, and its limit `stored_rows` of 30 has no room for 11 more";
    let error = push(&producer, 11).await.unwrap_err();
    assert!(error.message().starts_with(expected), "{error}");
    assert_eq!(code_of(&error), "wrong_state");

    nodes.node_mut(0).kill();
    nodes.node_mut(0).start(None);
    until("the node accepts rows again", || async {
        push(&admin, 41).await.ok()
    })
    .await;
    let error = until("the node responds to the feeder", || async {
        let error = push(&producer, 11).await.unwrap_err();
        (error.code() != Code::Unavailable).then_some(error)
    });
    assert!(error.await.message().starts_with(expected));
    assert_eq!(push(&producer, 10).await.unwrap(), 10);

    let colleague = client_without_retries(&nodes, &valid_token(&admin, "colleague", "feeder").await);
    assert_eq!(
        push(&colleague, 30).await.unwrap(),
        30,
        "usage is counted per caller"
    );
}
