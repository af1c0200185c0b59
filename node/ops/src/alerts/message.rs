//! Builds the headers and body of alert notifications.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use covey_files::format_timestamp;
use covey_runtime::config::{AlertFormat, Receiver, ReceiverAuth};
use covey_runtime::context::Context;
use covey_state::Timestamp;
use covey_state::monitoring::alerting::{AlertInstance, AlertRuleState, Urgency};
use covey_state::time_span::MINUTE;
use ring::hmac;
use serde_json::{Value as Json, json};

/// Alertmanager resolves an alert after this long without an update. Like Prometheus, Covey resends alerts periodically, and
/// Alertmanager applies its own repeat rules.
const ALERTMANAGER_RESOLVE_TIMEOUT: i64 = 5 * MINUTE;

/// Marks a Standard Webhooks secret, whose key is base64-encoded.
const SECRET_PREFIX: &str = "whsec_";

/// The content of an alert notification.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Message {
    /// Stable across retries and repeats.
    pub(super) id: String,
    pub(super) cluster: String,
    pub(super) rule: String,
    pub(super) urgency: Urgency,
    pub(super) subject: String,
    pub(super) raised: AlertInstance,
    repeat_micros: i64,
    labels: BTreeMap<String, String>,
    /// The base URL of this node's web UI.
    node_url: String,
}

/// HTTP headers and body.
pub(super) type Payload = (Vec<(&'static str, String)>, Vec<u8>);

impl Message {
    pub(super) fn new(
        context: &Context,
        rule_state: &AlertRuleState,
        (subject, raised): (&String, &AlertInstance),
    ) -> Self {
        let catalog = context.control.current();
        let cluster = catalog.cluster.as_ref().map_or("", |cluster| &cluster.name);
        let scheme = if context.config.tls.is_some() { "https" } else { "http" };
        Self {
            id: rule_state.id_of(subject, raised),
            cluster: cluster.to_owned(),
            rule: rule_state.rule.name.clone(),
            urgency: rule_state.rule.urgency,
            subject: subject.clone(),
            raised: raised.clone(),
            repeat_micros: rule_state.rule.repeat_micros,
            labels: rule_state.rule.labels.clone(),
            node_url: format!("{scheme}://{}", context.config.api_advertise),
        }
    }

    /// The id by which receivers drop duplicates. An alert, each of its reminders and its resolution have different ones. It depends
    /// only on the time, so that a new leader resends a notification under the same id.
    pub(super) fn delivery_id(&self, now: Timestamp) -> String {
        let age = now.micros().saturating_sub(self.raised.since.micros());
        match (self.raised.ended, age / self.repeat_micros.max(1)) {
            (Some(_), _) => format!("{}-end", self.id),
            (None, ..=0) => self.id.clone(),
            (None, reminder) => format!("{}-{reminder}", self.id),
        }
    }

    /// The page of the web UI that shows the alert's subject.
    fn link(&self, to: &Receiver) -> String {
        let base = to
            .ui_url
            .as_deref()
            .unwrap_or(&self.node_url)
            .trim_end_matches('/');
        let deployment = self
            .subject
            .strip_prefix("deployment/")
            .and_then(|name| name.split('@').next());
        match (
            deployment,
            self.raised.details.contains_key("window_start_micros"),
        ) {
            (Some(name), true) => format!("{base}/#/drift/{name}"),
            (Some(name), false) => format!("{base}/#/deployments/{name}"),
            (None, _) => format!("{base}/#/"),
        }
    }

    /// The custom labels of the receiver and the rule.
    fn custom_labels(&self, to: &Receiver) -> BTreeMap<String, String> {
        to.labels.clone().into_iter().chain(self.labels.clone()).collect()
    }

    /// The alert in the receiver's format, signed if the receiver has a secret.
    pub(super) fn payload(&self, to: &Receiver, now: Timestamp) -> Payload {
        let body = match to.format {
            AlertFormat::Webhook => self.for_webhook(to),
            AlertFormat::Alertmanager => self.for_alertmanager(to, now),
            AlertFormat::Slack | AlertFormat::Email => self.for_slack(to),
        };
        let body = body.to_string().into_bytes();
        let mut headers = Vec::new();
        if let Some(auth) = &to.auth {
            let value = match auth {
                ReceiverAuth::Basic(login) => format!("Basic {}", STANDARD.encode(login)),
                ReceiverAuth::Bearer(token) => format!("Bearer {token}"),
            };
            headers.push(("authorization", value));
        }
        if to.format == AlertFormat::Webhook {
            let id = self.delivery_id(now);
            let seconds = now.micros() / 1_000_000;
            if let Some(secret) = &to.secret {
                headers.push(("webhook-signature", signature(secret, &id, seconds, &body)));
            }
            headers.push(("webhook-id", id));
            headers.push(("webhook-timestamp", seconds.to_string()));
        }
        (headers, body)
    }

    /// The alert as an email subject and body.
    pub(super) fn mail(&self, to: &Receiver) -> (String, String) {
        let Self {
            id,
            cluster,
            rule,
            subject,
            raised,
            ..
        } = self;
        let (state, until) = match raised.ended {
            Some(ended) => ("resolved", format!(" until {}", format_timestamp(ended.micros()))),
            None => (self.severity(), String::new()),
        };
        let since = format_timestamp(raised.since.micros());
        let text = format!(
            "{subject}: {}\n\nSince {since}{until}.\nAlert {id} of rule {rule}.\n{}\n",
            raised.what,
            self.link(to)
        );
        (format!("[{cluster}] {rule} {state}: {subject}"), text)
    }

    const fn severity(&self) -> &'static str {
        match self.urgency {
            Urgency::Warning => "warning",
            Urgency::Critical => "critical",
        }
    }

    fn for_webhook(&self, to: &Receiver) -> Json {
        json!({
            "id": self.id,
            "state": if self.raised.ended.is_some() { "ended" } else { "raised" },
            "rule": self.rule,
            "severity": self.severity(),
            "subject": self.subject,
            "what": self.raised.what,
            "cluster": self.cluster,
            "since": format_timestamp(self.raised.since.micros()),
            "ended": self.raised.ended.map(|ended| format_timestamp(ended.micros())),
            "labels": self.custom_labels(to),
            "details": self.raised.details,
            "url": self.link(to),
        })
    }

    fn for_alertmanager(&self, to: &Receiver, now: Timestamp) -> Json {
        let ends = self
            .raised
            .ended
            .unwrap_or(now.plus_micros(ALERTMANAGER_RESOLVE_TIMEOUT));
        let mut labels = self.custom_labels(to);
        let own = [
            ("alertname", self.rule.as_str()),
            ("severity", self.severity()),
            ("subject", self.subject.as_str()),
            ("cluster", self.cluster.as_str()),
        ];
        labels.extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
        // Details change while an alert fires, and a changed label would make it another alert.
        let mut annotations = self.raised.details.clone();
        annotations.insert("summary".to_owned(), self.raised.what.clone());
        annotations.insert("id".to_owned(), self.id.clone());
        json!([{
            "labels": labels,
            "annotations": annotations,
            "generatorURL": self.link(to),
            "startsAt": format_timestamp(self.raised.since.micros()),
            "endsAt": format_timestamp(ends.micros()),
        }])
    }

    fn for_slack(&self, to: &Receiver) -> Json {
        // Slack treats these characters as markup.
        let escape = |text: &str| {
            text.replace('&', "&amp;")
                .replace('<', "&lt;")
                .replace('>', "&gt;")
        };
        let state = match self.raised.ended {
            Some(_) => "resolved".to_owned(),
            None => format!("({})", self.severity()),
        };
        let text = format!(
            "*{}* {state}: {}: {} [{}]",
            self.rule, self.subject, self.raised.what, self.cluster
        );
        json!({"text": format!("{} <{}|Open>", escape(&text), escape(&self.link(to)))})
    }
}

/// The HMAC-SHA256 of id, timestamp and body, keyed with the text of the secret. A Standard Webhooks secret adds a second signature,
/// keyed with its decoded bytes.
fn signature(secret: &str, id: &str, seconds: i64, body: &[u8]) -> String {
    let mut signed = format!("{id}.{seconds}.").into_bytes();
    signed.extend_from_slice(body);
    let sign = |key: &[u8]| {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), &signed);
        format!("v1,{}", STANDARD.encode(tag))
    };
    let encoded = secret.strip_prefix(SECRET_PREFIX);
    match encoded.and_then(|key| STANDARD_NO_PAD.decode(key.trim_end_matches('=')).ok()) {
        Some(key) => format!("{} {}", sign(secret.as_bytes()), sign(&key)),
        None => sign(secret.as_bytes()),
    }
}

#[cfg(test)]
mod tests {
    use covey_tls::Webhook;

    use super::*;

    fn message(ended: Option<i64>) -> Message {
        Message {
            id: "5f".to_owned(),
            cluster: "prod".to_owned(),
            rule: "full-disks".to_owned(),
            urgency: Urgency::Critical,
            subject: "node/n1".to_owned(),
            raised: AlertInstance {
                since: Timestamp::from_micros(1_000_000),
                what: "less than <1 %".to_owned(),
                ended: ended.map(Timestamp::from_micros),
                details: BTreeMap::new(),
            },
            repeat_micros: MINUTE,
            labels: [("team".to_owned(), "risk".to_owned())].into(),
            node_url: "http://127.0.0.1:7400".to_owned(),
        }
    }

    fn receiver(format: AlertFormat) -> Receiver {
        Receiver {
            transport: covey_runtime::config::AlertTransport::Webhook(
                Webhook::new("http://127.0.0.1:1", None).unwrap(),
            ),
            format,
            secret: Some("0123456789abcdef".to_owned()),
            auth: None,
            labels: BTreeMap::new(),
            ui_url: None,
        }
    }

    fn render(message: &Message, format: AlertFormat) -> (Vec<(&'static str, String)>, Json) {
        let (headers, body) = message.payload(&receiver(format), Timestamp::from_micros(2_000_000));
        (headers, serde_json::from_slice(&body).unwrap())
    }

    #[test]
    fn webhook_is_signed_and_resolution_has_its_own_id() {
        let (headers, body) = render(&message(None), AlertFormat::Webhook);
        assert_eq!((&body["id"], &body["state"]), (&json!("5f"), &json!("raised")));
        assert!(headers.contains(&("webhook-id", "5f".to_owned())));
        let signed = signature("0123456789abcdef", "5f", 2, body.to_string().as_bytes());
        assert!(headers.contains(&("webhook-signature", signed)), "{headers:?}");
        let (headers, body) = render(&message(Some(3)), AlertFormat::Webhook);
        assert_eq!(body["state"], json!("ended"));
        assert!(headers.contains(&("webhook-id", "5f-end".to_owned())));
    }

    #[test]
    fn signature_follows_standard_webhooks() {
        // Computed with openssl: printf 'm.1.{}' | openssl dgst -sha256 -hmac key -binary | base64
        assert_eq!(
            signature("key", "m", 1, b"{}"),
            "v1,PZ/NkMlNTAuwo7eUSzj+2MvSPuobXrtxD9Jq3rZS73c="
        );
    }

    #[test]
    fn prefixed_secret_signs_with_its_text_and_with_its_decoded_bytes() {
        let both = signature("whsec_a2V5", "m", 1, b"{}");
        let (text, decoded) = both.split_once(' ').unwrap();
        assert_eq!(decoded, signature("key", "m", 1, b"{}"));
        assert_eq!(text, "v1,FdMGLPnYWzaRH85cJP3p/RyB2pRXYurkzA9ar/s5cBM=");
    }

    #[test]
    fn each_reminder_has_its_own_id() {
        let ids = [0, MINUTE, MINUTE + 1_000_000, 3 * MINUTE]
            .map(|now| message(None).delivery_id(Timestamp::from_micros(now)));
        assert_eq!(ids, ["5f", "5f", "5f-1", "5f-2"]);
    }

    #[test]
    fn alertmanager_gets_credentials_custom_labels_and_a_link() {
        let to = Receiver {
            auth: Some(ReceiverAuth::Basic("ada:pw".to_owned())),
            labels: [("team", "ops"), ("env", "eu")]
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into(),
            ui_url: Some("https://covey.example.org/".to_owned()),
            ..receiver(AlertFormat::Alertmanager)
        };
        let message = Message {
            subject: "deployment/live@2".to_owned(),
            ..message(None)
        };
        let (headers, body) = message.payload(&to, Timestamp::default());
        assert_eq!(headers, [("authorization", "Basic YWRhOnB3".to_owned())]);
        let body: Json = serde_json::from_slice(&body).unwrap();
        assert_eq!(
            (&body[0]["labels"]["team"], &body[0]["labels"]["env"]),
            (&json!("risk"), &json!("eu"))
        );
        assert_eq!(
            body[0]["generatorURL"],
            "https://covey.example.org/#/deployments/live"
        );
    }

    #[test]
    fn alerts_render_for_alertmanager_slack_and_email() {
        let (headers, body) = render(&message(None), AlertFormat::Alertmanager);
        assert_eq!(headers, []);
        assert_eq!(body[0]["labels"]["alertname"], json!("full-disks"));
        assert_eq!(
            body[0]["endsAt"],
            json!(format_timestamp(2_000_000 + ALERTMANAGER_RESOLVE_TIMEOUT))
        );
        let (_, body) = render(&message(Some(3)), AlertFormat::Slack);
        let text = body["text"].as_str().unwrap();
        assert!(text.contains("resolved") && text.contains("&lt;1 %"), "{text}");
        let (subject, text) = message(None).mail(&receiver(AlertFormat::Email));
        assert_eq!(subject, "[prod] full-disks critical: node/n1");
        assert!(
            text.starts_with("node/n1: less than <1 %") && text.contains("Alert 5f"),
            "{text}"
        );
    }
}
