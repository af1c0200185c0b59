//! Fixture: a cluster with authentication, and its tokens.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use covey_client::{Client, v1};
use covey_state::access::Secret;
use covey_testkit::nodes::{Nodes, until};

/// Lifetime of test tokens.
const TOKEN_LIFETIME: Duration = Duration::from_secs(3_600);

/// Creates a client that connects to a node with `token`.
pub(crate) fn client(nodes: &Nodes, position: usize, token: &str) -> Client {
    let endpoint = nodes.node(position).endpoint();
    Client::builder(&endpoint).token(token).connect_lazy().unwrap()
}

/// Creates a token with this role and returns its secret, which is derived from `name`.
pub(crate) async fn token(admin: &Client, name: &str, role: &str, lifetime: Duration) -> String {
    let mut bytes = [0; 32];
    bytes[..name.len()].copy_from_slice(name.as_bytes());
    let secret = Secret::new(bytes);
    let expires_at = SystemTime::now().duration_since(UNIX_EPOCH).unwrap() + lifetime;
    let request = v1::CreateTokenRequest {
        name: name.to_owned(),
        role: role.to_owned(),
        secret_sha256: secret.digest().to_string(),
        expires_at_micros: i64::try_from(expires_at.as_micros()).unwrap(),
        ..v1::CreateTokenRequest::default()
    };
    admin.access().create_token(request).await.unwrap();
    secret.reveal()
}

/// Starts a cluster that requires authentication, and returns it with an `admin` client.
pub(crate) async fn start_secured(count: usize) -> (Nodes, Client) {
    start_secured_with(count, &[]).await
}

/// Like `start_secured`, with extra options for every node.
pub(crate) async fn start_secured_with(count: usize, options: &[&str]) -> (Nodes, Client) {
    let nodes = Nodes::start_with(count, 2, options).await;
    let open = client(&nodes, 0, "");
    let root = token(&open, "root", "admin", TOKEN_LIFETIME).await;
    let settings = v1::AccessSettings {
        authentication: true,
        audit_kept_micros: 0,
    };
    open.access().set_access_settings(settings).await.unwrap();
    let admin = client(&nodes, 0, &root);
    (nodes, admin)
}

/// Like [`token`], with a lifetime of one hour.
pub(crate) async fn valid_token(admin: &Client, name: &str, role: &str) -> String {
    token(admin, name, role, TOKEN_LIFETIME).await
}

/// Waits until a token has this state.
pub(crate) async fn until_token_is(admin: &Client, name: &str, state: &str) {
    until(&format!("token {name} is {state}"), || async {
        let reply = admin.access().list_tokens(v1::ListTokensRequest {}).await.ok()?;
        let mut tokens = reply.into_inner().tokens.into_iter();
        tokens.find(|token| token.name == name && token.state == state)
    })
    .await;
}
