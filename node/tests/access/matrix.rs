//! Tests every call with every built-in role, by token and by certificate, and with missing, forged, expired, revoked,
//! wrong-audience and foreign credentials. The expected outcome comes from the table of required permissions.
//!
//! No call is executed: gRPC calls, including those sent as JSON, use an unsupported compression, and HTTP requests use an
//! unknown method. Where the table distinguishes a route's methods, the real method is sent for a nonexistent object. The
//! services reject all of these after authorization. Only nodes can connect to the peer port, where they are limited to their
//! role and to peer discovery.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use covey_client::{Client, Identity, v1};
use covey_proto::access::{Call, Needs, calls};
use covey_proto::json;
use covey_state::access::{Method, NODE, Principal, Rules, built_in};
use covey_testkit::nodes::{Nodes, until};
use covey_tls::{Connector, Holder};
use hyper_util::client::legacy::connect::HttpConnector;
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::codegen::http::Request;
use tonic::transport::{Channel, Endpoint};

use crate::access::encrypted::{Certificates, covey};
use crate::access::statements::Provider;
use crate::access::world::{good_token, token, until_token_is};

/// An empty gRPC message.
const EMPTY: &[u8] = &[0; 5];

/// Calls that nodes make to each other before they belong to a group.
const ASKED_BY_NODES: [&str; 2] = ["covey.v1.Cluster/Meet", "covey.v1.Cluster/GetStatus"];

/// An HTTP method that no route has.
const UNKNOWN_METHOD: &str = "BREW";

/// The outcome of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// The connection failed.
    Unsent,
    /// The caller is not authenticated.
    Unknown,
    /// The caller lacks permission.
    Denied,
    /// The request passed authorization.
    LetIn,
}

/// How the cluster classifies a caller.
#[derive(Debug, Clone)]
enum Standing {
    /// Presents a foreign or expired certificate.
    Stranger,
    /// Has no valid credentials.
    Nobody,
    /// Authenticated, with an optional role.
    Known(Option<String>),
}

/// A caller that tries every call.
struct Sender {
    name: String,
    standing: Standing,
    channel: Channel,
    /// Channel to the peer port.
    peer_channel: Channel,
    is_node: bool,
    token: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Grpc,
    /// The same call with JSON over plain HTTP.
    Json,
    Http,
    Page,
}

/// Returns the protocols that a call supports.
fn protocols(name: &str) -> &'static [Protocol] {
    match name {
        "page" | "metrics" => &[Protocol::Page],
        // The first segment of a gRPC path contains the service's package.
        name if !name.split('/').next().unwrap_or_default().contains('.') => &[Protocol::Http],
        name if json::Method::named(name).is_some_and(|method| method.is_single()) => {
            &[Protocol::Grpc, Protocol::Json]
        }
        _ => &[Protocol::Grpc],
    }
}

fn request(protocol: Protocol, name: &str, token: Option<&str>) -> Request<Body> {
    let (verb, path) = name.split_once(' ').unwrap_or((UNKNOWN_METHOD, name));
    let parts = path.split('/');
    let path: Vec<&str> = parts
        .map(|part| if part.starts_with('{') { "x" } else { part })
        .collect();
    let path = if name == "page" {
        String::new()
    } else {
        path.join("/")
    };
    let request = Request::builder().uri(format!("/{path}"));
    let request = match token {
        Some(token) => request.header("authorization", format!("Bearer {token}")),
        None => request,
    };
    match protocol {
        Protocol::Page => request.method("GET").body(Body::empty()),
        Protocol::Json => request
            .method("POST")
            .header("content-type", "application/json")
            .header("grpc-encoding", "made-up")
            .body(Body::new(http_body_util::Full::new("{}".into()))),
        Protocol::Http => request.method(verb).body(Body::empty()),
        Protocol::Grpc => request
            .method("POST")
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .header("grpc-encoding", "made-up")
            .body(Body::new(http_body_util::Full::new(EMPTY.into()))),
    }
    .unwrap()
}

async fn fate(channel: &Channel, token: Option<&str>, (protocol, name): (Protocol, &str)) -> Fate {
    let mut channel = channel.clone();
    let answered = async {
        std::future::poll_fn(|context| channel.poll_ready(context)).await?;
        channel.call(request(protocol, name, token)).await
    };
    let Ok(response) = answered.await else {
        return Fate::Unsent;
    };
    let grpc = response
        .headers()
        .get("grpc-status")
        .map(|code| code.to_str().unwrap());
    match (protocol, response.status().as_u16(), grpc) {
        (Protocol::Grpc, _, Some("16")) => Fate::Unknown,
        (Protocol::Grpc, _, Some("7")) => Fate::Denied,
        (Protocol::Grpc, _, Some("12")) | (Protocol::Json, 501, None) => Fate::LetIn,
        (Protocol::Http, 400 | 404 | 405, _) | (Protocol::Page, 200, _) => Fate::LetIn,
        (Protocol::Json | Protocol::Http | Protocol::Page, 401, None) => Fate::Unknown,
        (Protocol::Json | Protocol::Http | Protocol::Page, 403, None) => Fate::Denied,
        other => panic!("{name} returned {other:?}"),
    }
}

/// Returns the outcome that the permission table specifies.
fn expected(call: &Call, standing: &Standing) -> Fate {
    let role = match (standing, call.needs) {
        (Standing::Stranger, _) => return Fate::Unsent,
        (Standing::Nobody, Needs::Nothing) => return Fate::LetIn,
        (Standing::Nobody, Needs::Identity | Needs::Rights(_)) => return Fate::Unknown,
        (Standing::Known(role), _) => role,
    };
    let who = Principal {
        name: "somebody".to_owned(),
        method: Method::Token,
        groups: BTreeSet::new(),
        role: role.clone(),
    };
    let rules = Rules::default();
    let rights = call.rights(&[]).unwrap();
    let allowed = rights
        .iter()
        .all(|(action, object)| rules.decide(&who, *action, object).is_allowed());
    if allowed { Fate::LetIn } else { Fate::Denied }
}

/// A cluster with certificates, tokens and an identity provider, plus its callers.
struct World {
    nodes: Nodes,
    ours: Certificates,
    senders: Vec<Sender>,
}

impl World {
    async fn new(provider: &Provider) -> (Self, Client) {
        let (ours, mut nodes) = (Certificates::new("ours"), Nodes::empty());
        let options = [ours.options("covey-1"), provider.options()].concat();
        let options: Vec<&str> = options.iter().map(String::as_str).collect();
        let node = nodes.plan().with(&options);
        nodes.found(node, 2, 1);
        let client = |token: &str| {
            let client = Client::builder(nodes.node(0).api()).tls(ours.identity(None));
            client.token(token).connect_lazy().unwrap()
        };
        let root = token(&client(""), "root", "admin", Duration::from_secs(3_600)).await;
        let settings = v1::AccessSettings {
            authentication: true,
            audit_kept_micros: 0,
        };
        client("").access().set_access_settings(settings).await.unwrap();
        let admin = client(&root);
        let senders = Vec::new();
        let world = Self { nodes, ours, senders };
        (world, admin)
    }

    fn add(&mut self, name: &str, standing: Standing, identity: Identity, token: Option<String>) {
        let subject = identity.subject();
        let channel = |address: &str| {
            let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
            endpoint.connect_with_connector_lazy(Connector::new(HttpConnector::new(), identity.clone()))
        };
        let node = self.nodes.node(0);
        self.senders.push(Sender {
            name: name.to_owned(),
            standing,
            channel: channel(node.api()),
            peer_channel: channel(node.peer()),
            is_node: subject.is_some_and(|subject| matches!(subject.holder, Holder::Node(_))),
            token,
        });
    }

    /// Adds callers that present a token or no credentials.
    async fn add_tokens(&mut self, admin: &Client, provider: &Provider) {
        let plain = self.ours.identity(None);
        for role in built_in() {
            let token = good_token(admin, &format!("a-{}", role.name), &role.name).await;
            let name = format!("a token with the role {}", role.name);
            let standing = Standing::Known(Some(role.name.clone()));
            self.add(&name, standing, plain.clone(), Some(token));
        }
        let expired = token(admin, "short", "admin", Duration::from_secs(2)).await;
        let revoked = good_token(admin, "gone", "admin").await;
        let request = v1::RevokeTokenRequest {
            name: "gone".to_owned(),
        };
        admin.access().revoke_token(request).await.unwrap();
        until_token_is(admin, "short", "expired").await;
        for (name, token) in [
            ("no credentials", None),
            ("an expired token", Some(expired)),
            ("a revoked token", Some(revoked)),
            ("a forged token", Some("covey_1".to_owned())),
            ("a JWT for another audience", Some(provider.token("other", 600))),
            ("an expired JWT", Some(provider.token("covey", -600))),
            (
                "a JWT from another issuer",
                Some(Provider::new().token("covey", 600)),
            ),
        ] {
            self.add(name, Standing::Nobody, plain.clone(), token);
        }
        let known = Some(provider.token("covey", 600));
        self.add("a user without a role", Standing::Known(None), plain, known);
    }

    /// Adds callers that present a certificate.
    async fn add_certificates(&mut self, admin: &Client) {
        let folder = self.ours.folder();
        let create = |name: &str, life: &str, folder: &str| {
            covey(&["cert", "create-client", name, "--life", life, "--dir", folder]);
        };
        create("ended", "1s", &folder);
        for role in built_in().iter().filter(|role| role.name != NODE) {
            create(&role.name, "1d", &folder);
            let binding = Some(v1::RoleBinding {
                name: role.name.clone(),
                role: role.name.clone(),
                subjects: vec![format!("user:{}", role.name)],
            });
            let request = v1::ApplyRoleBindingRequest { binding };
            admin.access().apply_role_binding(request).await.unwrap();
            let name = format!("a certificate with the role {}", role.name);
            let standing = Standing::Known(Some(role.name.clone()));
            self.add(&name, standing, self.ours.identity(Some(&role.name)), None);
        }
        create("eve", "1d", &folder);
        let eve = self.ours.identity(Some("eve"));
        self.add("a certificate without a role", Standing::Known(None), eve, None);
        self.ours.node("covey-9");
        let node = self.ours.identity(Some("covey-9"));
        let standing = Standing::Known(Some(NODE.to_owned()));
        self.add("a node certificate", standing, node, None);

        let ended = self.ours.identity(Some("ended"));
        let ends_at = ended.subject().unwrap().ends_at;
        until("the certificate has expired", || async {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
            (now.as_secs() > ends_at.unsigned_abs()).then_some(())
        })
        .await;
        self.add("an expired certificate", Standing::Stranger, ended, None);
        // Signed by another cluster's CA. The client also trusts this cluster's CA.
        let theirs = Certificates::new("ours");
        create("admin", "1d", &theirs.folder());
        let both = [&self.ours, &theirs].map(|each| std::fs::read(each.path("ca.crt")).unwrap());
        std::fs::write(theirs.path("ca.crt"), both.concat()).unwrap();
        let stranger = theirs.identity(Some("admin"));
        self.add("a foreign certificate", Standing::Stranger, stranger, None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_call_answers_everybody_as_the_table_says() {
    let provider = Provider::new();
    let (mut world, admin) = World::new(&provider).await;
    world.add_tokens(&admin, &provider).await;
    world.add_certificates(&admin).await;
    let mut wrong = Vec::new();
    for (name, call) in calls() {
        for (protocol, sender) in protocols(name)
            .iter()
            .flat_map(|way| world.senders.iter().map(move |sender| (way, sender)))
        {
            let found = fate(&sender.channel, sender.token.as_deref(), (*protocol, name)).await;
            let wanted = expected(call, &sender.standing);
            if found != wanted {
                wrong.push(format!(
                    "{name} ({protocol:?}) with {}: {found:?} instead of {wanted:?}",
                    sender.name
                ));
            }
        }
    }
    wrong.extend(wrong_at_peers(&world.senders).await);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Returns the unexpected outcomes on the peer port.
async fn wrong_at_peers(senders: &[Sender]) -> Vec<String> {
    let mut wrong = Vec::new();
    let of_grpc = || calls().filter(|(name, _)| protocols(name).contains(&Protocol::Grpc));
    for sender in senders {
        // Connection failures do not depend on the call.
        let tried = if sender.is_node { usize::MAX } else { 1 };
        for (name, call) in of_grpc().take(tried) {
            let token = sender.token.as_deref();
            let found = fate(&sender.peer_channel, token, (Protocol::Grpc, name)).await;
            let wanted = match sender.is_node {
                false => Fate::Unsent,
                true if ASKED_BY_NODES.contains(&name) => Fate::LetIn,
                true => expected(call, &sender.standing),
            };
            if found != wanted {
                let who = &sender.name;
                wrong.push(format!(
                    "{name} on the peer port with {who}: {found:?} instead of {wanted:?}"
                ));
            }
        }
    }
    wrong
}
