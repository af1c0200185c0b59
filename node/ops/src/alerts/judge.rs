//! Decides which alerts to raise and resolve from the current violations. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_state::alerting::{AlertBook, AlertCommand};
use tokio::time::Instant;

/// A violation of an alert rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Trouble {
    /// The affected object, such as `deployment/fraud`.
    pub(super) subject: String,
    /// A description of the violation.
    pub(super) what: String,
}

/// Tracks the start time of each pending violation, by rule and subject. A new leader restarts the timers.
#[derive(Debug, Default)]
pub(super) struct Lasting(BTreeMap<(String, String), Instant>);

impl Lasting {
    /// Returns the alert changes for a rule's current violations.
    pub(super) fn judge(
        &mut self,
        book: &AlertBook,
        troubles: &[Trouble],
        now: Instant,
    ) -> Vec<AlertCommand> {
        let name = &book.rule.name;
        let goes_on = |subject: &String| troubles.iter().any(|trouble| trouble.subject == *subject);
        self.0
            .retain(|(rule, subject), _| rule != name || goes_on(subject));
        let open = book.raised.iter().filter(|(_, raised)| raised.ended.is_none());
        let over = open
            .clone()
            .filter(|(subject, _)| !goes_on(subject))
            .map(|(subject, _)| AlertCommand::End(name.clone(), subject.clone()));
        let mut changes: Vec<AlertCommand> = over.collect();
        let lasts = Duration::from_micros(book.rule.lasts_micros.unsigned_abs());
        for trouble in troubles {
            if open.clone().any(|(subject, _)| *subject == trouble.subject) {
                continue;
            }
            let place = (name.clone(), trouble.subject.clone());
            let since = *self.0.entry(place).or_insert(now);
            if now.saturating_duration_since(since) >= lasts {
                changes.push(AlertCommand::Raise {
                    rule: name.clone(),
                    subject: trouble.subject.clone(),
                    what: trouble.what.clone(),
                });
            }
        }
        changes
    }
}

#[cfg(test)]
pub(super) mod tests {
    use covey_state::Timestamp;
    use covey_state::alerting::{AlertRule, Raised, Urgency, Watch};
    use covey_state::window::{MINUTE, SECOND};

    use super::*;

    /// A rule with alerts raised for these subjects.
    pub(crate) fn book(raised: &[&str]) -> AlertBook {
        let rule = AlertRule {
            name: "disks".to_owned(),
            watch: Watch::Disk,
            of: String::new(),
            limit: 0.0,
            lasts_micros: 10 * SECOND,
            urgency: Urgency::Warning,
            repeat_micros: MINUTE,
            receivers: vec!["oncall".to_owned()],
        };
        let alert = |subject: &&str| {
            let raised = Raised {
                since: Timestamp::from_micros(5),
                what: "full".to_owned(),
                ended: None,
            };
            ((*subject).to_owned(), raised)
        };
        AlertBook {
            rule,
            silent_until: Timestamp::default(),
            raised: raised.iter().map(alert).collect(),
        }
    }

    fn trouble(subject: &str) -> Trouble {
        Trouble {
            subject: subject.to_owned(),
            what: "full".to_owned(),
        }
    }

    #[test]
    fn a_trouble_is_an_alert_when_it_has_lasted_and_one_that_comes_back_begins_anew() {
        let (mut lasting, begin) = (Lasting::default(), Instant::now());
        let at = |seconds| begin + Duration::from_secs(seconds);
        let none = book(&[]);
        assert_eq!(lasting.judge(&none, &[trouble("n1")], at(0)), []);
        assert_eq!(lasting.judge(&none, &[], at(5)), []);
        assert_eq!(lasting.judge(&none, &[trouble("n1")], at(9)), []);
        assert_eq!(lasting.judge(&none, &[trouble("n1")], at(18)), []);
        let raised = lasting.judge(&none, &[trouble("n1")], at(19));
        assert!(matches!(&raised[..], [AlertCommand::Raise { subject, .. }] if subject == "n1"));
    }

    #[test]
    fn an_alert_ends_with_its_trouble_and_is_not_raised_twice() {
        let mut lasting = Lasting::default();
        let changes = lasting.judge(&book(&["n1", "n2"]), &[trouble("n1")], Instant::now());
        assert_eq!(changes, [AlertCommand::End("disks".to_owned(), "n2".to_owned())]);
    }
}
