//! The alerts that this node has raised during a loss of quorum. They are kept in a file, because the log accepts no writes.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::Path;

use covey_runtime::error::Failure;
use covey_state::Timestamp;
use covey_state::monitoring::alerting::{AlertInstance, AlertRuleState};
use tokio::fs;

/// The subject of these alerts. No replicated alert has it.
pub(super) const SUBJECT: &str = "quorum";
/// The file in the data directory. It is not encrypted, so it has no rule names. It has a paragraph per outage, whose lines are the
/// start and any end in microseconds, the description and the alert ids.
const FILE: &str = "outage-alerts";
/// The most outages that are kept. Beyond it, the oldest undelivered resolution is dropped.
const OUTAGES_MAX: usize = 16;

/// A loss of quorum, until its resolution has been delivered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Outage {
    pub(super) since: Timestamp,
    pub(super) what: String,
    pub(super) ended: Option<Timestamp>,
    /// The ids of the raised alerts, at most one per rule.
    ids: BTreeSet<String>,
}

impl Outage {
    pub(super) const fn new(since: Timestamp) -> Self {
        Self {
            since,
            what: String::new(),
            ended: None,
            ids: BTreeSet::new(),
        }
    }

    /// The outage that has not ended. If there is none, one starts `now`.
    pub(super) fn ongoing(outages: &mut Vec<Self>, now: Timestamp) -> &mut Self {
        if outages.last().is_none_or(|it| it.ended.is_some()) {
            if outages.len() >= OUTAGES_MAX {
                outages.remove(0);
            }
            outages.push(Self::new(now));
        }
        let last = outages.len() - 1;
        &mut outages[last]
    }

    /// Raises a rule's alert, and returns whether it is new.
    pub(super) fn raise(&mut self, rule_state: &AlertRuleState) -> bool {
        let id = rule_state.id_of(SUBJECT, &self.instance());
        self.ids.insert(id)
    }

    /// The rules that have an alert for this outage, each with only that alert.
    pub(super) fn alerts(&self, rules: &[AlertRuleState]) -> Vec<AlertRuleState> {
        let alert = self.instance();
        rules
            .iter()
            .filter(|it| self.ids.contains(&it.id_of(SUBJECT, &alert)))
            .map(|it| AlertRuleState {
                rule: it.rule.clone(),
                silent_until: it.silent_until,
                raised: [(SUBJECT.to_owned(), alert.clone())].into(),
            })
            .collect()
    }

    /// The outages whose resolution an earlier process of this node has not delivered.
    pub(super) async fn load(data_dir: &Path) -> Vec<Self> {
        Self::decode(&fs::read_to_string(data_dir.join(FILE)).await.unwrap_or_default())
    }

    /// Writes the file, or removes it if there are no alerts.
    pub(super) async fn store(outages: &[Self], data_dir: &Path) -> Result<(), Failure> {
        let path = data_dir.join(FILE);
        let text = Self::encode(outages);
        let result = if text.is_empty() {
            fs::remove_file(&path).await
        } else {
            Self::write(&path, text).await
        };
        match result {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(Failure::internal(format!("writing `{}`", path.display()), error))
            }
            _ => Ok(()),
        }
    }

    fn encode(outages: &[Self]) -> String {
        let paragraph = |it: &Self| {
            let ids: Vec<&str> = it.ids.iter().map(String::as_str).collect();
            let ended = it.ended.map(|at| format!(" {}", at.micros())).unwrap_or_default();
            format!("{}{ended}\n{}\n{}\n", it.since.micros(), it.what, ids.join("\n"))
        };
        let raised = outages.iter().filter(|it| !it.ids.is_empty());
        raised.map(paragraph).collect::<Vec<_>>().join("\n")
    }

    fn decode(text: &str) -> Vec<Self> {
        let outage = |paragraph: &str| {
            let mut lines = paragraph.lines();
            let times = lines.next()?.split(' ');
            let mut times = times.map(|it| it.parse().ok().map(Timestamp::from_micros));
            Some(Self {
                since: times.next().flatten()?,
                what: lines.next()?.to_owned(),
                ended: times.next().flatten(),
                ids: lines.map(str::to_owned).collect(),
            })
        };
        text.split("\n\n").filter_map(outage).collect()
    }

    async fn write(path: &Path, text: String) -> std::io::Result<()> {
        let pending = path.with_extension("new");
        fs::write(&pending, text).await?;
        fs::File::open(&pending).await?.sync_all().await?;
        fs::rename(&pending, path).await
    }

    fn instance(&self) -> AlertInstance {
        AlertInstance {
            since: self.since,
            what: self.what.clone(),
            ended: self.ended,
            details: BTreeMap::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alerts::evaluator::tests::rule_with_alerts;

    #[test]
    fn an_outage_after_a_resolution_has_a_new_id_even_across_restarts() {
        let rule = rule_with_alerts(&[]);
        let at = Timestamp::from_micros;
        let raise_and_restart = |outages: &mut Vec<Outage>, now: i64| {
            let outage = Outage::ongoing(outages, at(now));
            outage.what = "no quorum".to_owned();
            let is_new = outage.raise(&rule);
            *outages = Outage::decode(&Outage::encode(outages));
            is_new
        };
        let mut outages = Vec::new();
        assert!(raise_and_restart(&mut outages, 1));
        assert!(!raise_and_restart(&mut outages, 2));
        outages[0].ended = Some(at(3));
        assert!(raise_and_restart(&mut outages, 4));
        let times: Vec<_> = outages.iter().map(|it| (it.since, it.ended)).collect();
        assert_eq!(times, [(at(1), Some(at(3))), (at(4), None)]);
        assert!(outages[0].ids.is_disjoint(&outages[1].ids));
    }
}
