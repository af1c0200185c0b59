//! A minimal keep-alive HTTP client, sufficient for the Feast server.

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::target::RESPONSE_TIMEOUT;

/// A connection.
pub(crate) struct Http {
    address: String,
    stream: BufReader<TcpStream>,
}

impl Http {
    /// Connects to an address such as `127.0.0.1:6566`.
    pub(crate) async fn connect(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self {
            address: address.to_owned(),
            stream: BufReader::new(stream),
        })
    }

    /// Posts a JSON object and returns the response body. Fails unless the status is 200.
    pub(crate) async fn post(&mut self, path: &str, body: &str) -> Result<Vec<u8>> {
        let result = timeout(RESPONSE_TIMEOUT, self.exchange(path, body)).await;
        result.with_context(|| format!("{path} timed out"))?
    }

    async fn exchange(&mut self, path: &str, body: &str) -> Result<Vec<u8>> {
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: {}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            self.address,
            body.len()
        );
        self.stream.write_all(request.as_bytes()).await?;
        let mut status = String::new();
        self.stream.read_line(&mut status).await?;
        let mut length = None;
        loop {
            let mut line = String::new();
            self.stream.read_line(&mut line).await?;
            let Some((name, value)) = line.split_once(':') else {
                break;
            };
            if name.eq_ignore_ascii_case("content-length") {
                length = Some(value.trim().parse()?);
            }
        }
        let mut body =
            vec![0; length.with_context(|| format!("{path} returned {status:?} without Content-Length"))?];
        self.stream.read_exact(&mut body).await?;
        let is_success = status.split(' ').nth(1) == Some("200");
        ensure!(
            is_success,
            "{path} returned {}: {}",
            status.trim(),
            String::from_utf8_lossy(&body)
        );
        Ok(body)
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn connection_is_reused_and_errors_include_status_and_body() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let responses = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}\
                       HTTP/1.1 404 Not Found\r\ncontent-length: 7\r\n\r\nunknown";
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(responses.as_bytes()).await.unwrap();
            stream
        });
        let mut http = Http::connect(&address).await.unwrap();
        assert_eq!(http.post("/features", "{}").await.unwrap(), b"{}");
        let error = http.post("/features", "{}").await.unwrap_err().to_string();
        assert!(error.contains("404") && error.contains("unknown"), "{error}");
        server.await.unwrap();
    }
}
