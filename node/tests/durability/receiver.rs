//! A local webhook receiver that records alert notifications.

use std::path::PathBuf;
use std::sync::Arc;

use covey_testkit::nodes::until;
use parking_lot::Mutex;
use serde_json::Value as Json;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

/// The receiver's name in alert rules.
pub(crate) const NAME: &str = "oncall";

/// The receiver and its configuration file.
pub(crate) struct Receiver {
    received: Arc<Mutex<Vec<WebhookNotification>>>,
    directory: TempDir,
}

/// A received notification.
#[derive(Debug, Clone)]
pub(crate) struct WebhookNotification {
    /// The deduplication header.
    pub(crate) id: String,
    pub(crate) is_signed: bool,
    pub(crate) body: Json,
}

impl Receiver {
    pub(crate) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let directory = tempfile::tempdir().unwrap();
        let config = format!("{NAME}:\n  url: http://{address}/alerts\n  secret: 0123456789abcdef\n");
        std::fs::write(directory.path().join("receivers.yaml"), config).unwrap();
        let received = Arc::<Mutex<Vec<WebhookNotification>>>::default();
        let sink = Arc::clone(&received);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                // A killed node may disconnect mid-request.
                if let Some(notification) = handle_request(stream).await {
                    sink.lock().push(notification);
                }
            }
        });
        Self { received, directory }
    }

    /// The file for `--alert-receivers`.
    pub(crate) fn file(&self) -> PathBuf {
        self.directory.path().join("receivers.yaml")
    }

    /// Waits for `count` notifications with this subject and state, and returns them.
    pub(crate) async fn wait_for(
        &self,
        subject: &str,
        state: &str,
        count: usize,
    ) -> Vec<WebhookNotification> {
        let is_match = |notification: &&WebhookNotification| {
            notification.body["subject"] == subject && notification.body["state"] == state
        };
        until(
            &format!("{count} notifications report that {subject} is {state}"),
            || {
                let received = self.received.lock();
                let matching: Vec<WebhookNotification> = received.iter().filter(is_match).cloned().collect();
                std::future::ready((matching.len() >= count).then_some(matching))
            },
        )
        .await
    }
}

/// Reads a request and responds to it.
async fn handle_request(mut stream: TcpStream) -> Option<WebhookNotification> {
    let mut request = Vec::new();
    let (head, body_offset) = loop {
        let text = String::from_utf8_lossy(&request).into_owned();
        if let Some(end) = text.find("\r\n\r\n") {
            break (text[..end].to_lowercase(), end + 4);
        }
        if stream.read_buf(&mut request).await.ok()? == 0 {
            return None;
        }
    };
    let header = |name: &str| {
        let mut lines = head.lines().filter_map(|line| line.split_once(": "));
        lines
            .find(|(key, _)| *key == name)
            .map(|(_, value)| value.to_owned())
    };
    let bytes: usize = header("content-length")?.parse().ok()?;
    while request.len() < body_offset + bytes {
        if stream.read_buf(&mut request).await.ok()? == 0 {
            return None;
        }
    }
    let response = "HTTP/1.1 204 No Content\r\n\r\n";
    stream.write_all(response.as_bytes()).await.ok()?;
    Some(WebhookNotification {
        id: header("webhook-id")?,
        is_signed: header("webhook-signature").is_some(),
        body: serde_json::from_slice(&request[body_offset..]).ok()?,
    })
}
