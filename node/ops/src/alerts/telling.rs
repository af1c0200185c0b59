//! Schedules alert notifications, repeats and retries. Pure.
//!
//! Invariant: a resolved alert is removed only after every receiver has been notified or has been unreachable for a day.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_runtime::config::AlertFormat;
use covey_state::Timestamp;
use covey_state::alerting::AlertBook;
use covey_state::window::DAY;
use tokio::time::Instant;

/// The backoff after a failed attempt. It doubles up to the maximum.
const PAUSE: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The resend interval for Alertmanager, which applies its own repeat rules.
const ALERTMANAGER_EVERY: Duration = Duration::from_secs(60);
/// How long delivery is retried after an alert resolves, in microseconds.
const GIVEN_UP_AFTER: i64 = DAY;

/// A notification of an alert or its resolution to one receiver.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Errand {
    pub(super) rule: String,
    pub(super) subject: String,
    pub(super) id: String,
    pub(super) is_end: bool,
    pub(super) receiver: String,
}

/// The delivery state of a notification.
#[derive(Debug, Clone, Copy)]
enum Told {
    /// In flight, after `failed` failed attempts.
    Underway {
        failed: u32,
    },
    At(Instant),
    Failed {
        times: u32,
        at: Instant,
    },
}

/// Tracks this node's notifications. A new leader resends all of them with the same ids.
#[derive(Debug, Default)]
pub(super) struct Telling(BTreeMap<Errand, Told>);

impl Telling {
    /// Returns a rule's due notifications and marks them in flight. `format` returns `None` for unknown receivers.
    pub(super) fn due(
        &mut self,
        book: &AlertBook,
        format: impl Fn(&str) -> Option<AlertFormat>,
        (now, clock): (Instant, Timestamp),
    ) -> Vec<Errand> {
        let repeat = Duration::from_micros(book.rule.repeat_micros.unsigned_abs());
        let mut due = Vec::new();
        if book.silent_until > clock {
            return due;
        }
        for errand in errands(book) {
            let Some(format) = format(&errand.receiver) else {
                continue;
            };
            let again = match format {
                AlertFormat::Alertmanager => ALERTMANAGER_EVERY,
                AlertFormat::Webhook | AlertFormat::Slack | AlertFormat::Email => repeat,
            };
            let (is_due, failed) = match self.0.get(&errand) {
                None => (true, 0),
                Some(Told::Underway { .. }) => (false, 0),
                Some(Told::At(at)) => (!errand.is_end && *at + again <= now, 0),
                Some(Told::Failed { times, at }) => (*at + pause(*times) <= now, *times),
            };
            if is_due {
                self.0.insert(errand.clone(), Told::Underway { failed });
                due.push(errand);
            }
        }
        due
    }

    /// Records the result of a delivery attempt.
    pub(super) fn ended(&mut self, errand: Errand, has_arrived: bool, now: Instant) {
        let failed = match self.0.get(&errand) {
            Some(Told::Underway { failed }) => *failed,
            _ => 0,
        };
        let told = match has_arrived {
            true => Told::At(now),
            false => Told::Failed {
                times: failed.saturating_add(1),
                at: now,
            },
        };
        self.0.insert(errand, told);
    }

    /// The subjects of a rule's resolved alerts that need no further notification.
    pub(super) fn settled(
        &self,
        book: &AlertBook,
        is_known: impl Fn(&str) -> bool,
        clock: Timestamp,
    ) -> Vec<String> {
        let over = book.raised.iter().filter_map(|(subject, raised)| {
            let ended = raised.ended?;
            let mut errands =
                errands(book).filter(|errand| errand.subject == *subject && is_known(&errand.receiver));
            let is_given_up = ended.plus_micros(GIVEN_UP_AFTER) <= clock;
            let all_know = errands.all(|errand| matches!(self.0.get(&errand), Some(Told::At(_))));
            (is_given_up || all_know).then(|| subject.clone())
        });
        over.collect()
    }

    /// Drops the state of removed alerts.
    pub(super) fn keep(&mut self, books: &[AlertBook]) {
        let present: BTreeSet<Errand> = books.iter().flat_map(errands).collect();
        self.0
            .retain(|errand, told| matches!(told, Told::Underway { .. }) || present.contains(errand));
    }
}

fn errands(book: &AlertBook) -> impl Iterator<Item = Errand> {
    book.raised.iter().flat_map(|(subject, raised)| {
        book.rule.receivers.iter().map(|receiver| Errand {
            rule: book.rule.name.clone(),
            subject: subject.clone(),
            id: book.id_of(subject, raised),
            is_end: raised.ended.is_some(),
            receiver: receiver.clone(),
        })
    })
}

fn pause(failed: u32) -> Duration {
    let doubled = 1_u32
        .checked_shl(failed.saturating_sub(1).min(16))
        .unwrap_or(u32::MAX);
    PAUSE.saturating_mul(doubled).min(PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alerts::judge::tests::book;

    const CLOCK: Timestamp = Timestamp::from_micros(DAY);

    fn webhook(_: &str) -> Option<AlertFormat> {
        Some(AlertFormat::Webhook)
    }

    #[test]
    fn an_alert_is_told_at_once_then_after_its_time_and_after_failures_with_growing_pauses() {
        let (mut telling, begin) = (Telling::default(), Instant::now());
        let at = |seconds| (begin + Duration::from_secs(seconds), CLOCK);
        let book = book(&["n1"]);
        let due = telling.due(&book, webhook, at(0));
        assert_eq!(due.len(), 1);
        assert_eq!(telling.due(&book, webhook, at(9)), [], "it is in flight");
        telling.ended(due[0].clone(), false, at(10).0);
        assert_eq!(telling.due(&book, webhook, at(11)), []);
        assert_eq!(telling.due(&book, webhook, at(12)), due);
        telling.ended(due[0].clone(), false, at(12).0);
        assert_eq!(telling.due(&book, webhook, at(15)), [], "the backoff has doubled");
        assert_eq!(telling.due(&book, webhook, at(16)), due);
        telling.ended(due[0].clone(), true, at(16).0);
        assert_eq!(telling.due(&book, webhook, at(75)), []);
        assert_eq!(telling.due(&book, webhook, at(76)), due, "a minute has passed");
    }

    #[test]
    fn nobody_hears_of_a_silenced_alert_and_unknown_receivers_hear_nothing() {
        let (mut telling, now) = (Telling::default(), Instant::now());
        let silent = AlertBook {
            silent_until: CLOCK.plus_micros(1),
            ..book(&["n1"])
        };
        assert_eq!(telling.due(&silent, webhook, (now, CLOCK)), []);
        assert_eq!(telling.due(&book(&["n1"]), |_| None, (now, CLOCK)), []);
    }

    #[test]
    fn an_alert_is_forgotten_when_its_end_is_known_or_nobody_could_be_told_for_a_day() {
        let (mut telling, now) = (Telling::default(), Instant::now());
        let mut book = book(&["n1"]);
        let ended = |book: &mut AlertBook, at| {
            let raised = book.raised.get_mut("n1").unwrap();
            raised.ended = Some(at);
        };
        assert!(telling.settled(&book, |_| true, CLOCK).is_empty(), "it is still firing");
        ended(&mut book, CLOCK);
        assert!(telling.settled(&book, |_| true, CLOCK).is_empty());
        let due = telling.due(&book, webhook, (now, CLOCK));
        telling.ended(due[0].clone(), true, now);
        assert_eq!(telling.settled(&book, |_| true, CLOCK), ["n1"]);
        let late = Telling::default();
        assert_eq!(late.settled(&book, |_| true, CLOCK.plus_micros(DAY)), ["n1"]);
        assert_eq!(
            late.settled(&book, |_| false, CLOCK),
            ["n1"],
            "there is no receiver to notify"
        );
    }
}
