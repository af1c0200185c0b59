//! The alerts that this node has raised during a loss of quorum. They are kept in a file, because the log accepts no writes.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::Path;

use covey_state::Timestamp;
use covey_state::alerting::{AlertInstance, AlertRuleState};
use tokio::fs;

/// The subject of these alerts. No replicated alert has it.
pub(super) const SUBJECT: &str = "quorum";
/// The file in the data directory. It is not encrypted, so it has no rule names. Its lines are the start time in microseconds, the
/// description and the alert ids.
const FILE: &str = "outage-alerts";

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

    /// The outage that an earlier process of this node has not resolved.
    pub(super) async fn load(data_dir: &Path) -> Option<Self> {
        let text = fs::read_to_string(data_dir.join(FILE)).await.ok()?;
        let mut lines = text.lines();
        Some(Self {
            since: Timestamp::from_micros(lines.next()?.parse().ok()?),
            what: lines.next()?.to_owned(),
            ended: None,
            ids: lines.map(str::to_owned).collect(),
        })
    }

    /// Writes the file, or removes it if there are no alerts. A failure is only logged, so that a full disk suppresses no alert.
    pub(super) async fn store(outage: Option<&Self>, data_dir: &Path) {
        let path = data_dir.join(FILE);
        let result = match outage.filter(|it| !it.ids.is_empty()) {
            Some(outage) => outage.write(&path).await,
            None => fs::remove_file(&path).await,
        };
        if let Err(error) = result
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!(path = %path.display(), %error, "failed to store the alerts about a lost quorum");
        }
    }

    async fn write(&self, path: &Path) -> std::io::Result<()> {
        let ids: Vec<&str> = self.ids.iter().map(String::as_str).collect();
        let text = format!("{}\n{}\n{}\n", self.since.micros(), self.what, ids.join("\n"));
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
