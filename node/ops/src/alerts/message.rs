//! Builds the headers and body of alert notifications. Pure.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use covey_files::format_timestamp;
use covey_runtime::config::{AlertFormat, Receiver};
use covey_state::Timestamp;
use covey_state::alerting::{AlertInstance, AlertRuleState, Urgency};
use covey_state::window::MINUTE;
use ring::hmac;
use serde_json::{Value as Json, json};

/// Alertmanager resolves an alert after this long without an update. Like Prometheus, Covey resends alerts periodically, and
/// Alertmanager applies its own repeat rules.
const ALERTMANAGER_RESOLVE_TIMEOUT: i64 = 5 * MINUTE;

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
}

/// HTTP headers and body.
pub(super) type Payload = (Vec<(&'static str, String)>, Vec<u8>);

impl Message {
    pub(super) fn new(
        rule_state: &AlertRuleState,
        (subject, raised): (&String, &AlertInstance),
        cluster: &str,
    ) -> Self {
        Self {
            id: rule_state.id_of(subject, raised),
            cluster: cluster.to_owned(),
            rule: rule_state.rule.name.clone(),
            urgency: rule_state.rule.urgency,
            subject: subject.clone(),
            raised: raised.clone(),
        }
    }

    /// The alert in the receiver's format, signed if the receiver has a secret.
    pub(super) fn payload(&self, to: &Receiver, now: Timestamp) -> Payload {
        let body = match to.format {
            AlertFormat::Webhook => self.for_webhook(),
            AlertFormat::Alertmanager => self.for_alertmanager(now),
            AlertFormat::Slack | AlertFormat::Email => self.for_slack(),
        };
        let body = body.to_string().into_bytes();
        let mut headers = Vec::new();
        if to.format == AlertFormat::Webhook {
            // An alert and its resolution have different message ids.
            let end = if self.raised.ended.is_some() { "-end" } else { "" };
            let (id, seconds) = (format!("{}{end}", self.id), now.micros() / 1_000_000);
            if let Some(secret) = &to.secret {
                headers.push(("webhook-signature", signature(secret, &id, seconds, &body)));
            }
            headers.push(("webhook-id", id));
            headers.push(("webhook-timestamp", seconds.to_string()));
        }
        (headers, body)
    }

    /// The alert as an email subject and body.
    pub(super) fn mail(&self) -> (String, String) {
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
            "{subject}: {}\n\nSince {since}{until}.\nAlert {id} of rule {rule}.\n",
            raised.what
        );
        (format!("[{cluster}] {rule} {state}: {subject}"), text)
    }

    const fn severity(&self) -> &'static str {
        match self.urgency {
            Urgency::Warning => "warning",
            Urgency::Critical => "critical",
        }
    }

    fn for_webhook(&self) -> Json {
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
        })
    }

    fn for_alertmanager(&self, now: Timestamp) -> Json {
        let ends = self
            .raised
            .ended
            .unwrap_or(now.plus_micros(ALERTMANAGER_RESOLVE_TIMEOUT));
        json!([{
            "labels": {
                "alertname": self.rule,
                "severity": self.severity(),
                "subject": self.subject,
                "cluster": self.cluster,
            },
            "annotations": {"summary": self.raised.what, "id": self.id},
            "startsAt": format_timestamp(self.raised.since.micros()),
            "endsAt": format_timestamp(ends.micros()),
        }])
    }

    fn for_slack(&self) -> Json {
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
        json!({"text": escape(&text)})
    }
}

/// The Standard Webhooks signature: HMAC-SHA256 over id, timestamp and body.
fn signature(secret: &str, id: &str, seconds: i64, body: &[u8]) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    let mut signed = format!("{id}.{seconds}.").into_bytes();
    signed.extend_from_slice(body);
    format!("v1,{}", STANDARD.encode(hmac::sign(&key, &signed)))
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
            },
        }
    }

    fn render(message: &Message, format: AlertFormat) -> (Vec<(&'static str, String)>, Json) {
        let to = Receiver {
            transport: covey_runtime::config::AlertTransport::Webhook(
                Webhook::new("http://127.0.0.1:1", None).unwrap(),
            ),
            format,
            secret: Some("0123456789abcdef".to_owned()),
        };
        let (headers, body) = message.payload(&to, Timestamp::from_micros(2_000_000));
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
        let (subject, text) = message(None).mail();
        assert_eq!(subject, "[prod] full-disks critical: node/n1");
        assert!(
            text.starts_with("node/n1: less than <1 %") && text.contains("Alert 5f"),
            "{text}"
        );
    }
}
