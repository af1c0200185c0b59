//! Mutual authentication and certificate reloading over loopback connections.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use covey_tls::{
    AcceptedConnection, Callers, CertificateAuthority, Connector, Files, Holder, Identity, IssuedCertificate,
    MinTlsVersion, Subject, accept,
};
use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::version::TLS12;
use rustls::{ClientConfig, RootCertStore};
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tower_service::Service as _;

const VALIDITY: Duration = Duration::from_secs(3_600);

/// A cluster CA and the certificates it has signed.
struct Cluster {
    directory: TempDir,
    authority: CertificateAuthority,
}

impl Cluster {
    fn new(name: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let signed = CertificateAuthority::create(name, VALIDITY).unwrap();
        fs::write(directory.path().join("ca.crt"), &signed.certificate).unwrap();
        let authority = CertificateAuthority::open(&signed.certificate, &signed.key).unwrap();
        Self { directory, authority }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn sign(&self, holder: &Holder) -> (PathBuf, PathBuf) {
        let signed = self.authority.sign(holder, &["127.0.0.1".to_owned()], VALIDITY);
        let files = (self.path("own.crt"), self.path("own.key"));
        write(&files, &signed.unwrap());
        files
    }

    fn identity(&self, holder: &Holder) -> Identity {
        let own = Some(self.sign(holder));
        open(&self.path("ca.crt"), own)
    }
}

fn write((certificate, key): &(PathBuf, PathBuf), signed: &IssuedCertificate) {
    fs::write(certificate, &signed.certificate).unwrap();
    fs::write(key, &signed.key).unwrap();
}

fn open(ca: &Path, own: Option<(PathBuf, PathBuf)>) -> Identity {
    let ca = ca.to_owned();
    Identity::open(Files { ca, own }).unwrap()
}

fn node(name: &str) -> Holder {
    Holder::Node(name.to_owned())
}

fn user(name: &str) -> Holder {
    Holder::User {
        name: name.to_owned(),
        groups: vec!["risk".to_owned()],
    }
}

async fn listen(
    identity: Identity,
    callers: Callers,
) -> (Uri, ReceiverStream<std::io::Result<AcceptedConnection>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    (address.parse().unwrap(), accept(listener, identity, callers))
}

/// Whether the handshake succeeds from the client's point of view.
async fn connects(identity: Identity, address: &Uri) -> bool {
    Connector::new(HttpConnector::new(), identity)
        .call(address.clone())
        .await
        .is_ok()
}

#[tokio::test]
async fn peer_port_accepts_only_cluster_nodes() {
    let ours = Cluster::new("ours");
    let (address, mut accepted) = listen(ours.identity(&node("n-1")), Callers::Nodes).await;
    let own = Cluster::new("theirs");
    assert!(
        !connects(own.identity(&node("n-2")), &address).await,
        "it does not trust the server"
    );
    // In TLS 1.3, the client finishes before the server validates its certificate.
    connects(ours.identity(&user("ada")), &address).await;
    connects(open(&ours.path("ca.crt"), None), &address).await;
    assert!(connects(ours.identity(&node("n-2")), &address).await);
    let first = accepted.next().await.unwrap().unwrap();
    assert_eq!(first.info.subject.unwrap().holder, node("n-2"));
}

#[tokio::test]
async fn client_port_identifies_users_by_certificate() {
    let ours = Cluster::new("ours");
    let (address, mut accepted) = listen(ours.identity(&node("n-1")), Callers::All).await;
    assert!(connects(ours.identity(&user("ada")), &address).await);
    let subject = accepted.next().await.unwrap().unwrap().info.subject.unwrap();
    let Subject { cluster, holder, .. } = (*subject).clone();
    assert_eq!((cluster.as_str(), holder), ("ours", user("ada")));
    assert!(connects(open(&ours.path("ca.crt"), None), &address).await);
    assert!(accepted.next().await.unwrap().unwrap().info.subject.is_none());
}

/// Whether a client limited to TLS 1.2 can connect.
#[allow(
    deprecated,
    reason = "a legacy client does not support current algorithms either"
)]
async fn old_client_connects(ca: &Path, address: &Uri) -> bool {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca).unwrap()).unwrap();
    let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_protocol_versions(&[&TLS12])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let port = (address.host().unwrap(), address.port_u16().unwrap());
    let stream = TcpStream::connect(port).await.unwrap();
    let name = ServerName::try_from("127.0.0.1").unwrap();
    let connected = TlsConnector::from(Arc::new(config)).connect(name, stream);
    connected.await.is_ok()
}

#[tokio::test]
async fn tls12_is_opt_in_and_never_allowed_between_nodes() {
    let ours = Cluster::new("ours");
    let ca = ours.path("ca.crt");
    let own = Some(ours.sign(&node("n-1")));
    for (min_version, callers, is_accepted) in [
        (MinTlsVersion::Tls13, Callers::All, false),
        (MinTlsVersion::Tls12, Callers::All, true),
        (MinTlsVersion::Tls12, Callers::Nodes, false),
    ] {
        let files = Files {
            ca: ca.clone(),
            own: own.clone(),
        };
        let (address, _accepted) = listen(Identity::open_for(files, min_version).unwrap(), callers).await;
        assert_eq!(
            old_client_connects(&ca, &address).await,
            is_accepted,
            "{min_version:?} {callers:?}"
        );
    }
}

#[tokio::test]
async fn user_certificate_cannot_impersonate_a_server() {
    let ours = Cluster::new("ours");
    let (address, _accepted) = listen(ours.identity(&user("eve")), Callers::All).await;
    assert!(!connects(open(&ours.path("ca.crt"), None), &address).await);
}

#[tokio::test]
async fn changed_files_are_reloaded_once_they_match() {
    let ours = Cluster::new("ours");
    let identity = ours.identity(&node("n-1"));
    let name = || identity.subject().unwrap().holder;
    fs::write(ours.path("own.key"), "half a k").unwrap();
    let mut ticks = tokio::time::interval(Duration::from_millis(200));
    for _ in 0..10 {
        ticks.tick().await;
        assert_eq!(name(), node("n-1"), "the previous certificate stays in use");
    }
    ours.sign(&node("renamed"));
    while name() != node("renamed") {
        ticks.tick().await;
    }
}

#[tokio::test]
async fn untrusted_certificate_fails_to_load_but_expired_one_loads() {
    let ours = Cluster::new("ours");
    let theirs = Cluster::new("ours");
    let own = Some(theirs.sign(&node("n-1")));
    let ca = ours.path("ca.crt");
    let error = Identity::open(Files { ca, own }).unwrap_err().to_string();
    assert!(error.contains("own.crt") && error.contains("ca.crt"), "{error}");

    let files = (ours.path("own.crt"), ours.path("own.key"));
    let expired = ours.authority.sign(&node("n-1"), &[], Duration::ZERO);
    write(&files, &expired.unwrap());
    let mut ticks = tokio::time::interval(Duration::from_millis(200));
    loop {
        let identity = open(&ours.path("ca.crt"), Some(files.clone()));
        let subject = identity.subject().unwrap();
        assert_eq!(subject.holder, node("n-1"));
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        if now.as_secs() > subject.expires_at.unsigned_abs() {
            return;
        }
        ticks.tick().await;
    }
}

#[test]
fn certificate_is_valid_only_for_its_hosts() {
    let ours = Cluster::new("ours");
    let hosts = ["10.0.0.1", "::1", "covey-1.example.org"].map(str::to_owned);
    let files = (ours.path("own.crt"), ours.path("own.key"));
    write(
        &files,
        &ours.authority.sign(&node("n-1"), &hosts, VALIDITY).unwrap(),
    );
    let identity = open(&ours.path("ca.crt"), Some(files));
    for (host, is_valid) in [
        ("10.0.0.1", true),
        ("[::1]", true),
        ("covey-1.example.org", true),
        ("10.0.0.2", false),
        ("covey-1", false),
        ("", false),
    ] {
        assert_eq!(identity.names(host), is_valid, "{host}");
    }
    assert!(!open(&ours.path("ca.crt"), None).names("10.0.0.1"));
}

#[test]
fn ambiguous_names_are_rejected() {
    let ours = Cluster::new("ours");
    for name in ["", "a/b", "a b", "ü", &"n".repeat(64)] {
        assert!(ours.authority.sign(&node(name), &[], VALIDITY).is_err(), "{name}");
    }
    assert!(
        ours.authority
            .sign(&node("n"), &["a host".to_owned()], VALIDITY)
            .is_err()
    );
    assert!(CertificateAuthority::create("a/b", VALIDITY).is_err());
}
