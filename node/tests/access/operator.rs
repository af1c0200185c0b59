//! Operator CLI workflows: tokens, roles, authentication, joining a node, and the audit log.

use std::os::unix::fs::PermissionsExt as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use covey_client::v1;
use covey_state::{Change, GroupId, Key, Record, StateReader as _};
use covey_storage::{StateDb, StateDbConfig};
use covey_testkit::nodes::{Nodes, until};
use covey_testkit::terminal::Terminal;
use serde_json::Value as Json;
use tonic::Code;
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::codegen::http::Request;

use crate::access::fixture::{client, start_secured, valid_token};

const ROLE: &str = "\
kind: Role
name: shop
grants:
  - {actions: [predict], kinds: [deployment], names: ['shop-*']}
---
kind: RoleBinding
name: shop-team
role: shop
subjects: [user:alice]
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_secures_a_cluster_and_audits_its_users() {
    let nodes = Nodes::start(1, 2).await;
    let user = Terminal::without_endpoint();
    let endpoint = nodes.node(0).endpoint();
    let endpoint_args = ["--endpoint", &endpoint];
    let open = |arguments: &[&'static str]| [arguments, &endpoint_args[..]].concat();

    assert_eq!(
        user.json(&open(&["auth", "whoami", "--user", "ada"]))["proved_by"],
        "claimed"
    );
    let locked_out = user.fails(&open(&["auth", "enable"]));
    assert!(locked_out.contains("covey token create"), "{locked_out}");
    let created = user.json(&open(&["token", "create", "root", "--role", "admin"]));
    let token = created["token"].as_str().unwrap();
    user.succeeds(&open(&["auth", "enable"]));

    let error = user.fails(&open(&["status"]));
    assert!(error.contains("covey login"), "{error}");
    user.succeeds(&[&["login", "prod", "--token", token][..], &endpoint_args[..]].concat());
    let mode = std::fs::metadata(user.contexts()).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    assert_eq!(user.json(&["status"])["nodes"].as_array().unwrap().len(), 1);

    let definitions = user.file("roles.yaml", ROLE);
    user.succeeds(&["apply", "-f", &definitions]);
    assert_eq!(
        user.json(&["apply", "-f", &definitions])[0]["change"],
        "unchanged"
    );
    let decision = user.json(&["auth", "can-i", "predict", "deployment/shop-1", "--as", "alice"]);
    assert!(
        decision["reason"].as_str().unwrap().contains("`shop-team`"),
        "{decision}"
    );
    user.fails(&["auth", "can-i", "predict", "deployment/fraud", "--as", "alice"]);

    let created = user.json(&["token", "create", "till", "--role", "shop"]);
    let till = ["--token", created["token"].as_str().unwrap()];
    let denied = user.fails(&[&["deploy", "remove", "shop-1"][..], &till[..]].concat());
    assert!(
        denied.contains("`till` may not alter deployment/shop-1"),
        "{denied}"
    );

    until("the denial is in the audit log", || async {
        let records = user.json(&["audit", "list", "--by", "till"]);
        let is_denial =
            |record: &&Json| record["object"] == "deployment/shop-1" && record["outcome"] == "denied";
        records.as_array().unwrap().iter().find(is_denial).cloned()
    })
    .await;
    let changes = user.succeeds(&["audit", "export", "--by", "root", "--object", "access"]);
    let changes: Vec<Json> = changes
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert!(changes.len() >= 3, "{changes:?}");
    assert!(
        changes
            .iter()
            .all(|change| change["method"] == "token" && change["source"] == "127.0.0.1")
    );
    assert_eq!(
        user.json(&["audit", "list", "--user", "till"]),
        user.json(&["audit", "list", "--by", "till"])
    );
    user.succeeds(&["audit", "verify"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_use_the_current_context() {
    let clusters = [Nodes::start(1, 1).await, Nodes::start(1, 1).await];
    let user = Terminal::without_endpoint();
    for (name, nodes) in ["prod", "test"].into_iter().zip(&clusters) {
        user.succeeds(&["login", name, "--endpoint", &nodes.node(0).endpoint()]);
    }
    let current_api = || user.json(&["status"])["nodes"][0]["api"].clone();
    assert_eq!(current_api(), clusters[1].node(0).api());
    user.succeeds(&["context", "use", "prod"]);
    assert_eq!(current_api(), clusters[0].node(0).api());
    assert_eq!(user.json(&["context", "list"]).as_array().unwrap().len(), 2);
    assert!(user.fails(&["context", "use", "nowhere"]).contains("nowhere"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verification_identifies_an_audit_record_with_a_flipped_bit() {
    let mut nodes = Nodes::start(1, 1).await;
    let user = Terminal::without_endpoint();
    user.succeeds(&["login", "--endpoint", &nodes.node(0).endpoint()]);
    for days in ["500d", "600d", "700d"] {
        user.succeeds(&["audit", "keep", days]);
    }
    user.succeeds(&["audit", "verify"]);

    // Write through the store so that its own checksums stay valid.
    assert!(nodes.node_mut(0).stop().await);
    {
        let state = StateDb::open(&nodes.node(0).dir().join("state"), StateDbConfig::default());
        let group = state.unwrap().group(GroupId::CONTROL);
        let key = Key::Audit(2);
        let mut batch = group.batch();
        let Some(Record::Audit(mut sealed)) = batch.get(&key).unwrap() else {
            panic!("three changes have three records");
        };
        sealed.record.times ^= 2;
        batch.stage(Change::Put(key, Record::Audit(sealed)));
        batch.commit(group.applied().unwrap().unwrap()).unwrap();
    }
    nodes.node_mut(0).start(None);
    nodes.settled(1).await;
    let error = user.fails(&["audit", "verify"]);
    assert!(
        error.contains("the audit log was modified: group 0, record 2"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_token_is_rejected_by_every_node_and_a_join_token_is_single_use() {
    let (mut nodes, admin) = start_secured(2).await;
    let ci = valid_token(&admin, "ci", "viewer").await;
    let other_client = client(&nodes, 1, &ci);
    let get_status = async || other_client.cluster().get_status(v1::GetStatusRequest {}).await;
    assert_eq!(get_status().await.unwrap().into_inner().nodes.len(), 2);
    let request = v1::RevokeTokenRequest {
        name: "ci".to_owned(),
    };
    admin.access().revoke_token(request).await.unwrap();
    let error = get_status().await.unwrap_err();
    assert_eq!(
        (error.code(), error.message()),
        (Code::Unauthenticated, "token `ci` is revoked")
    );

    let user = Terminal::new(nodes.node(0));
    let root = valid_token(&admin, "second", "admin").await;
    let create = ["token", "create", "join-3", "--role", "node", "--once"];
    let created = user.json(&[&create[..], &["--token", &root]].concat());
    let once = created["token"].as_str().unwrap();
    for (number, joins) in [(3, true), (4, false)] {
        let position = nodes.join_as(nodes.next_node().with(&["--token", once]));
        if joins {
            until("the node has joined", || async {
                let status = admin.cluster().get_status(v1::GetStatusRequest {}).await.ok()?;
                let nodes = status.into_inner().nodes;
                (nodes.len() == number && nodes.iter().all(|node| node.reachable)).then_some(())
            })
            .await;
        } else {
            assert!(!nodes.node_mut(position).wait_for_exit().await);
            let log = nodes.node(position).log();
            assert!(
                log.contains("does not let this node join") && !log.contains(once),
                "{log}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_is_accepted_as_a_basic_auth_password() {
    let (nodes, admin) = start_secured(1).await;
    let token = valid_token(&admin, "tool", "viewer").await;
    let mut channel = nodes.node(0).channel();
    for (password, expected) in [(token.as_str(), 200), ("hunter2", 401)] {
        let credentials = STANDARD.encode(format!("anybody:{password}"));
        let request = Request::builder()
            .uri("/v2/models")
            .header("authorization", format!("Basic {credentials}"))
            .body(Body::empty())
            .unwrap();
        std::future::poll_fn(|context| channel.poll_ready(context))
            .await
            .unwrap();
        let response = channel.call(request).await.unwrap();
        assert_eq!(response.status(), expected);
        assert_eq!(
            response.headers().contains_key("www-authenticate"),
            expected == 401
        );
    }
}
