//! A TLS cluster, set up with the CLI alone, whose certificates are rotated while it serves requests.

use std::path::Path;

use covey_client::{Client, Files, Identity, v1};
use covey_testkit::nodes::{Nodes, until};
use covey_testkit::terminal::Terminal;
use tonic::Code;

/// Runs a command that must succeed, without a default endpoint. Returns its stdout and stderr.
pub(crate) fn covey(arguments: &[&str]) -> (String, String) {
    Terminal::without_endpoint()
        .with_tables()
        .exits_with(0, arguments)
}

/// The certificates of a cluster in a directory.
pub(crate) struct Certificates(tempfile::TempDir);

impl Certificates {
    pub(crate) fn new(cluster: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let this = Self(directory);
        covey(&[
            "cert",
            "create-ca",
            "--cluster",
            cluster,
            "--dir",
            &this.directory(),
        ]);
        this
    }

    pub(crate) fn directory(&self) -> String {
        self.0.path().to_str().unwrap().to_owned()
    }

    pub(crate) fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.directory())
    }

    pub(crate) fn node(&self, name: &str) {
        covey(&[
            "cert",
            "create-node",
            name,
            "--host",
            "127.0.0.1",
            "--dir",
            &self.directory(),
        ]);
    }

    /// The options of a node with its certificate.
    pub(crate) fn options(&self, name: &str) -> Vec<String> {
        self.node(name);
        let certificate = self.path(&format!("{name}.crt"));
        let key = self.path(&format!("{name}.key"));
        let options = [
            ("--tls-ca", self.path("ca.crt")),
            ("--tls-cert", certificate),
            ("--tls-key", key),
        ];
        options
            .into_iter()
            .flat_map(|(option, value)| [option.to_owned(), value])
            .collect()
    }

    /// A client's TLS identity; without a name, it has only the trusted CA.
    pub(crate) fn identity(&self, name: Option<&str>) -> Identity {
        let own = name.map(|name| {
            (
                self.path(&format!("{name}.crt")).into(),
                self.path(&format!("{name}.key")).into(),
            )
        });
        let ca = self.path("ca.crt").into();
        Identity::open(Files { ca, own }).unwrap()
    }
}

fn client(address: &str, identity: Identity) -> Client {
    Client::builder(address)
        .tls(identity)
        .without_retries()
        .connect_lazy()
        .unwrap()
}

async fn status(client: &Client) -> Option<v1::ClusterStatus> {
    let response = client.cluster().get_status(v1::GetStatusRequest {}).await;
    response.ok().map(tonic::Response::into_inner)
}

/// A cluster of two nodes with certificates.
async fn start_tls_cluster(certificates: &Certificates) -> Nodes {
    let mut nodes = Nodes::empty();
    for number in 1..=2 {
        let options = certificates.options(&format!("covey-{number}"));
        let node = nodes
            .next_node()
            .with(&options.iter().map(String::as_str).collect::<Vec<_>>());
        match number {
            1 => nodes.bootstrap(node, 2, 3),
            _ => nodes.join_as(node),
        };
    }
    let client = client(nodes.node(0).api(), certificates.identity(None));
    until("both nodes have joined", || async {
        let status = status(&client).await?;
        (status.nodes.len() == 2 && status.nodes.iter().all(|node| node.reachable)).then_some(())
    })
    .await;
    nodes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tls_cluster_rejects_plaintext_and_foreign_clients() {
    let certificates = Certificates::new("ours");
    let nodes = start_tls_cluster(&certificates).await;
    assert!(
        nodes.node(0).status().await.is_none(),
        "plaintext requests get no response"
    );
    let others = Certificates::new("theirs");
    others.node("covey-3");
    let outsider = client(nodes.node(0).api(), others.identity(Some("covey-3")));
    let request = tonic::Request::new(v1::GetStatusRequest {});
    let error = outsider.cluster().get_status(request).await.unwrap_err();
    assert_eq!(error.code(), Code::Unavailable, "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_another_nodes_certificate_is_rejected() {
    let certificates = Certificates::new("ours");
    let mut nodes = start_tls_cluster(&certificates).await;
    let options = certificates.options("covey-3");
    let third = nodes
        .next_node()
        .with(&options.iter().map(String::as_str).collect::<Vec<_>>());
    let position = nodes.join_as(third);
    let client = client(nodes.node(0).api(), certificates.identity(None));
    let reachability = async || {
        let status = status(&client).await?;
        let entry = status.nodes.iter().find(|node| node.certificate == "covey-3")?;
        Some(entry.reachable)
    };
    let is_back = async || reachability().await.filter(|is_reachable| *is_reachable);
    until("the third node has joined", is_back).await;

    assert!(nodes.node_mut(position).stop().await);
    for kind in ["crt", "key"] {
        let [other, own] = ["covey-2", "covey-3"].map(|name| certificates.path(&format!("{name}.{kind}")));
        std::fs::copy(&other, &own).unwrap();
    }
    nodes.node_mut(position).start(None);
    until("the first node rejects it", || async {
        let expected =
            "node n3 has joined with the certificate of `covey-3`, but presented that of `covey-2`";
        nodes.node(0).log().contains(expected).then_some(())
    })
    .await;
    assert_eq!(reachability().await, Some(false), "no node calls it either");

    nodes.node_mut(position).kill();
    certificates.node("covey-3");
    nodes.node_mut(position).start(None);
    until("it rejoins with its own certificate", is_back).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_certificate_identifies_user_and_grants_group_roles() {
    let certificates = Certificates::new("ours");
    let nodes = start_tls_cluster(&certificates).await;
    let directory = certificates.directory();
    for (name, group) in [("alice", "admins"), ("bob", "others")] {
        covey(&[
            "cert",
            "create-client",
            name,
            "--group",
            group,
            "--dir",
            &directory,
        ]);
    }
    let [alice, bob] =
        ["alice", "bob"].map(|name| client(nodes.node(1).api(), certificates.identity(Some(name))));
    let binding = Some(v1::RoleBinding {
        name: "admins".to_owned(),
        role: "admin".to_owned(),
        subjects: vec!["group:admins".to_owned()],
        project: String::new(),
    });
    alice
        .access()
        .apply_role_binding(v1::ApplyRoleBindingRequest { binding })
        .await
        .unwrap();
    let settings = v1::AccessSettings {
        authentication: true,
        audit_kept_micros: 0,
    };
    alice.access().set_access_settings(settings).await.unwrap();
    let principal = alice
        .access()
        .who_am_i(v1::WhoAmIRequest {})
        .await
        .unwrap()
        .into_inner();
    assert_eq!(
        (principal.name.as_str(), principal.method.as_str()),
        ("alice", "certificate")
    );
    assert_eq!(status(&alice).await.unwrap().nodes.len(), 2);
    let denied = bob
        .cluster()
        .get_status(v1::GetStatusRequest {})
        .await
        .unwrap_err();
    assert_eq!(denied.code(), Code::PermissionDenied, "{denied}");
    let anonymous = client(nodes.node(1).api(), certificates.identity(None));
    let error = anonymous
        .cluster()
        .get_status(v1::GetStatusRequest {})
        .await
        .unwrap_err();
    assert_eq!(error.code(), Code::Unauthenticated, "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_certificate_is_used_without_a_restart_and_no_request_fails() {
    let certificates = Certificates::new("ours");
    let nodes = start_tls_cluster(&certificates).await;
    let long_lived = client(nodes.node(0).api(), certificates.identity(None));
    let expiry = |status: &v1::ClusterStatus| status.nodes[0].certificate_ends_at_micros;
    let before = expiry(&status(&long_lived).await.unwrap());
    assert!(before > 0);
    let arguments = [
        "cert",
        "create-node",
        "covey-1",
        "--host",
        "127.0.0.1",
        "--life",
        "30d",
        "--dir",
    ];
    covey(&[&arguments[..], &[&certificates.directory()]].concat());
    assert!(Path::new(&certificates.path("covey-1.crt")).exists());
    until("the node shows its new certificate", || async {
        let status = status(&long_lived).await.expect("no request fails meanwhile");
        (expiry(&status) < before).then_some(())
    })
    .await;
    let fresh = client(nodes.node(0).api(), certificates.identity(None));
    assert!(status(&fresh).await.is_some(), "new connections are accepted too");
}
