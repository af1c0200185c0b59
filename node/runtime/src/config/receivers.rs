//! Alert receivers, which the node's operator defines in a file:
//!
//! ```yaml
//! oncall:
//!   url: https://hooks.example.org/covey
//!   secret: 5f3c…
//! alertmanager:
//!   url: http://127.0.0.1:9093/api/v2/alerts
//!   format: alertmanager
//! ```
//!
//! Invariant: a node sends alerts only to these addresses, regardless of the alert rules.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use covey_state::monitoring::alerting::check_label_name;
use covey_tls::Webhook;
use serde::Deserialize;

use super::mail::Mail;
use crate::error::{Failure, chain};

/// The minimum length of a signing secret.
const SECRET_BYTES_MIN: usize = 16;

/// The receivers by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Receivers(Arc<BTreeMap<String, Receiver>>);

/// An alert destination and its format.
#[derive(Clone, PartialEq, Eq)]
pub struct Receiver {
    /// The destination.
    pub transport: AlertTransport,
    /// The payload format.
    pub format: AlertFormat,
    /// The signing secret, if any.
    pub secret: Option<String>,
    /// The credentials for an HTTP destination.
    pub auth: Option<ReceiverAuth>,
    /// Labels that are added to every alert, unless its rule has one of the same name.
    pub labels: BTreeMap<String, String>,
    /// The base URL of links to the web UI; by default the sending node's address.
    pub ui_url: Option<String>,
}

/// HTTP credentials.
#[derive(Clone, PartialEq, Eq)]
pub enum ReceiverAuth {
    /// Basic authentication, as `USER:PASSWORD`.
    Basic(String),
    /// A bearer token.
    Bearer(String),
}

/// How alerts get to a receiver.
#[derive(Clone, PartialEq, Eq)]
pub enum AlertTransport {
    /// An HTTP webhook.
    Webhook(Webhook),
    /// Email.
    Mail(Box<Mail>),
}

/// The payload format of an alert.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AlertFormat {
    /// Covey's JSON format, with Standard Webhooks headers.
    #[default]
    Webhook,
    /// What Prometheus sends to Alertmanager.
    Alertmanager,
    /// A message for Slack-compatible incoming webhooks.
    Slack,
    /// A plain-text email.
    Email,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ReceiverConfig {
    url: String,
    #[serde(default)]
    format: AlertFormat,
    secret: Option<String>,
    ca: Option<PathBuf>,
    user: Option<String>,
    from: Option<String>,
    #[serde(default)]
    to: Vec<String>,
    password: Option<String>,
    token: Option<String>,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    ui_url: Option<String>,
}

impl fmt::Debug for Receiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Receiver({:?})", self.format)
    }
}

impl ReceiverConfig {
    /// Validates the receiver. The error describes the invalid setting.
    fn validate(self) -> Result<Receiver, String> {
        let format = self.format;
        self.check_labels_and_link()?;
        if format == AlertFormat::Email {
            if self.password.is_some() || self.token.is_some() {
                return Err(
                    "`password` or `token` with `format: email`, whose password is `secret`".to_owned(),
                );
            }
            let mail = Mail::new(&self.url, self.ca, (self.user, self.secret), (self.from, self.to))?;
            let transport = AlertTransport::Mail(Box::new(mail));
            let secret = None;
            return Ok(Receiver {
                transport,
                format,
                secret,
                auth: None,
                labels: self.labels,
                ui_url: self.ui_url,
            });
        }
        let auth = self.auth()?;
        if self.from.is_some() || !self.to.is_empty() {
            return Err("`from` or `to` without `format: email`".to_owned());
        }
        let webhook = Webhook::new(&self.url, self.ca);
        let transport = AlertTransport::Webhook(
            webhook.map_err(|error| format!("an unusable `url` ({})", chain(&error)))?,
        );
        let secret = self.secret;
        if secret
            .as_ref()
            .is_some_and(|secret| secret.len() < SECRET_BYTES_MIN)
        {
            return Err(format!(
                "a `secret` of fewer than {SECRET_BYTES_MIN} characters (generate one with `openssl rand -hex 32`)"
            ));
        }
        Ok(Receiver {
            transport,
            format,
            secret,
            auth,
            labels: self.labels,
            ui_url: self.ui_url,
        })
    }

    fn auth(&self) -> Result<Option<ReceiverAuth>, String> {
        let is_token = |token: &str| !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
        match (&self.user, &self.password, &self.token) {
            (None, None, None) => Ok(None),
            (Some(user), Some(_), None) if user.contains(':') => Err("a `user` that contains `:`".to_owned()),
            (Some(user), Some(password), None) => Ok(Some(ReceiverAuth::Basic(format!("{user}:{password}")))),
            (None, None, Some(token)) if is_token(token) => Ok(Some(ReceiverAuth::Bearer(token.clone()))),
            (None, None, Some(_)) => {
                Err("a `token` that is empty or not printable ASCII without spaces".to_owned())
            }
            _ => Err("credentials other than `user` with `password`, or `token`".to_owned()),
        }
    }

    fn check_labels_and_link(&self) -> Result<(), String> {
        for name in self.labels.keys() {
            check_label_name(name).map_err(|reason| format!("an invalid label ({reason})"))?;
        }
        if !self.labels.is_empty() && matches!(self.format, AlertFormat::Slack | AlertFormat::Email) {
            return Err("`labels`, which only the formats webhook and alertmanager have".to_owned());
        }
        match &self.ui_url {
            Some(url) if Webhook::new(url, None).is_err() => {
                Err("a `ui_url` that is not an HTTP or HTTPS URL".to_owned())
            }
            Some(_) | None => Ok(()),
        }
    }
}

impl Receivers {
    /// Reads the receivers file. Without one there are no receivers.
    pub(super) fn open(path: Option<&Path>) -> Result<Self, Failure> {
        let Some(path) = path else {
            return Ok(Self::default());
        };
        let invalid =
            |reason: String| Failure::invalid("alert-receivers", format!("`{}` {reason}", path.display()));
        let text =
            std::fs::read_to_string(path).map_err(|error| invalid(format!("cannot be read: {error}")))?;
        Self::parse(&text).map_err(invalid)
    }

    fn parse(text: &str) -> Result<Self, String> {
        // The parser's error quotes the input, which contains secrets.
        let config: BTreeMap<String, ReceiverConfig> = serde_saphyr::from_str(text).map_err(|_| {
            "is not valid: expected receiver names, each with `url` and optionally `format` (webhook, alertmanager, slack or email), \
             `secret`, `ca`, `user`, `password`, `token`, `labels` and `ui_url`; for email also `from` and `to`"
                .to_owned()
        })?;
        let receivers = config.into_iter().map(|(name, config)| {
            let receiver = config
                .validate()
                .map_err(|problem| format!("has {problem} at receiver `{name}`"))?;
            Ok((name, receiver))
        });
        Ok(Self(Arc::new(receivers.collect::<Result<_, String>>()?)))
    }

    /// The receiver with this name.
    pub fn get(&self, name: &str) -> Option<&Receiver> {
        self.0.get(name)
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receivers_are_read_and_their_secrets_are_never_shown() {
        let text = "a:\n  url: http://127.0.0.1:1/path-of-a\n  secret: 0123456789abcdef\nb:\n  url: https://b.example.org/x\n  format: slack\n";
        let receivers = Receivers::parse(text).unwrap();
        assert_eq!(receivers.names().collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(receivers.get("b").unwrap().format, AlertFormat::Slack);
        let debug = format!("{receivers:?}");
        assert!(
            !debug.contains("0123456789") && !debug.contains("path-of-a"),
            "{debug}"
        );
    }

    #[test]
    fn invalid_file_is_rejected_without_revealing_secrets() {
        for (text, part) in [
            ("a:\n  url: ftp://x\n", "receiver `a`"),
            ("a:\n  url: http://x\n  secret: short\n", "openssl"),
            (
                "a:\n  url: smtp://ada:secret-place@x\n  format: email\n",
                "smtp://HOST:PORT",
            ),
            (
                "a:\n  url: smtp://x\n  format: email\n  from: a@x.org\n  to: [b]\n",
                "`b`",
            ),
            (
                "a:\n  url: http://x\n  password: secret-place\n",
                "`user` with `password`",
            ),
            ("a:\n  url: http://x\n  token: secret-place 2\n", "`token`"),
            ("a:\n  url: http://x\n  labels: {severity: low}\n", "`severity`"),
            ("a:\n  url: http://x\n  ui_url: covey\n", "`ui_url`"),
            ("a:\n  uri: http://secret-place\n", "each with `url`"),
        ] {
            let message = Receivers::parse(text).unwrap_err();
            assert!(
                message.contains(part) && !message.contains("secret-place"),
                "{message}"
            );
        }
    }
}
