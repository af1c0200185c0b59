//! Fetches documents from a loopback HTTPS server, including failure cases.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use covey_tls::{Authority, Callers, Files, Holder, HttpsResource, Identity, accept};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_stream::StreamExt as _;

const LIFE: Duration = Duration::from_secs(3_600);
const BYTES_MAX: usize = 1_000;

/// A server that returns a fixed response and keeps the connection open.
struct Server {
    folder: TempDir,
    port: u16,
}

impl Server {
    async fn that_answers(answer: String) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let ca = Authority::create("provider", LIFE).unwrap();
        let authority = Authority::open(&ca.certificate, &ca.key).unwrap();
        let holder = Holder::Node("provider".to_owned());
        let own = authority.sign(&holder, &["127.0.0.1".to_owned()], LIFE).unwrap();
        let [ca_path, certificate, key] = ["ca.crt", "crt", "key"].map(|name| folder.path().join(name));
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
                connection.stream.write_all(answer.as_bytes()).await.unwrap();
                connection.stream.flush().await.unwrap();
                open.push(connection);
            }
        });
        Self { folder, port }
    }

    fn ca(&self) -> PathBuf {
        self.folder.path().join("ca.crt")
    }

    async fn read(&self, ca: PathBuf) -> Result<Vec<u8>, String> {
        let address = format!("https://127.0.0.1:{}/keys?v=1", self.port);
        let website = HttpsResource::new(&address, Some(ca)).unwrap();
        let read = website.read(BYTES_MAX, Duration::from_secs(2)).await;
        read.map_err(|error| error.to_string())
    }
}

fn answer(status: &str, body: &str) -> String {
    format!(
        "HTTP/1.1 {status}\r\nLocation: http://127.0.0.1/\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

#[tokio::test]
async fn a_document_comes_whole_or_with_the_reason_why_not() {
    let server = Server::that_answers(answer("200 OK", "{}")).await;
    assert_eq!(server.read(server.ca()).await.unwrap(), b"{}");
    let other = Server::that_answers(String::new()).await;
    let refused = server.read(other.ca()).await.unwrap_err();
    assert!(refused.contains("certificate"), "{refused}");

    for (answer, told) in [
        (answer("302 Found", ""), "redirections are not followed"),
        (answer("404 Not Found", ""), "404"),
        (
            answer("200 OK", &"x".repeat(BYTES_MAX + 1)),
            "length limit exceeded",
        ),
        (
            "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{}".to_owned(),
            "within 2s",
        ),
        ("nonsense\r\n\r\n".to_owned(), "invalid HTTP"),
    ] {
        let server = Server::that_answers(answer).await;
        let refused = server.read(server.ca()).await.unwrap_err();
        assert!(refused.contains(told), "{refused}");
    }
}

#[test]
fn only_https_addresses_of_a_host_are_taken() {
    for address in [
        "http://id.example.org/keys",
        "file:///etc/passwd",
        "https://",
        "id.example.org/keys",
        "/keys",
        "",
    ] {
        let refused = HttpsResource::new(address, None).unwrap_err().to_string();
        assert!(refused.contains(address), "{refused}");
    }
    let refused = HttpsResource::new("https://ada:secret@id.example.org/keys", None).unwrap_err();
    assert!(!refused.to_string().contains("secret"), "{refused}");
    assert!(HttpsResource::new("https://id.example.org/keys", None).is_ok());
}
