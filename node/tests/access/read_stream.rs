//! Online reads on a stream: each request is authorized and rate limited. Also covers reads through a node without replicas.

use covey_client::{Client, TableBuilder, code_of, v1};
use covey_testkit::nodes::{Nodes, until};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;

use crate::access::fixture::{client, start_secured, valid_token};
use crate::access::people::{declare, push};

/// A request for the first `people` people.
pub(crate) fn request(service: &str, people: usize) -> v1::GetOnlineFeaturesRequest {
    let names: Vec<String> = (0..people).map(|number| format!("p{number}")).collect();
    let entities = TableBuilder::default().texts("person", names.iter().map(String::as_str));
    v1::GetOnlineFeaturesRequest {
        service: service.to_owned(),
        entities: Some(entities.build()),
        ..v1::GetOnlineFeaturesRequest::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_request_on_a_stream_is_authorized_and_rate_limited() {
    let (nodes, admin) = start_secured(1).await;
    declare(&admin).await;
    let role = v1::Role {
        name: "reader".to_owned(),
        grants: vec![v1::Grant {
            actions: vec!["read".to_owned()],
            kinds: vec!["service".to_owned()],
            names: vec!["risk".to_owned()],
        }],
        limits: Some(v1::Limits {
            in_flight: 1,
            requests_per_second: 5,
            ..v1::Limits::default()
        }),
        ..v1::Role::default()
    };
    let apply = v1::ApplyRoleRequest { role: Some(role) };
    admin.access().apply_role(apply).await.unwrap();
    let token = valid_token(&admin, "till", "reader").await;
    let builder = Client::builder(&nodes.node(0).endpoint());
    let reader = builder.token(&token).without_retries().connect_lazy().unwrap();
    let stream = reader.feature_stream().await.unwrap();

    let denied = stream.get(request("other", 1)).await.unwrap_err();
    assert_eq!(denied.code(), Code::PermissionDenied, "{denied}");
    // The stream itself does not count as a request in flight.
    stream.get(request("risk", 1)).await.unwrap();

    let mut accepted = 0;
    let busy = loop {
        match stream.get(request("risk", 1)).await {
            Ok(_) => accepted += 1,
            Err(status) => break status,
        }
        assert!(accepted < 1_000, "none of 1,000 requests was rejected");
    };
    assert_eq!(code_of(&busy), "busy");
    assert!(busy.message().contains("`requests_per_second` is 5"), "{busy}");
    assert!(busy.metadata().contains_key("retry-after-ms"), "{busy:?}");

    let revoke = v1::RevokeTokenRequest {
        name: "till".to_owned(),
    };
    admin.access().revoke_token(revoke).await.unwrap();
    let revoked = stream.get(request("risk", 1)).await.unwrap_err();
    assert_eq!(
        (revoked.code(), revoked.message()),
        (Code::Unauthenticated, "token `till` is revoked")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_node_ends_idle_streams_and_the_client_reconnects() {
    let mut nodes = Nodes::start(1, 2).await;
    let client = client(&nodes, 0, "");
    declare(&client).await;
    let stream = client.feature_stream().await.unwrap();
    let before = stream.get(request("risk", 1)).await.unwrap();
    let (_requests, idle) = mpsc::channel::<v1::GetOnlineFeaturesRequest>(1);
    let opened = client
        .features()
        .stream_online_features(ReceiverStream::new(idle))
        .await;
    let mut responses = opened.unwrap().into_inner();

    assert!(nodes.node_mut(0).stop().await);
    let end = responses.message().await.unwrap_err();
    assert_eq!(end.code(), Code::Unavailable, "{end}");
    assert!(end.message().contains("is stopping"), "{end}");

    nodes.node_mut(0).start(None);
    let after = until("the stream reads again", || async {
        stream.get(request("risk", 1)).await.ok()
    })
    .await;
    assert_eq!(after.statuses, before.statuses);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_of_remote_groups_falls_back_to_other_replicas() {
    let mut nodes = Nodes::start(3, 4).await;
    let serving = nodes.next_node().with(&["--serve-only"]);
    nodes.join_as(serving);
    nodes.settled(4).await;
    let local = client(&nodes, 0, "");
    let remote = client(&nodes, 3, "");
    declare(&local).await;
    push(&local).await;
    let read = async |client: &Client| {
        let kind = Some(v1::consistency::Kind::Linearizable(
            v1::consistency::Linearizable {},
        ));
        let request = v1::GetOnlineFeaturesRequest {
            consistency: Some(v1::Consistency { kind }),
            ..request("risk", 100)
        };
        let reply = client
            .features()
            .get_online_features(request)
            .await
            .ok()?
            .into_inner();
        assert_eq!(reply.read_point?.positions.len(), 4);
        reply.features
    };
    let expected = read(&local).await.unwrap();
    assert!(
        expected.columns[0]
            .values
            .iter()
            .all(|value| value.kind.is_some())
    );
    assert_eq!(
        until("the node knows the service", || read(&remote)).await,
        expected
    );

    // The batch goes to the first node.
    nodes.node_mut(0).kill();
    assert_eq!(until("other replicas respond", || read(&remote)).await, expected);
}
