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
use covey_proto::access::{AccessRequirement, Call, calls};
use covey_proto::json;
use covey_state::access::{Method, NODE, Principal, Rules, built_in};
use covey_testkit::nodes::{Nodes, until};
use covey_tls::{Connector, Holder};
use hyper_util::client::legacy::connect::HttpConnector;
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::codegen::http::Request;
use tonic::transport::{Channel, Endpoint};

use crate::access::encryption::{Certificates, covey};
use crate::access::fixture::{token, until_token_is, valid_token};
use crate::access::jwt::Provider;

/// An empty gRPC message.
const EMPTY: &[u8] = &[0; 5];

/// Calls that nodes make to each other before they belong to a group.
const DISCOVERY_CALLS: [&str; 2] = ["covey.v1.Cluster/Meet", "covey.v1.Cluster/GetStatus"];

/// The call that returns its denials as messages.
const READ_STREAM: &str = "covey.v1.Features/StreamOnlineFeatures";

/// An HTTP method that no route has.
const UNKNOWN_METHOD: &str = "BREW";

/// The outcome of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AuthOutcome {
    ConnectionFailed,
    /// The caller is not authenticated.
    Unauthenticated,
    /// The caller lacks permission.
    Denied,
    /// The request passed authorization.
    Allowed,
}

/// How the cluster classifies a caller.
#[derive(Debug, Clone)]
enum CallerKind {
    /// Presents a foreign or expired certificate.
    Untrusted,
    /// Has no valid credentials.
    Anonymous,
    /// Authenticated, with an optional role.
    Authenticated(Option<String>),
}

/// A caller that tries every call.
struct TestCaller {
    name: String,
    kind: CallerKind,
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
    Ui,
}

/// Returns the protocols that a call supports.
fn protocols(name: &str) -> &'static [Protocol] {
    match name {
        "page" | "metrics" => &[Protocol::Ui],
        // The first segment of a gRPC path contains the service's package.
        name if !name.split('/').next().unwrap_or_default().contains('.') => &[Protocol::Http],
        name if json::Method::from_name(name).is_some_and(|method| method.is_unary()) => {
            &[Protocol::Grpc, Protocol::Json]
        }
        _ => &[Protocol::Grpc],
    }
}

fn request(protocol: Protocol, name: &str, token: Option<&str>) -> Request<Body> {
    let (method, path) = name.split_once(' ').unwrap_or((UNKNOWN_METHOD, name));
    let parts = path.split('/');
    let path: Vec<&str> = parts
        .map(|part| if part.starts_with('{') { "x" } else { part })
        .collect();
    let path = if name == "page" { String::new() } else { path.join("/") };
    let request = Request::builder().uri(format!("/{path}"));
    let request = match token {
        Some(token) => request.header("authorization", format!("Bearer {token}")),
        None => request,
    };
    match protocol {
        Protocol::Ui => request.method("GET").body(Body::empty()),
        Protocol::Json => request
            .method("POST")
            .header("content-type", "application/json")
            .header("grpc-encoding", "made-up")
            .body(Body::new(http_body_util::Full::new("{}".into()))),
        Protocol::Http => request.method(method).body(Body::empty()),
        // This call authorizes each request after it has opened. The request names no service, so it reads nothing.
        Protocol::Grpc if name == READ_STREAM => request
            .method("POST")
            .header("content-type", "application/grpc")
            .body(Body::new(http_body_util::Full::new(EMPTY.into()))),
        Protocol::Grpc => request
            .method("POST")
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .header("grpc-encoding", "made-up")
            .body(Body::new(http_body_util::Full::new(EMPTY.into()))),
    }
    .unwrap()
}

async fn send_call(channel: &Channel, token: Option<&str>, protocol: Protocol, name: &str) -> AuthOutcome {
    let mut channel = channel.clone();
    let pending = async {
        std::future::poll_fn(|context| channel.poll_ready(context)).await?;
        channel.call(request(protocol, name, token)).await
    };
    let Ok(response) = pending.await else {
        return AuthOutcome::ConnectionFailed;
    };
    if name == READ_STREAM && !response.headers().contains_key("grpc-status") {
        return first_outcome(response.into_body()).await;
    }
    let grpc = response
        .headers()
        .get("grpc-status")
        .map(|code| code.to_str().unwrap());
    match (protocol, response.status().as_u16(), grpc) {
        (Protocol::Grpc, _, Some("16")) => AuthOutcome::Unauthenticated,
        (Protocol::Grpc, _, Some("7")) => AuthOutcome::Denied,
        (Protocol::Grpc, _, Some("12")) | (Protocol::Json, 501, None) => AuthOutcome::Allowed,
        (Protocol::Http, 400 | 404 | 405, _) | (Protocol::Ui, 200, _) => AuthOutcome::Allowed,
        (Protocol::Json | Protocol::Http | Protocol::Ui, 401, None) => AuthOutcome::Unauthenticated,
        (Protocol::Json | Protocol::Http | Protocol::Ui, 403, None) => AuthOutcome::Denied,
        other => panic!("{name} returned {other:?}"),
    }
}

/// The outcome of the only request on a read stream.
async fn first_outcome(body: Body) -> AuthOutcome {
    let message = http_body_util::BodyExt::collect(body).await.unwrap().to_bytes();
    let response: v1::StreamOnlineFeaturesReply = prost::Message::decode(&message[EMPTY.len()..]).unwrap();
    let Some(v1::stream_online_features_reply::Result::Error(error)) = response.result else {
        panic!("a request without a service succeeded");
    };
    match tonic::Code::from_i32(error.code) {
        tonic::Code::PermissionDenied => AuthOutcome::Denied,
        tonic::Code::NotFound => AuthOutcome::Allowed,
        _ => panic!("{READ_STREAM} returned {error:?}"),
    }
}

/// Returns the outcome that the permission table specifies.
fn expected(call: &Call, kind: &CallerKind) -> AuthOutcome {
    let role = match (kind, call.requirement) {
        (CallerKind::Untrusted, _) => return AuthOutcome::ConnectionFailed,
        (CallerKind::Anonymous, AccessRequirement::Public) => return AuthOutcome::Allowed,
        (CallerKind::Anonymous, AccessRequirement::Authenticated | AccessRequirement::Permissions(_)) => {
            return AuthOutcome::Unauthenticated;
        }
        (CallerKind::Authenticated(role), _) => role,
    };
    let principal = Principal {
        name: "somebody".to_owned(),
        method: Method::Token,
        groups: BTreeSet::new(),
        role: role.clone(),
        project: None,
    };
    let rules = Rules::default();
    let permissions = call.permissions(&[]).unwrap();
    // No call is executed, so the permissions that a service checks do not apply.
    let allowed = call
        .enforced(&permissions, |action, kind| {
            rules.allows_some(&principal, action, kind)
        })
        .iter()
        .all(|(action, object)| rules.decide(&principal, *action, object).is_allowed());
    let has_alternative = call
        .alternative
        .is_some_and(|(action, kind)| rules.allows_some(&principal, action, kind));
    if allowed || has_alternative {
        AuthOutcome::Allowed
    } else {
        AuthOutcome::Denied
    }
}

/// A cluster with certificates, tokens and an identity provider, plus its callers.
struct Fixture {
    nodes: Nodes,
    ours: Certificates,
    callers: Vec<TestCaller>,
}

impl Fixture {
    async fn new(provider: &Provider) -> (Self, Client) {
        let ours = Certificates::new("ours");
        let mut nodes = Nodes::empty();
        let options = [ours.options("covey-1"), provider.options()].concat();
        let options: Vec<&str> = options.iter().map(String::as_str).collect();
        let node = nodes.next_node().with(&options);
        nodes.bootstrap(node, 2, 1);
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
        let callers = Vec::new();
        let fixture = Self { nodes, ours, callers };
        (fixture, admin)
    }

    fn add(&mut self, name: &str, kind: CallerKind, identity: Identity, token: Option<String>) {
        let subject = identity.subject();
        let channel = |address: &str| {
            let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
            endpoint.connect_with_connector_lazy(Connector::new(HttpConnector::new(), identity.clone()))
        };
        let node = self.nodes.node(0);
        self.callers.push(TestCaller {
            name: name.to_owned(),
            kind,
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
            let token = valid_token(admin, &format!("a-{}", role.name), &role.name).await;
            let name = format!("a token with the role {}", role.name);
            let kind = CallerKind::Authenticated(Some(role.name.clone()));
            self.add(&name, kind, plain.clone(), Some(token));
        }
        let expired = token(admin, "short", "admin", Duration::from_secs(2)).await;
        let revoked = valid_token(admin, "gone", "admin").await;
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
            self.add(name, CallerKind::Anonymous, plain.clone(), token);
        }
        let known = Some(provider.token("covey", 600));
        self.add(
            "a user without a role",
            CallerKind::Authenticated(None),
            plain,
            known,
        );
    }

    /// Adds callers that present a certificate.
    async fn add_certificates(&mut self, admin: &Client) {
        let directory = self.ours.directory();
        let create = |name: &str, lifetime: &str, directory: &str| {
            covey(&[
                "cert",
                "create-client",
                name,
                "--life",
                lifetime,
                "--dir",
                directory,
            ]);
        };
        create("ended", "1s", &directory);
        for role in built_in().iter().filter(|role| role.name != NODE) {
            create(&role.name, "1d", &directory);
            let binding = Some(v1::RoleBinding {
                name: role.name.clone(),
                role: role.name.clone(),
                subjects: vec![format!("user:{}", role.name)],
                project: String::new(),
            });
            let request = v1::ApplyRoleBindingRequest { binding };
            admin.access().apply_role_binding(request).await.unwrap();
            let name = format!("a certificate with the role {}", role.name);
            let kind = CallerKind::Authenticated(Some(role.name.clone()));
            self.add(&name, kind, self.ours.identity(Some(&role.name)), None);
        }
        create("eve", "1d", &directory);
        let eve = self.ours.identity(Some("eve"));
        self.add(
            "a certificate without a role",
            CallerKind::Authenticated(None),
            eve,
            None,
        );
        self.ours.node("covey-9");
        let node = self.ours.identity(Some("covey-9"));
        let kind = CallerKind::Authenticated(Some(NODE.to_owned()));
        self.add("a node certificate", kind, node, None);

        let expired = self.ours.identity(Some("ended"));
        let ends_at = expired.subject().unwrap().expires_at;
        until("the certificate has expired", || async {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
            (now.as_secs() > ends_at.unsigned_abs()).then_some(())
        })
        .await;
        self.add("an expired certificate", CallerKind::Untrusted, expired, None);
        // Signed by another cluster's CA. The client also trusts this cluster's CA.
        let theirs = Certificates::new("ours");
        create("admin", "1d", &theirs.directory());
        let both = [&self.ours, &theirs].map(|each| std::fs::read(each.path("ca.crt")).unwrap());
        std::fs::write(theirs.path("ca.crt"), both.concat()).unwrap();
        let foreign = theirs.identity(Some("admin"));
        self.add("a foreign certificate", CallerKind::Untrusted, foreign, None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_call_is_authorized_according_to_the_permission_table() {
    let provider = Provider::new();
    let (mut fixture, admin) = Fixture::new(&provider).await;
    fixture.add_tokens(&admin, &provider).await;
    fixture.add_certificates(&admin).await;
    let mut mismatches = Vec::new();
    for (name, call) in calls() {
        for (protocol, caller) in protocols(name)
            .iter()
            .flat_map(|way| fixture.callers.iter().map(move |caller| (way, caller)))
        {
            let actual = send_call(&caller.channel, caller.token.as_deref(), *protocol, name).await;
            let expected_outcome = expected(call, &caller.kind);
            if actual != expected_outcome {
                mismatches.push(format!(
                    "{name} ({protocol:?}) with {}: {actual:?} instead of {expected_outcome:?}",
                    caller.name
                ));
            }
        }
    }
    mismatches.extend(peer_port_mismatches(&fixture.callers).await);
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

/// Returns the unexpected outcomes on the peer port.
async fn peer_port_mismatches(callers: &[TestCaller]) -> Vec<String> {
    let mut mismatches = Vec::new();
    let grpc_calls = || calls().filter(|(name, _)| protocols(name).contains(&Protocol::Grpc));
    for caller in callers {
        // Connection failures do not depend on the call.
        let limit = if caller.is_node { usize::MAX } else { 1 };
        for (name, call) in grpc_calls().take(limit) {
            let token = caller.token.as_deref();
            let actual = send_call(&caller.peer_channel, token, Protocol::Grpc, name).await;
            let expected_outcome = match caller.is_node {
                false => AuthOutcome::ConnectionFailed,
                true if DISCOVERY_CALLS.contains(&name) => AuthOutcome::Allowed,
                true => expected(call, &caller.kind),
            };
            if actual != expected_outcome {
                let caller_name = &caller.name;
                mismatches.push(format!(
                    "{name} on the peer port with {caller_name}: {actual:?} instead of {expected_outcome:?}"
                ));
            }
        }
    }
    mismatches
}
