//! The authorization code flow with a redirect to this machine (RFC 8252), for terminals if the provider has no device grant.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use openidconnect::url::form_urlencoded;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::{Client, CodeGrant};
use crate::error::{Error, printable};
use crate::tokens::Tokens;

/// How long the user may take to log in.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(300);
/// The limits of the browser's connections, some of which it opens without sending a request.
const CONNECTIONS_MAX: usize = 16;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_BYTES_MAX: u64 = 64 << 10;

type Query = BTreeMap<String, String>;

impl Client {
    /// Runs a login that returns to `http://localhost:PORT/`. `prompt` shows the provider's login page to the user.
    ///
    /// # Errors
    /// If the port is in use, or the user declines or takes too long.
    pub async fn log_in_on_loopback(&self, port: u16, prompt: fn(&str)) -> Result<Tokens, Error> {
        let unusable = |error: std::io::Error| {
            Error::Invalid(format!(
                "cannot receive the login on port {port} (--redirect-port): {error}"
            ))
        };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))
            .await
            .map_err(unusable)?;
        let bound = listener.local_addr().map_err(unusable)?.port();
        let redirect_uri = format!("http://localhost:{bound}/");
        let started = self.authorize(&redirect_uri).await?;
        prompt(&started.url);
        let received = timeout(LOGIN_TIMEOUT, await_redirect(listener, &started.state)).await;
        let expired = |_| Error::Rejected(format!("no login was confirmed within {LOGIN_TIMEOUT:?}"));
        let mut query = received.map_err(expired)?.map_err(unusable)?;
        let Some(code) = query.remove("code") else {
            let reason = query.get("error_description").or_else(|| query.get("error"));
            return Err(Error::Rejected(printable(
                reason.map_or("it returned no code", String::as_str),
            )));
        };
        let grant = CodeGrant {
            code,
            redirect_uri,
            nonce: started.nonce,
            verifier: started.verifier,
        };
        self.redeem(grant).await
    }
}

/// The query of the first request that has this login's `state`.
async fn await_redirect(listener: TcpListener, state: &str) -> std::io::Result<Query> {
    let mut requests = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if requests.len() < CONNECTIONS_MAX => {
                requests.push(timeout(REQUEST_TIMEOUT, respond(accepted?.0, state)));
            }
            Some(handled) = requests.next() => {
                if let Ok(Some(query)) = handled {
                    return Ok(query);
                }
            }
        }
    }
}

async fn respond(mut stream: TcpStream, state: &str) -> Option<Query> {
    let (reader, mut writer) = stream.split();
    let mut lines = BufReader::new(reader.take(REQUEST_BYTES_MAX)).lines();
    let request = lines.next_line().await.ok()??;
    // Closing a connection with unread headers would reset it.
    while lines
        .next_line()
        .await
        .is_ok_and(|line| line.is_some_and(|header| !header.is_empty()))
    {}
    let encoded = request.split(' ').nth(1)?.strip_prefix("/?").unwrap_or_default();
    let query: Query = form_urlencoded::parse(encoded.as_bytes()).into_owned().collect();
    let is_redirect = query.get("state").map(String::as_str) == Some(state);
    let (status, body) = if is_redirect {
        ("200 OK", "Close this tab and return to the terminal.")
    } else {
        ("404 Not Found", "This request is not part of the current login.")
    };
    let response = format!(
        "HTTP/1.1 {status}\r\ncontent-type: text/plain\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
        body.len()
    );
    // The login does not depend on the browser showing this page.
    let _ = writer.write_all(response.as_bytes()).await;
    is_redirect.then_some(query)
}
