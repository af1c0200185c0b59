//! Sends notifications, and keeps alerts firing in Alertmanager while the control group has no quorum.

use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::config::{AlertFormat, AlertTransport};
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::group_client::{collect, same_kind};
use covey_state::monitoring::alerting::AlertRuleState;
use covey_state::{Digest, GroupId, Key, Timestamp};
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::message::Message;
use super::{RULES_MAX, read_rules, rule_states};

/// The timeout for a receiver's response.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest `Retry-After` that is honored.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60 * 60);
/// How often a node with firing alerts for Alertmanager checks for a quorum.
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The quorum counts as lost if a read takes longer.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of a delivery attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Delivered,
    /// It failed. The receiver may have requested a pause.
    Failed(Option<Duration>),
}

/// Sends an alert to one receiver, and logs a failure.
pub(super) async fn deliver(context: &Context, name: &str, message: &Message) -> Outcome {
    let Some(receiver) = context.config.receivers.get(name) else {
        return Outcome::Failed(None);
    };
    let now = context.clock.now();
    let (reason, retry_after) = match &receiver.transport {
        AlertTransport::Webhook(webhook) => {
            let (headers, body) = message.payload(receiver, now);
            let headers = headers.into_iter().filter_map(|(name, value)| {
                let value = HeaderValue::try_from(value).ok()?;
                Some((HeaderName::from_static(name), value))
            });
            let headers: HeaderMap = headers.collect();
            match webhook.send(headers, body, SEND_TIMEOUT).await {
                Ok(()) => return Outcome::Delivered,
                Err(error) => (chain(&error), error.retry_after),
            }
        }
        AlertTransport::Mail(mail) => {
            // Each receiver's email has other recipients, so it needs its own id.
            let id = format!(
                "{}.{}",
                message.delivery_id(now),
                &Digest::of(name.as_bytes()).to_string()[..8]
            );
            let mail = mail.clone();
            let email = message.mail(receiver);
            match covey_runtime::blocking::spawn(move || mail.send(&id, email, SEND_TIMEOUT)).await {
                Ok(Ok(())) => return Outcome::Delivered,
                Ok(Err(error)) => (chain(&*error), None),
                Err(error) => (chain(&error), None),
            }
        }
    };
    tracing::warn!(receiver = name, reason, "failed to deliver an alert; retrying");
    Outcome::Failed(retry_after.and_then(|value| parse_retry_after(&value, now)))
}

/// The failure of a delivery. [`deliver`] has logged its reason.
pub(super) fn undelivered(receiver: &str) -> Failure {
    Failure::unavailable(format!("alert receiver `{receiver}`"))
}

/// Parses a number of seconds or an HTTP date.
fn parse_retry_after(value: &str, now: Timestamp) -> Option<Duration> {
    let pause = match value.trim().parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let until = jiff::fmt::rfc2822::DateTimeParser::new()
                .parse_timestamp(value)
                .ok()?;
            Duration::from_micros(u64::try_from(until.as_microsecond().saturating_sub(now.micros())).ok()?)
        }
    };
    Some(pause.min(RETRY_AFTER_MAX))
}

/// Resends the firing alerts in this node's replica to Alertmanager whenever the control group has no quorum. Otherwise Alertmanager
/// would resolve them, because no leader refreshes them. It deduplicates the copies from several nodes.
pub fn run_alertmanager_refresh(context: Context) -> BoxFuture<'static, ()> {
    let task = context.periodic("alertmanager refresh", QUORUM_CHECK_INTERVAL);
    task.run(context, |context| Box::pin(refresh(context)))
}

async fn refresh(context: &Context) -> Result<(), Failure> {
    let receivers = &context.config.receivers;
    let is_manager = |name: &&str| {
        receivers
            .get(name)
            .is_some_and(|it| it.format == AlertFormat::Alertmanager)
    };
    let managers: Vec<&str> = receivers.names().filter(is_manager).collect();
    if managers.is_empty() || !context.groups.hosts(GroupId::CONTROL) {
        return Ok(());
    }
    let mut rules = local_rules(context).await?;
    let now = context.clock.now();
    for rule_state in &mut rules {
        rule_state.raised.retain(|_, alert| alert.ended.is_none());
    }
    rules.retain(|rule_state| !rule_state.raised.is_empty() && rule_state.silent_until <= now);
    let caller = Caller::internal("alerts").with_deadline(Instant::now() + QUORUM_TIMEOUT);
    if rules.is_empty()
        || read_rules(context, &caller, Consistency::Linearizable)
            .await
            .is_ok()
    {
        return Ok(());
    }
    let mut result = Ok(());
    for manager in &managers {
        let mut messages = Vec::new();
        for rule_state in rules
            .iter()
            .filter(|it| it.rule.receivers.iter().any(|name| name == manager))
        {
            messages.extend(
                rule_state
                    .raised
                    .iter()
                    .map(|alert| Message::new(context, rule_state, alert)),
            );
        }
        for message in &messages {
            if deliver(context, manager, message).await != Outcome::Delivered {
                result = result.and(Err(undelivered(manager)));
                break;
            }
        }
    }
    result
}

/// The rules in this node's replica, however old it is.
pub(super) async fn local_rules(context: &Context) -> Result<Vec<AlertRuleState>, Failure> {
    let state = context.groups.statedb().group(GroupId::CONTROL);
    let read = move || {
        collect(
            &state.read(),
            &Key::AlertRule(String::new()),
            same_kind,
            RULES_MAX,
        )
    };
    let found = covey_runtime::blocking::spawn(read).await;
    let found = found.map_err(|error| Failure::internal("reading the alert rules", error))?;
    Ok(rule_states(found?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date_and_at_most_an_hour() {
        let now = Timestamp::from_micros(60_000_000);
        for (value, seconds) in [
            ("30", Some(30)),
            ("86400", Some(3_600)),
            ("Thu, 01 Jan 1970 00:03:00 GMT", Some(120)),
            ("Thu, 01 Jan 1970 00:00:10 GMT", None),
            ("soon", None),
        ] {
            assert_eq!(
                parse_retry_after(value, now),
                seconds.map(Duration::from_secs),
                "{value}"
            );
        }
    }
}
