//! A minimal HTTP/1.1 client, so that tests do not depend on any client library's behavior.

use serde_json::Value as Json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// An HTTP response from a node.
#[derive(Debug)]
pub struct HttpResponse {
    /// The HTTP status code.
    pub status: u16,
    /// The headers, in lower case.
    head: String,
    pub body: Vec<u8>,
}

impl HttpResponse {
    /// The value of a header; empty if there is none.
    pub fn header(&self, name: &str) -> &str {
        let values = self.head.lines().filter_map(|line| line.split_once(": "));
        let mut values = values.filter(|(key, _)| *key == name);
        values.next().map_or("", |(_, value)| value)
    }

    /// The body, which must be JSON.
    pub fn json(&self) -> Json {
        assert_eq!(self.header("content-type"), "application/json", "{self:?}");
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

/// Sends a request such as `POST /path` with these headers, one per line.
pub async fn send(address: &str, request: &str, headers: &str, body: &[u8]) -> HttpResponse {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let length = body.len();
    let headers = headers.trim().lines().map(|line| format!("{}\r\n", line.trim()));
    let headers: String = headers.collect();
    let head = format!(
        "{request} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n{headers}Content-Length: {length}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(body).await.unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.unwrap();
    let end = response
        .windows(4)
        .position(|window| window == b"\r\n\r\n")
        .unwrap();
    let head = String::from_utf8(response[..end].to_vec())
        .unwrap()
        .to_lowercase();
    assert!(
        !head.contains("transfer-encoding"),
        "expected a fixed-length response: {head}"
    );
    HttpResponse {
        status: head.split(' ').nth(1).unwrap().parse().unwrap(),
        head,
        body: response.split_off(end + 4),
    }
}

/// Calls an API method with a JSON body.
pub async fn call(address: &str, method: &str, json: &Json) -> HttpResponse {
    let headers = "Content-Type: application/json";
    send(
        address,
        &format!("POST /{method}"),
        headers,
        json.to_string().as_bytes(),
    )
    .await
}
