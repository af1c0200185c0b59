//! Fetches documents from a loopback HTTPS server, including failure cases.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use covey_tls::{Callers, CertificateAuthority, Files, Holder, HttpsResource, Identity, accept};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_stream::StreamExt as _;

const VALIDITY: Duration = Duration::from_secs(3_600);
const BYTES_MAX: usize = 1_000;

/// A server that returns a fixed response and keeps the connection open.
struct Server {
    directory: TempDir,
    port: u16,
}

impl Server {
    async fn with_response(response: String) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let ca = CertificateAuthority::create("provider", VALIDITY).unwrap();
        let authority = CertificateAuthority::open(&ca.certificate, &ca.key).unwrap();
        let holder = Holder::Node("provider".to_owned());
        let own = authority
            .sign(&holder, &["127.0.0.1".to_owned()], VALIDITY)
            .unwrap();
        let [ca_path, certificate, key] = ["ca.crt", "crt", "key"].map(|name| directory.path().join(name));
        fs::write(&ca_path, ca.certificate).unwrap();
        fs::write(&certificate, own.certificate).unwrap();
        fs::write(&key, own.key).unwrap();
        let own = Some((certificate, key));
        let identity = Identity::open(Files { ca: ca_path, own }).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let mut accepted = accept(listener, identity, Callers::All);
        tokio::spawn(async move {
            let mut open = Vec::new();
            while let Some(Ok(mut connection)) = accepted.next().await {
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    request.push(connection.stream.read_u8().await.unwrap());
                }
                assert!(request.starts_with(b"GET /keys?v=1 HTTP/1.1\r\n"));
                connection.stream.write_all(response.as_bytes()).await.unwrap();
                connection.stream.flush().await.unwrap();
                open.push(connection);
            }
        });
        Self { directory, port }
    }

    fn ca(&self) -> PathBuf {
        self.directory.path().join("ca.crt")
    }

    async fn read(&self, ca: PathBuf) -> Result<Vec<u8>, String> {
        let address = format!("https://127.0.0.1:{}/keys?v=1", self.port);
        let website = HttpsResource::new(&address, Some(ca)).unwrap();
        let read = website.read(BYTES_MAX, Duration::from_secs(2)).await;
        read.map_err(|error| error.to_string())
    }
}

fn http_response(status: &str, body: &str) -> String {
    format!(
        "HTTP/1.1 {status}\r\nLocation: http://127.0.0.1/\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

#[tokio::test]
async fn fetch_returns_complete_document_or_error() {
    let server = Server::with_response(http_response("200 OK", "{}")).await;
    assert_eq!(server.read(server.ca()).await.unwrap(), b"{}");
    let other = Server::with_response(String::new()).await;
    let error = server.read(other.ca()).await.unwrap_err();
    assert!(error.contains("certificate"), "{error}");

    for (response, expected) in [
        (http_response("302 Found", ""), "redirections are not followed"),
        (http_response("404 Not Found", ""), "404"),
        (
            http_response("200 OK", &"x".repeat(BYTES_MAX + 1)),
            "length limit exceeded",
        ),
        (
            "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{}".to_owned(),
            "within 2s",
        ),
        ("nonsense\r\n\r\n".to_owned(), "invalid HTTP"),
    ] {
        let server = Server::with_response(response).await;
        let error = server.read(server.ca()).await.unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn only_https_urls_with_a_host_are_accepted() {
    for address in [
        "http://id.example.org/keys",
        "file:///etc/passwd",
        "https://",
        "id.example.org/keys",
        "/keys",
        "",
    ] {
        let error = HttpsResource::new(address, None).unwrap_err().to_string();
        assert!(error.contains(address), "{error}");
    }
    let error = HttpsResource::new("https://ada:secret@id.example.org/keys", None).unwrap_err();
    assert!(!error.to_string().contains("secret"), "{error}");
    assert!(HttpsResource::new("https://id.example.org/keys", None).is_ok());
}
