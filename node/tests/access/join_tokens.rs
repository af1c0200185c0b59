//! A new node gets its certificate from the cluster, with the token that `covey node add` prints.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use covey_client::{Client, v1};
use covey_proto::metadata::REQUEST_ID;
use covey_state::access::Secret;
use covey_testkit::nodes::{Node, Nodes, until};
use covey_tls::Invitation;
use tonic::{Code, Request};

use crate::access::encryption::{Certificates, covey};

/// Starts a single-node cluster with TLS and authentication disabled.
async fn start_tls_cluster(certificates: &Certificates) -> (Nodes, Client) {
    let mut nodes = Nodes::empty();
    let options = certificates.options("covey-1");
    let node = nodes
        .next_node()
        .with(&options.iter().map(String::as_str).collect::<Vec<_>>());
    nodes.bootstrap(node, 2, 3);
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

/// Returns the stdout and stderr of `covey node add`. `directory` may or may not contain the CA key.
fn run_node_add(nodes: &Nodes, certificates: &Certificates, directory: &str) -> (String, String) {
    let endpoint = format!("https://{}", nodes.node(0).api());
    let ca = certificates.path("ca.crt");
    covey(&[
        "node",
        "add",
        "--endpoint",
        &endpoint,
        "--ca",
        &ca,
        "--dir",
        directory,
    ])
}

fn invitation(nodes: &Nodes, certificates: &Certificates) -> String {
    let (stdout, _) = run_node_add(nodes, certificates, &certificates.directory());
    let token = stdout.split_whitespace().next().unwrap();
    token.strip_prefix("COVEY_TOKEN=").unwrap().to_owned()
}

/// Starts a node with `token` in a new directory and returns its error output.
fn join_error(seed: &Node, token: &str) -> String {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::new(directory.path(), 1).with(&["--join", seed.api()]);
    let output = node.command("start").env("COVEY_TOKEN", token).output().unwrap();
    assert!(!output.status.success() && !node.dir().join("tls/node.key").exists());
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(!stderr.contains(token), "{stderr}");
    stderr
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_join_token_issues_one_certificate_that_survives_a_restart() {
    let certificates = Certificates::new("ours");
    let (mut nodes, client) = start_tls_cluster(&certificates).await;
    let token = invitation(&nodes, &certificates);
    nodes.join_as(nodes.next_node().with(&["--token", &token]));
    until_reachable(&client, &["covey-1", "covey-2"]).await;
    let key = fs::metadata(nodes.node(1).dir().join("tls/node.key")).unwrap();
    assert_eq!(key.permissions().mode() & 0o777, 0o600);
    assert!(!nodes.node(1).log().contains(&token));

    let error = join_error(nodes.node(0), &token);
    assert!(error.contains("token `join-covey-2` is used up"), "{error}");

    assert!(nodes.node_mut(1).stop().await);
    nodes.node_mut(1).start(None);
    let second = Client::builder(nodes.node(1).api()).tls(certificates.identity(None));
    until_reachable(&second.connect_lazy().unwrap(), &["covey-1", "covey-2"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_truncated_revoked_or_foreign_join_token_is_rejected() {
    let certificates = Certificates::new("ours");
    let others = Certificates::new("ours");
    let (nodes, client) = start_tls_cluster(&certificates).await;
    let (other_nodes, _) = start_tls_cluster(&others).await;
    let token = invitation(&nodes, &certificates);
    let error = join_error(nodes.node(0), &token[..token.len() - 9]);
    assert!(error.contains("the token is incomplete"), "{error}");
    let error = join_error(other_nodes.node(0), &token);
    assert!(error.contains("invalid peer certificate"), "{error}");

    let name = "join-covey-2".to_owned();
    client
        .access()
        .revoke_token(v1::RevokeTokenRequest { name })
        .await
        .unwrap();
    let error = join_error(nodes.node(0), &token);
    assert!(error.contains("token `join-covey-2` is revoked"), "{error}");

    let (stdout, stderr) = run_node_add(&nodes, &certificates, &certificates.path("nowhere"));
    assert!(stdout.contains("--tls-cert covey-3.crt"), "{stdout}");
    assert!(stderr.contains("covey cert create-node covey-3"), "{stderr}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cached_response_is_not_returned_for_another_token_with_the_same_request_id() {
    let certificates = Certificates::new("ours");
    let (nodes, client) = start_tls_cluster(&certificates).await;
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
