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
        if format == AlertFormat::Email {
            let mail = Mail::new(
                (&self.url, self.ca),
                (self.user, self.secret),
                (self.from, self.to),
            )?;
            let (transport, secret) = (AlertTransport::Mail(Box::new(mail)), None);
            return Ok(Receiver {
                transport,
                format,
                secret,
            });
        }
        if self.user.is_some() || self.from.is_some() || !self.to.is_empty() {
            return Err("`user`, `from` or `to` without `format: email`".to_owned());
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
        })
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
             `secret` and `ca`; for email also `from`, `to` and `user`"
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

    /// The names of all receivers.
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
