//! A local webhook receiver that records alert notifications.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use covey_testkit::nodes::until;
use serde_json::Value as Json;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

/// The receiver's name in alert rules.
pub(crate) const NAME: &str = "oncall";

/// The receiver and its configuration file.
pub(crate) struct Receiver {
    came: Arc<Mutex<Vec<Letter>>>,
    folder: TempDir,
}

/// A received notification.
#[derive(Debug, Clone)]
pub(crate) struct Letter {
    /// The deduplication header.
    pub(crate) id: String,
    pub(crate) is_signed: bool,
    pub(crate) body: Json,
}

impl Receiver {
    pub(crate) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let folder = tempfile::tempdir().unwrap();
        let named = format!("{NAME}:\n  url: http://{address}/alerts\n  secret: 0123456789abcdef\n");
        std::fs::write(folder.path().join("receivers.yaml"), named).unwrap();
        let came = Arc::<Mutex<Vec<Letter>>>::default();
        let kept = Arc::clone(&came);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                // A killed node may disconnect mid-request.
                if let Some(letter) = take(stream).await {
                    kept.lock().unwrap().push(letter);
                }
            }
        });
        Self { came, folder }
    }

    /// The file for `--alert-receivers`.
    pub(crate) fn file(&self) -> PathBuf {
        self.folder.path().join("receivers.yaml")
    }

    /// Waits for `count` notifications with this subject and state, and returns them.
    pub(crate) async fn letters(&self, subject: &str, state: &str, count: usize) -> Vec<Letter> {
        let is_meant = |letter: &&Letter| letter.body["subject"] == subject && letter.body["state"] == state;
        until(&format!("{count} notifications report that {subject} is {state}"), || {
            let came = self.came.lock().unwrap();
            let meant: Vec<Letter> = came.iter().filter(is_meant).cloned().collect();
            std::future::ready((meant.len() >= count).then_some(meant))
        })
        .await
    }
}

/// Reads a request and responds to it.
async fn take(mut stream: TcpStream) -> Option<Letter> {
    let mut request = Vec::new();
    let (head, body_at) = loop {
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
            .find(|(known, _)| *known == name)
            .map(|(_, value)| value.to_owned())
    };
    let bytes: usize = header("content-length")?.parse().ok()?;
    while request.len() < body_at + bytes {
        if stream.read_buf(&mut request).await.ok()? == 0 {
            return None;
        }
    }
    let answer = "HTTP/1.1 204 No Content\r\n\r\n";
    stream.write_all(answer.as_bytes()).await.ok()?;
    Some(Letter {
        id: header("webhook-id")?,
        is_signed: header("webhook-signature").is_some(),
        body: serde_json::from_slice(&request[body_at..]).ok()?,
    })
}
