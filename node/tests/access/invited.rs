//! A new node gets its certificate from the cluster, with the token that `covey node add` prints.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use covey_client::{Client, v1};
use covey_proto::metadata::REQUEST_ID;
use covey_state::access::Secret;
use covey_testkit::nodes::{Node, Nodes, until};
use covey_tls::Invitation;
use tonic::{Code, Request};

use crate::access::encrypted::{Certificates, covey};

/// Starts a single-node cluster with TLS and authentication disabled.
async fn founded(certificates: &Certificates) -> (Nodes, Client) {
    let (mut nodes, options) = (Nodes::empty(), certificates.options("covey-1"));
    let node = nodes
        .plan()
        .with(&options.iter().map(String::as_str).collect::<Vec<_>>());
    nodes.found(node, 2, 3);
    let client = Client::builder(nodes.node(0).api()).tls(certificates.identity(None));
    let client = client.connect_lazy().unwrap();
    until_reachable(&client, &["covey-1"]).await;
    (nodes, client)
}

/// Waits until exactly the nodes with these certificates are reachable.
async fn until_reachable(client: &Client, names: &[&str]) {
    until(&format!("{names:?} are reachable"), || async {
        let status = client.cluster().get_status(v1::GetStatusRequest {}).await.ok()?;
        let nodes = status
            .into_inner()
            .nodes
            .into_iter()
            .filter(|node| node.reachable);
        nodes
            .map(|node| node.certificate)
            .eq(names.iter().copied())
            .then_some(())
    })
    .await;
}

/// Returns the stdout and stderr of `covey node add`. `folder` may or may not contain the CA key.
fn add(nodes: &Nodes, certificates: &Certificates, folder: &str) -> (String, String) {
    let (endpoint, ca) = (
        format!("https://{}", nodes.node(0).api()),
        certificates.path("ca.crt"),
    );
    let output = covey(&[
        "node",
        "add",
        "--endpoint",
        &endpoint,
        "--ca",
        &ca,
        "--dir",
        folder,
    ]);
    [output.stdout, output.stderr]
        .map(|bytes| String::from_utf8(bytes).unwrap())
        .into()
}

fn invitation(nodes: &Nodes, certificates: &Certificates) -> String {
    let (printed, _) = add(nodes, certificates, &certificates.folder());
    let token = printed.split_whitespace().next().unwrap();
    token.strip_prefix("COVEY_TOKEN=").unwrap().to_owned()
}

/// Starts a node with `token` in a new directory and returns its error output.
fn refusal(at: &Node, token: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_covey"));
    command
        .args(["start", "--join", at.api(), "--data-dir"])
        .arg(folder.path());
    let output = command.env("COVEY_TOKEN", token).output().unwrap();
    assert!(!output.status.success() && !folder.path().join("tls/node.key").exists());
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(!said.contains(token), "{said}");
    said
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_brings_one_node_its_certificate_which_it_keeps() {
    let certificates = Certificates::new("ours");
    let (mut nodes, client) = founded(&certificates).await;
    let token = invitation(&nodes, &certificates);
    nodes.join_as(nodes.plan().with(&["--token", &token]));
    until_reachable(&client, &["covey-1", "covey-2"]).await;
    let key = fs::metadata(nodes.node(1).dir().join("tls/node.key")).unwrap();
    assert_eq!(key.permissions().mode() & 0o777, 0o600);
    assert!(!nodes.node(1).log().contains(&token));

    let told = refusal(nodes.node(0), &token);
    assert!(told.contains("token `join-covey-2` is used up"), "{told}");

    assert!(nodes.node_mut(1).stop().await);
    nodes.node_mut(1).start(None);
    let second = Client::builder(nodes.node(1).api()).tls(certificates.identity(None));
    until_reachable(&second.connect_lazy().unwrap(), &["covey-1", "covey-2"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_that_is_cut_revoked_or_of_another_cluster_brings_nothing() {
    let (certificates, others) = (Certificates::new("ours"), Certificates::new("ours"));
    let ((nodes, client), (strangers, _)) = (founded(&certificates).await, founded(&others).await);
    let token = invitation(&nodes, &certificates);
    let told = refusal(nodes.node(0), &token[..token.len() - 9]);
    assert!(told.contains("the token is not whole"), "{told}");
    let told = refusal(strangers.node(0), &token);
    assert!(told.contains("invalid peer certificate"), "{told}");

    let name = "join-covey-2".to_owned();
    client
        .access()
        .revoke_token(v1::RevokeTokenRequest { name })
        .await
        .unwrap();
    let told = refusal(nodes.node(0), &token);
    assert!(told.contains("token `join-covey-2` is revoked"), "{told}");

    let (printed, remarked) = add(&nodes, &certificates, &certificates.path("nowhere"));
    assert!(printed.contains("--tls-cert covey-3.crt"), "{printed}");
    assert!(remarked.contains("covey cert create-node covey-3"), "{remarked}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_answer_for_one_token_does_not_hold_for_another_that_comes_under_the_same_request_id() {
    let certificates = Certificates::new("ours");
    let (nodes, client) = founded(&certificates).await;
    let [good, revoked] = [(); 2].map(|()| invitation(&nodes, &certificates));
    let name = "join-covey-3".to_owned();
    client
        .access()
        .revoke_token(v1::RevokeTokenRequest { name })
        .await
        .unwrap();
    let claim = async |token: &str| {
        let secret = Secret::new(token.parse::<Invitation>().unwrap().secret());
        let client = Client::builder(nodes.node(0).api()).tls(certificates.identity(None));
        let client = client.token(&secret.reveal()).connect_lazy().unwrap();
        let mut request = Request::new(v1::ClaimCertificateRequest {});
        request
            .metadata_mut()
            .insert(REQUEST_ID, "7".repeat(32).parse().unwrap());
        let claimed = client.access().claim_certificate(request).await;
        claimed.map(drop).map_err(|status| status.code())
    };
    assert_eq!(claim(&good).await, Ok(()));
    assert_eq!(claim(&good).await, Ok(()), "a retry counts as the same use");
    assert_eq!(claim(&revoked).await, Err(Code::Unauthenticated));
}
