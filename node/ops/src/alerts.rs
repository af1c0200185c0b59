//! Alerting. The control group's leader evaluates the rules, raises and resolves alerts through the log, and notifies receivers.
//!
//! Invariant: delivery is at least once, and an alert keeps its id across nodes and retries.

mod judge;
mod load;
mod measure;
mod message;
mod telling;

use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use covey_cluster::Consistency;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::config::{Receiver, Receivers, Way};
use covey_runtime::context::Context;
use covey_runtime::error::{BoxError, Failure, chain};
use covey_runtime::group_client::same_kind;
use covey_state::alerting::{AlertBook, AlertCommand, AlertRule};
use covey_state::{Command, GroupId, Key, Record, Timestamp};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval};

use self::judge::Lasting;
use self::measure::Measures;
use self::message::Message;
use self::telling::{Errand, Telling};

/// How often the rules are checked.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// The timeout for a receiver's response.
const SEND_LIMIT: Duration = Duration::from_secs(5);
/// The maximum number of rules evaluated per cluster.
const RULES_MAX: usize = 1_000;

/// Creates or updates a rule.
pub async fn apply(context: &Context, caller: &Caller, rule: AlertRule) -> Result<AlertRule, Failure> {
    change(context, caller, AlertCommand::Put(rule.clone())).await?;
    Ok(rule)
}

/// Suppresses a rule's notifications until the given time.
pub async fn silence(
    context: &Context,
    caller: &Caller,
    name: String,
    until: Timestamp,
) -> Result<(), Failure> {
    change(context, caller, AlertCommand::Silence(name, until)).await
}

/// Removes a rule with its alerts.
pub async fn remove(context: &Context, caller: &Caller, name: String) -> Result<(), Failure> {
    change(context, caller, AlertCommand::Remove(name)).await
}

/// The rules with their alerts.
pub async fn list(
    context: &Context,
    caller: &Caller,
) -> Result<Vec<v1::list_alert_rules_reply::Listed>, Failure> {
    let books = books(context, caller, Consistency::Linearizable).await?;
    Ok(books.into_iter().map(Into::into).collect())
}

async fn change(context: &Context, caller: &Caller, command: AlertCommand) -> Result<(), Failure> {
    let command = Command::Alert(command);
    let groups = &context.groups;
    groups
        .ask_unique(caller, GroupId::CONTROL, command)
        .await
        .map(drop)
}

async fn books(
    context: &Context,
    caller: &Caller,
    consistency: Consistency,
) -> Result<Vec<AlertBook>, Failure> {
    let from = Key::AlertRule(String::new());
    let groups = &context.groups;
    let found = groups.scan(caller, GroupId::CONTROL, from, same_kind, RULES_MAX, consistency);
    let books = found.await?.into_iter().filter_map(|(_, record)| match record {
        Record::AlertRule(book) => Some(book),
        _ => None,
    });
    Ok(books.collect())
}

/// Evaluates the rules and notifies their receivers while this node leads the control group.
pub async fn keep_told(context: Context) {
    let mut ticks = interval(LOOK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut watching = Watching::new(context);
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                if !watching.context.groups.leads(GroupId::CONTROL) {
                    watching = Watching::new(watching.context);
                } else if let Err(failure) = watching.look().await {
                    tracing::warn!(reason = chain(&failure), "failed to evaluate alert rules; retrying");
                }
            }
            Some(Ok((errand, has_arrived))) = watching.sending.join_next() => {
                watching.telling.ended(errand, has_arrived, Instant::now());
            }
        }
    }
}

/// The leader's state between evaluations.
struct Watching {
    context: Context,
    measures: Measures,
    lasting: Lasting,
    telling: Telling,
    /// In-flight notifications. Each task returns whether it was delivered.
    sending: JoinSet<(Errand, bool)>,
}

impl Watching {
    fn new(context: Context) -> Self {
        Self {
            context,
            measures: Measures::default(),
            lasting: Lasting::default(),
            telling: Telling::default(),
            sending: JoinSet::new(),
        }
    }

    /// Evaluates all rules once and sends due notifications.
    async fn look(&mut self) -> Result<(), Failure> {
        let caller = Caller::internal("alerts");
        let known = books(&self.context, &caller, Consistency::Local).await?;
        if known.is_empty() {
            self.measures = Measures::default();
            return Ok(());
        }
        let troubles = self.measures.troubles(&self.context, &known).await;
        let now = Instant::now();
        let checked = known
            .iter()
            .filter_map(|book| Some((book, troubles.get(&book.rule.name)?)));
        let mut changes: Vec<AlertCommand> = checked
            .flat_map(|(book, troubles)| self.lasting.judge(book, troubles, now))
            .collect();
        let (receivers, clock) = (&self.context.config.receivers, self.context.clock.now());
        for book in &known {
            let settled = self
                .telling
                .settled(book, |name| receivers.get(name).is_some(), clock);
            let forget = |subject| AlertCommand::Forget(book.rule.name.clone(), subject);
            changes.extend(settled.into_iter().map(forget));
        }
        for command in changes {
            if let AlertCommand::Raise { rule, subject, what } = &command {
                tracing::warn!(rule, subject, what, "alert raised");
            }
            change(&self.context, &caller, command).await?;
        }
        // Send new alerts now instead of at the next evaluation.
        let present = books(&self.context, &caller, Consistency::Linearizable).await?;
        self.telling.keep(&present);
        self.send(&present);
        Ok(())
    }

    fn send(&mut self, books: &[AlertBook]) {
        let clock = self.context.clock.now();
        let catalog = self.context.control.current();
        let cluster = catalog.cluster.as_ref().map_or("", |cluster| &cluster.name);
        let receivers = self.context.config.receivers.clone();
        for book in books {
            let format = |name: &str| receivers.get(name).map(|receiver| receiver.format);
            for errand in self.telling.due(book, format, (Instant::now(), clock)) {
                let Some(alert) = book.raised.get_key_value(&errand.subject) else {
                    continue;
                };
                let message = Message::of(book, alert, cluster);
                self.sending
                    .spawn(deliver(receivers.clone(), message, errand, clock));
            }
        }
    }
}

/// Sends an alert to one receiver, and returns whether it was delivered.
async fn deliver(receivers: Receivers, message: Message, errand: Errand, now: Timestamp) -> (Errand, bool) {
    let Some(receiver) = receivers.get(&errand.receiver) else {
        return (errand, false);
    };
    let sent = send(receiver, &message, now).await;
    if let Err(error) = &sent {
        let (receiver, reason) = (&errand.receiver, chain(&**error));
        tracing::warn!(receiver, reason, "failed to deliver an alert; retrying");
    }
    let has_arrived = sent.is_ok();
    (errand, has_arrived)
}

async fn send(receiver: &Receiver, message: &Message, now: Timestamp) -> Result<(), BoxError> {
    match &receiver.way {
        Way::Webhook(webhook) => {
            let (headers, body) = message.letter(receiver, now);
            let headers = headers.into_iter().filter_map(|(name, value)| {
                let value = HeaderValue::try_from(value).ok()?;
                Some((HeaderName::from_static(name), value))
            });
            Ok(webhook
                .send(HeaderMap::from_iter(headers), body, SEND_LIMIT)
                .await?)
        }
        Way::Mail(mail) => {
            let (mail, letter) = (mail.clone(), message.mail());
            tokio::task::spawn_blocking(move || mail.send(letter, SEND_LIMIT)).await?
        }
    }
}
