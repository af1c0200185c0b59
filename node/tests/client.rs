//! The client library against real nodes: it fails over when a node dies, and a retried write is applied once.

use covey::{Config, NewCluster, Options, Server, StartMode};
use covey_client::{Client, TableBuilder, code_of, v1};
use covey_testkit::nodes::{Nodes, free_address};
use tonic::Code;

const NODES: usize = 3;
/// 2024-03-01T08:30:00Z.
const EVENT_TIME: i64 = 1_709_281_800_000_000;

fn catalog() -> v1::ApplyCatalogRequest {
    let join_key = v1::JoinKey {
        name: "card".to_owned(),
        data_type: v1::DataType::String.into(),
    };
    let amount = v1::Column {
        name: "amount".to_owned(),
        data_type: v1::DataType::Float64.into(),
        ..v1::Column::default()
    };
    v1::ApplyCatalogRequest {
        entities: vec![v1::Entity {
            name: "card".to_owned(),
            join_keys: vec![join_key],
            ..v1::Entity::default()
        }],
        views: vec![v1::FeatureView {
            name: "payments".to_owned(),
            entity: "card".to_owned(),
            columns: vec![amount],
            ..v1::FeatureView::default()
        }],
        ..v1::ApplyCatalogRequest::default()
    }
}

fn payment(card: &str) -> v1::PushRequest {
    let rows = TableBuilder::default()
        .texts("card", [card])
        .numbers("amount", [Some(12.5)])
        .times("event_time", [EVENT_TIME]);
    v1::PushRequest {
        view: "payments".to_owned(),
        rows: Some(rows.build()),
        ..v1::PushRequest::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_fails_over_when_one_of_three_nodes_dies() {
    let mut cluster = Nodes::start(NODES, 4).await;
    cluster.settled(NODES).await;
    let client = cluster.client("checkout").await;
    client.features().apply_catalog(catalog()).await.unwrap();
    for round in 0..60 {
        if round == 20 {
            cluster.node_mut(0).kill();
        }
        let pushed = client.features().push(payment(&format!("c{round}"))).await;
        assert_eq!(pushed.unwrap().into_inner().accepted, 1, "round {round}");
    }
    let unknown = client
        .registry()
        .get_version(v1::GetVersionRequest {
            model: "nobody".to_owned(),
            which: Some(v1::get_version_request::Which::Number(1)),
        })
        .await
        .unwrap_err();
    assert_eq!((unknown.code(), code_of(&unknown)), (Code::NotFound, "not_found"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_in_process_server_accepts_writes_and_releases_its_port() {
    let directory = tempfile::tempdir().unwrap();
    let address = free_address();
    let options = Options {
        data_dir: Some(directory.path().to_owned()),
        api_listen: Some(address.parse().unwrap()),
        peer_listen: Some(free_address().parse().unwrap()),
        ..Options::default()
    };
    let mode = StartMode::Bootstrap(NewCluster::named("embedded".to_owned()));
    let server = Server::start(Config::resolve(options).unwrap(), mode)
        .await
        .unwrap();

    let client = Client::builder(&format!("http://{address}"))
        .connect()
        .await
        .unwrap();
    client.features().apply_catalog(catalog()).await.unwrap();
    let response = client.features().push(payment("c1")).await.unwrap();
    assert_eq!(response.into_inner().accepted, 1);

    server.stop().await.unwrap();
    assert!(tokio::net::TcpStream::connect(&address).await.is_err());
}
