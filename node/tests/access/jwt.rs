//! JWT authentication with an identity provider, and role bindings for its users. The JWKS comes from a file or a URL.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use covey_client::v1;
use covey_testkit::nodes::until;
use covey_tls::{Callers, accept};
use futures::StreamExt as _;
use parking_lot::Mutex;
use ring::rand::SystemRandom;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value as Json, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tonic::Code;

use crate::access::encryption::Certificates;
use crate::access::fixture::{client, start_secured_with};

/// An identity provider, with its keys in a file.
pub(crate) struct Provider {
    directory: tempfile::TempDir,
    key: Ed25519KeyPair,
}

impl Provider {
    pub(crate) fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let pair = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
        let key = Ed25519KeyPair::from_pkcs8(pair.as_ref()).unwrap();
        let this = Self { directory, key };
        std::fs::write(this.directory.path().join("keys.json"), this.keys()).unwrap();
        this
    }

    /// Returns the provider's JWKS.
    fn keys(&self) -> String {
        let public = URL_SAFE_NO_PAD.encode(self.key.public_key());
        json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": public}]}).to_string()
    }

    /// Returns the options that make a node trust this provider.
    pub(crate) fn options(&self) -> Vec<String> {
        let keys = self.directory.path().join("keys.json");
        options(keys.to_str().unwrap())
    }

    /// Returns a token for user `ada` and `audience` that expires in `expires_in` seconds.
    pub(crate) fn token(&self, audience: &str, expires_in: i64) -> String {
        let part = |json: &Json| URL_SAFE_NO_PAD.encode(json.to_string());
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        let claims = json!({
            "iss": "https://id.example.org",
            "aud": audience,
            "sub": "ada",
            "groups": ["risk"],
            "exp": now.saturating_add_signed(expires_in),
        });
        let message = format!("{}.{}", part(&json!({"alg": "EdDSA"})), part(&claims));
        let signature = URL_SAFE_NO_PAD.encode(self.key.sign(message.as_bytes()));
        format!("{message}.{signature}")
    }
}

fn options(keys: &str) -> Vec<String> {
    let options = [
        ("--jwt-issuer", "https://id.example.org"),
        ("--jwt-audience", "covey"),
        ("--jwt-keys", keys),
    ];
    let options = options.map(|(option, value)| [option, value].map(str::to_owned));
    options.into_iter().flatten().collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_jwt_user_has_the_roles_of_their_group() {
    let provider = Provider::new();
    let options = provider.options();
    let options: Vec<&str> = options.iter().map(String::as_str).collect();
    let (nodes, admin) = start_secured_with(1, &options).await;

    let ada = client(&nodes, 0, &provider.token("covey", 600));
    let identity = ada.access().who_am_i(v1::WhoAmIRequest {}).await.unwrap();
    let identity = identity.into_inner();
    assert_eq!((identity.name.as_str(), identity.method.as_str()), ("ada", "jwt"));
    let status = async || ada.cluster().get_status(v1::GetStatusRequest {}).await;
    assert_eq!(status().await.unwrap_err().code(), Code::PermissionDenied);
    let binding = Some(v1::RoleBinding {
        name: "risk".to_owned(),
        role: "viewer".to_owned(),
        subjects: vec!["group:risk".to_owned()],
        project: String::new(),
    });
    let request = v1::ApplyRoleBindingRequest { binding };
    admin.access().apply_role_binding(request).await.unwrap();
    assert_eq!(status().await.unwrap().into_inner().nodes.len(), 1);
    let identity = ada.access().who_am_i(v1::WhoAmIRequest {}).await.unwrap();
    let granted = v1::GivenRole {
        role: "viewer".to_owned(),
        binding: "risk".to_owned(),
        project: String::new(),
    };
    assert_eq!(identity.into_inner().roles, [granted]);

    let wrong_audience = client(&nodes, 0, &provider.token("other", 600));
    let rejected = wrong_audience.access().who_am_i(v1::WhoAmIRequest {}).await;
    let rejected = rejected.unwrap_err();
    assert_eq!(rejected.code(), Code::Unauthenticated);
    assert!(
        rejected.message().ends_with("it is not for `covey`"),
        "{rejected}"
    );
}

/// Serves a JWKS over HTTPS. Returns the port and the server task.
async fn serve_jwks(certificates: &Certificates, keys: Arc<Mutex<String>>) -> (u16, JoinHandle<()>) {
    certificates.node("provider");
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let mut accepted = accept(listener, certificates.identity(Some("provider")), Callers::All);
    let serving = tokio::spawn(async move {
        while let Some(Ok(mut connection)) = accepted.next().await {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(connection.stream.read_u8().await.unwrap());
            }
            let keys = keys.lock().clone();
            let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{keys}", keys.len());
            connection.stream.write_all(response.as_bytes()).await.unwrap();
            connection.stream.shutdown().await.unwrap();
        }
    });
    (port, serving)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_jwks_is_fetched_from_its_url_and_cached_while_the_provider_is_down() {
    let certificates = Certificates::new("provider");
    let before = Provider::new();
    let after = Provider::new();
    let keys = Arc::new(Mutex::new(before.keys()));
    let (port, serving) = serve_jwks(&certificates, Arc::clone(&keys)).await;
    let mut options = options(&format!("https://127.0.0.1:{port}/keys"));
    options.extend(["--jwt-keys-ca".to_owned(), certificates.path("ca.crt")]);
    let options: Vec<&str> = options.iter().map(String::as_str).collect();
    let (nodes, _admin) = start_secured_with(1, &options).await;
    let authenticates = async |provider: &Provider| {
        let ada = client(&nodes, 0, &provider.token("covey", 600));
        let identity = ada.access().who_am_i(v1::WhoAmIRequest {}).await.ok()?;
        (identity.get_ref().method == "jwt").then_some(())
    };
    until("the first keys are fetched", || authenticates(&before)).await;
    assert!(authenticates(&after).await.is_none());
    *keys.lock() = after.keys();
    until("the new keys are fetched", || authenticates(&after)).await;

    serving.abort();
    until("the JWKS refresh fails", || async {
        assert!(authenticates(&before).await.is_none());
        let log = nodes.node(0).log();
        log.contains("keeping the previous ones").then_some(())
    })
    .await;
    assert!(authenticates(&after).await.is_some());
}
