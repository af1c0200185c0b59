//! Alert rules and their alerts.
//!
//! Invariant: an alert keeps its id from when it fires until its receivers are notified of its resolution, by any node.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::access::project::SEPARATOR;
use crate::id::{Digest, Timestamp};

/// Maximum number of concurrent alerts per rule.
pub const ACTIVE_ALERTS_MAX: usize = 1_000;
/// Maximum number of receivers per rule.
pub const RECEIVERS_MAX: usize = 20;
/// Maximum number of labels per rule, and of details per alert.
pub const LABELS_MAX: usize = 20;
/// The name of the rule that the cluster declares while an owner lacks access, unless a declared rule watches that.
pub const OWNER_RULE: &str = "covey-owner-access";
/// The labels that Covey sets on every alert.
const RESERVED_LABELS: [&str; 4] = ["alertname", "cluster", "severity", "subject"];

/// Checks the name of a custom alert label.
///
/// # Errors
/// The reason, if it is not a Prometheus label name or is reserved.
pub fn check_label_name(name: &str) -> Result<(), String> {
    let has_valid_chars = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if !has_valid_chars || !name.starts_with(|first: char| first.is_ascii_alphabetic()) {
        return Err(format!(
            "`{name}` must start with a letter and contain only letters, digits and `_`"
        ));
    }
    if RESERVED_LABELS.contains(&name) {
        Err(format!("`{name}` is set by Covey; choose another name"))
    } else {
        Ok(())
    }
}

/// The signal that a rule monitors.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode,
)]
#[cbor(index_only)]
pub enum AlertSignal {
    /// A deployment's latest final drift report.
    #[n(0)]
    Drift,
    /// A quality metric of a deployment's latest mature labeled window.
    #[n(1)]
    Quality,
    /// A deployment's p99 prediction latency, in seconds.
    #[n(2)]
    Latency,
    /// The fraction of a method's requests that were rejected or failed.
    #[n(3)]
    Errors,
    /// The seconds since the newest event time of a feature view.
    #[n(4)]
    Freshness,
    /// Unresponsive nodes.
    #[n(5)]
    Node,
    /// Free disk space on the nodes.
    #[n(6)]
    Disk,
    /// The nodes' clocks.
    #[n(7)]
    Clock,
    /// The nodes' open file limits.
    #[n(8)]
    Limits,
    /// The nodes' memory limits.
    #[n(9)]
    Memory,
    /// Node certificate expiry.
    #[n(10)]
    Certificate,
    /// Leaders and replicas of the groups.
    #[n(11)]
    Replicas,
    /// Conflicting settings.
    #[n(12)]
    Settings,
    /// The number of a view's stored dead letters.
    #[n(13)]
    DeadLetters,
    /// A source that is stopped, lagging, unable to read a file or partition, or deleting most of its view.
    #[n(14)]
    Source,
    /// The age of a source's oldest unread item, in seconds.
    #[n(15)]
    SourceLag,
    /// A rollback in the last day.
    #[n(16)]
    Rollback,
    /// A job that failed in the last day.
    #[n(17)]
    Job,
    /// A pipeline whose last finished run failed.
    #[n(18)]
    Pipeline,
    /// The age of the newest completed backup, in seconds.
    #[n(19)]
    Backup,
    /// The lag of the most current mirror, in seconds.
    #[n(20)]
    Mirror,
    /// An object whose owner has lost the access that it needs. Since cluster version 4.
    #[n(21)]
    Owner,
    /// A quality metric of a deployment's latest window, estimated without labels. Since cluster version 4.
    #[n(22)]
    EstimatedQuality,
    /// The decisions that changed in the last finished run of a replay pipeline. Since cluster version 5.
    #[n(23)]
    Replay,
}

impl AlertSignal {
    /// All signals.
    pub const ALL: [Self; 24] = [
        Self::Drift,
        Self::Quality,
        Self::Latency,
        Self::Errors,
        Self::Freshness,
        Self::Node,
        Self::Disk,
        Self::Clock,
        Self::Limits,
        Self::Memory,
        Self::Certificate,
        Self::Replicas,
        Self::Settings,
        Self::DeadLetters,
        Self::Source,
        Self::SourceLag,
        Self::Rollback,
        Self::Job,
        Self::Pipeline,
        Self::Backup,
        Self::Mirror,
        Self::Owner,
        Self::EstimatedQuality,
        Self::Replay,
    ];

    /// Its name in declarations. Names from `node` to `settings` are also finding topics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Drift => "drift",
            Self::Quality => "quality",
            Self::Latency => "latency",
            Self::Errors => "errors",
            Self::Freshness => "freshness",
            Self::Node => "node",
            Self::Disk => "disk",
            Self::Clock => "clock",
            Self::Limits => "limits",
            Self::Memory => "memory",
            Self::Certificate => "certificate",
            Self::Replicas => "replicas",
            Self::Settings => "settings",
            Self::DeadLetters => "dead_letters",
            Self::Source => "source",
            Self::SourceLag => "source_lag",
            Self::Rollback => "rollback",
            Self::Job => "job",
            Self::Pipeline => "pipeline",
            Self::Backup => "backup",
            Self::Mirror => "mirror",
            Self::Owner => "owner",
            Self::EstimatedQuality => "estimated_quality",
            Self::Replay => "replay",
        }
    }

    /// Whether the signal is compared with the rule's threshold.
    pub const fn has_limit(self) -> bool {
        matches!(
            self,
            Self::Quality
                | Self::EstimatedQuality
                | Self::Latency
                | Self::Errors
                | Self::Freshness
                | Self::DeadLetters
                | Self::SourceLag
                | Self::Backup
                | Self::Mirror
                | Self::Replay
        )
    }

    /// Whether the signal is a quality metric, measured or estimated.
    pub const fn is_quality(self) -> bool {
        matches!(self, Self::Quality | Self::EstimatedQuality)
    }

    /// Whether the signal concerns the cluster instead of the objects of a project.
    pub fn is_cluster_wide(self) -> bool {
        self.is_finding() || matches!(self, Self::Backup | Self::Mirror)
    }

    /// Whether the signal is a topic of `covey doctor` findings.
    pub fn is_finding(self) -> bool {
        (Self::Node..=Self::Settings).contains(&self)
    }
}

/// Alert severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cbor(index_only)]
pub enum Urgency {
    /// Needs attention.
    #[n(0)]
    Warning,
    /// Needs immediate attention.
    #[n(1)]
    Critical,
}

/// The metric of a quality rule, and the side of the limit on which it fires.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct QualityCondition {
    /// The metric's name. The node that applies the rule validates it.
    #[n(0)]
    pub metric: String,
    /// Whether the rule fires above its limit, instead of below it.
    #[n(1)]
    pub is_above: bool,
}

/// A rule as declared.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct AlertRule {
    #[n(0)]
    pub name: String,
    /// The monitored signal.
    #[n(1)]
    pub watch: AlertSignal,
    /// The deployment, view, method or node. A trailing `*` is a wildcard, and an empty string matches all.
    #[n(2)]
    pub of: String,
    /// The maximum acceptable value (for quality the minimum, unless `quality` says otherwise); 0 if unused.
    #[n(3)]
    pub limit: f64,
    /// How long the condition must hold before an alert fires, in microseconds.
    #[n(4)]
    pub lasts_micros: i64,
    /// The severity of its alerts.
    #[n(5)]
    pub urgency: Urgency,
    /// Interval between repeated notifications, in microseconds.
    #[n(6)]
    pub repeat_micros: i64,
    /// Receiver names, as configured on the nodes.
    #[n(7)]
    pub receivers: Vec<String>,
    /// The metric of a quality rule. With `None`, the point estimate of the AUC is compared with the limit.
    #[n(8)]
    #[serde(skip)]
    pub quality: Option<QualityCondition>,
    /// Custom labels for its notifications.
    #[n(9)]
    #[cbor(skip_if = "BTreeMap::is_empty")]
    #[serde(skip)]
    pub labels: BTreeMap<String, String>,
}

impl AlertRule {
    /// Whether it is the cluster's own [`OWNER_RULE`].
    pub fn is_built_in(&self) -> bool {
        self.name == OWNER_RULE && self.watch == AlertSignal::Owner
    }

    /// Whether the rule applies to the object with this stored name. A project's rule applies only to its own objects, by their local
    /// names. A rule of the default project applies to the whole cluster.
    pub fn applies_to(&self, stored: &str) -> bool {
        let qualifier = self.name.find(SEPARATOR).map_or("", |end| &self.name[..=end]);
        let Some(name) = stored.strip_prefix(qualifier) else {
            return false;
        };
        match self.of.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => self.of.is_empty() || self.of == name,
        }
    }
}

/// An alert that was raised.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct AlertInstance {
    /// When it was raised.
    #[n(0)]
    pub since: Timestamp,
    /// The finding that raised it.
    #[n(1)]
    pub what: String,
    /// When it was resolved; `None` while firing.
    #[n(2)]
    pub ended: Option<Timestamp>,
    /// What it refers to, such as the version and window that drifted. Empty below cluster version 3.
    #[n(3)]
    #[cbor(skip_if = "BTreeMap::is_empty")]
    #[serde(skip)]
    pub details: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct AlertRuleState {
    #[n(0)]
    pub rule: AlertRule,
    /// Notifications are silenced until this time.
    #[n(1)]
    pub silent_until: Timestamp,
    /// Its alerts by subject. A resolved alert remains until its receivers are notified.
    #[n(2)]
    pub raised: BTreeMap<String, AlertInstance>,
}

impl AlertRuleState {
    /// The alert's id. It is stable across nodes and repeat notifications, and changes if the alert fires again.
    pub fn id_of(&self, subject: &str, raised: &AlertInstance) -> String {
        let parts = [&self.rule.name, subject, &raised.since.micros().to_string()];
        let mut id = Digest::of(parts.join("\n").as_bytes()).to_string();
        id.truncate(32);
        id
    }
}

/// A copy of the cluster's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cbor(index_only)]
pub enum CopyKind {
    /// A completed backup.
    #[n(0)]
    Backup,
    #[n(1)]
    Mirror,
}

/// A change to rules, their alerts, or the recovery points that rules watch.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum AlertCommand {
    /// Declares or changes a rule. Its alerts are preserved.
    #[n(0)]
    Put(#[n(0)] AlertRule),
    /// Removes a rule with its alerts.
    #[n(1)]
    Remove(#[n(0)] String),
    /// Silences a rule's alerts until this time.
    #[n(2)]
    Silence(#[n(0)] String, #[n(1)] Timestamp),
    /// Raises an alert for a subject, or updates a firing one whose details have changed.
    #[n(3)]
    Raise {
        #[n(0)]
        rule: String,
        /// The affected object.
        #[n(1)]
        subject: String,
        /// The finding.
        #[n(2)]
        what: String,
        /// See [`AlertInstance::details`].
        #[n(3)]
        #[cbor(skip_if = "BTreeMap::is_empty")]
        #[serde(skip)]
        details: BTreeMap<String, String>,
    },
    /// Resolves an alert, if it is firing.
    #[n(4)]
    End(#[n(0)] String, #[n(1)] String),
    /// Deletes a resolved alert once its receivers are notified.
    #[n(5)]
    Forget(#[n(0)] String, #[n(1)] String),
    /// Records that a copy has every write that was acknowledged before this time.
    #[n(6)]
    RecoveryPoint(#[n(0)] CopyKind, #[n(1)] Timestamp),
}

impl AlertCommand {
    /// The name of the rule, if it concerns one.
    pub const fn rule(&self) -> Option<&String> {
        match self {
            Self::Put(rule) => Some(&rule.name),
            Self::Raise { rule, .. } => Some(rule),
            Self::Remove(name) | Self::Silence(name, _) | Self::End(name, _) | Self::Forget(name, _) => {
                Some(name)
            }
            Self::RecoveryPoint(..) => None,
        }
    }
}
