//! JWT authentication with an identity provider, and role bindings for its users. The JWKS comes from a file or a URL.

use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use covey_client::v1;
use covey_testkit::nodes::until;
use covey_tls::{Callers, accept};
use futures::StreamExt as _;
use ring::rand::SystemRandom;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value as Json, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tonic::Code;

use crate::access::encrypted::Certificates;
use crate::access::world::{client, guarded_with};

/// An identity provider, with its keys in a file.
pub(crate) struct Provider {
    folder: tempfile::TempDir,
    key: Ed25519KeyPair,
}

impl Provider {
    pub(crate) fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let pair = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
        let key = Ed25519KeyPair::from_pkcs8(pair.as_ref()).unwrap();
        let this = Self { folder, key };
        std::fs::write(this.folder.path().join("keys.json"), this.keys()).unwrap();
        this
    }

    /// Returns the provider's JWKS.
    fn keys(&self) -> String {
        let public = URL_SAFE_NO_PAD.encode(self.key.public_key());
        json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": public}]}).to_string()
    }

    /// Returns the options that make a node trust this provider.
    pub(crate) fn options(&self) -> Vec<String> {
        let keys = self.folder.path().join("keys.json");
        options(keys.to_str().unwrap())
    }

    /// Returns a token for user `ada` and `audience` that expires in `ends_after` seconds.
    pub(crate) fn token(&self, audience: &str, ends_after: i64) -> String {
        let part = |json: &Json| URL_SAFE_NO_PAD.encode(json.to_string());
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        let claims = json!({
            "iss": "https://id.example.org",
            "aud": audience,
            "sub": "ada",
            "groups": ["risk"],
            "exp": now.saturating_add_signed(ends_after),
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
async fn a_user_of_an_identity_provider_has_the_roles_of_its_group() {
    let provider = Provider::new();
    let options = provider.options();
    let options: Vec<&str> = options.iter().map(String::as_str).collect();
    let (nodes, admin) = guarded_with(1, &options).await;

    let ada = client(&nodes, 0, &provider.token("covey", 600));
    let who = ada.access().who_am_i(v1::WhoAmIRequest {}).await.unwrap();
    let who = who.into_inner();
    assert_eq!((who.name.as_str(), who.method.as_str()), ("ada", "jwt"));
    let status = async || ada.cluster().get_status(v1::GetStatusRequest {}).await;
    assert_eq!(status().await.unwrap_err().code(), Code::PermissionDenied);
    let binding = Some(v1::RoleBinding {
        name: "risk".to_owned(),
        role: "viewer".to_owned(),
        subjects: vec!["group:risk".to_owned()],
    });
    let request = v1::ApplyRoleBindingRequest { binding };
    admin.access().apply_role_binding(request).await.unwrap();
    assert_eq!(status().await.unwrap().into_inner().nodes.len(), 1);
    let who = ada.access().who_am_i(v1::WhoAmIRequest {}).await.unwrap();
    let given = v1::GivenRole {
        role: "viewer".to_owned(),
        binding: "risk".to_owned(),
    };
    assert_eq!(who.into_inner().roles, [given]);

    let elsewhere = client(&nodes, 0, &provider.token("other", 600));
    let refused = elsewhere.access().who_am_i(v1::WhoAmIRequest {}).await;
    let refused = refused.unwrap_err();
    assert_eq!(refused.code(), Code::Unauthenticated);
    assert!(refused.message().ends_with("it is not for `covey`"), "{refused}");
}

/// Serves a JWKS over HTTPS. Returns the port and the server task.
async fn publish(certificates: &Certificates, keys: Arc<Mutex<String>>) -> (u16, JoinHandle<()>) {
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
            let keys = keys.lock().unwrap().clone();
            let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{keys}", keys.len());
            connection.stream.write_all(answer.as_bytes()).await.unwrap();
            connection.stream.shutdown().await.unwrap();
        }
    });
    (port, serving)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_come_from_where_the_provider_publishes_them_and_stay_while_it_is_away() {
    let certificates = Certificates::new("provider");
    let (before, after) = (Provider::new(), Provider::new());
    let keys = Arc::new(Mutex::new(before.keys()));
    let (port, serving) = publish(&certificates, Arc::clone(&keys)).await;
    let mut options = options(&format!("https://127.0.0.1:{port}/keys"));
    options.extend(["--jwt-keys-ca".to_owned(), certificates.path("ca.crt")]);
    let options: Vec<&str> = options.iter().map(String::as_str).collect();
    let (nodes, _admin) = guarded_with(1, &options).await;
    let is_known = async |provider: &Provider| {
        let ada = client(&nodes, 0, &provider.token("covey", 600));
        let who = ada.access().who_am_i(v1::WhoAmIRequest {}).await.ok()?;
        (who.get_ref().method == "jwt").then_some(())
    };
    until("the first keys are fetched", || is_known(&before)).await;
    assert!(is_known(&after).await.is_none());
    *keys.lock().unwrap() = after.keys();
    until("the new keys are fetched", || is_known(&after)).await;

    serving.abort();
    until("the JWKS refresh fails", || async {
        assert!(is_known(&before).await.is_none());
        let log = nodes.node(0).log();
        log.contains("the former ones stay").then_some(())
    })
    .await;
    assert!(is_known(&after).await.is_some());
}
