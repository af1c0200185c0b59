//! Service revisions: immutable snapshots of feature definitions, which training sets and model versions pin.
//!
//! Invariants: a revision never changes, its number is never reused, and it outlives the name of its service.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::access::project::project_of;
use crate::catalog::rule_features::RuleFeatures;
use crate::catalog::window::Aggregate;
use crate::catalog::window::condition::to_text;
use crate::catalog::{FeatureService, InstalledView, ViewSelection};
use crate::entity::JoinKey;
use crate::time_span::format_time_span;

/// The revision that the upgrade to cluster version 3 creates for every service. Older objects are pinned to it.
pub const UPGRADE_REVISION: u64 = 1;

/// Marks the text of a definition that compares at float32 precision. The same declaration did not before cluster version 3.
const ROUNDED: &str = "in float32";

/// A feature service with the schemas of its views.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct ServiceRevision {
    /// The service as declared.
    #[n(0)]
    pub service: FeatureService,
    /// The views that it selects, by name.
    #[n(1)]
    pub views: BTreeMap<String, InstalledView>,
}

/// Names the definitions to compute features with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServiceRef<'a> {
    pub name: &'a str,
    /// A revision; `None` for the current definitions.
    pub revision: Option<u64>,
    /// Whether the current definitions apply until the revision exists, because the referring record predates revisions.
    pub is_legacy: bool,
    /// The features of a deployment's rules that are read with these.
    pub rules: Option<&'a RuleFeatures>,
}

/// Everything that determines a feature's values, other than the data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeatureDefinition {
    /// The name in feature vectors.
    pub name: String,
    /// The definition as text. Model versions store its digest, so the format must not change.
    pub text: String,
    /// The stored columns that it reads: view and position.
    pub columns: Vec<(String, usize)>,
    /// The features that it is computed from.
    pub inputs: Vec<String>,
}

impl<'a> ServiceRef<'a> {
    /// The service as currently declared.
    pub const fn current(name: &'a str) -> Self {
        Self {
            name,
            revision: None,
            is_legacy: false,
            rules: None,
        }
    }

    /// The service as pinned by a record, which has no revision if it predates cluster version 3.
    pub fn pinned(name: &'a str, revision: Option<u64>) -> Self {
        Self {
            name,
            revision: revision.or(Some(UPGRADE_REVISION)),
            is_legacy: revision.is_none(),
            rules: None,
        }
    }

    /// The same definitions, read together with these features.
    #[must_use]
    pub const fn with_rules(self, rules: Option<&'a RuleFeatures>) -> Self {
        Self { rules, ..self }
    }

    /// The service itself, followed by that of the rules.
    pub fn parts(self) -> impl Iterator<Item = Self> {
        std::iter::once(self.with_rules(None)).chain(self.rules.map(|it| it.service.reference()))
    }
}

impl ServiceRevision {
    /// The definitions of all features, in vector order.
    pub fn features(&self) -> Vec<FeatureDefinition> {
        let selections = self.service.views.iter();
        let stored =
            selections.filter_map(|it| Some(stored_features(self.views.get(&it.view)?, it, &self.service)));
        let request = self.service.request.iter().map(|feature| FeatureDefinition {
            name: feature.name.clone(),
            text: format!("{} from the request", feature.data_type),
            columns: Vec::new(),
            inputs: Vec::new(),
        });
        let computed = self.service.transformations.iter().map(|it| FeatureDefinition {
            name: it.name.clone(),
            text: if it.is_rounded { format!("{} {ROUNDED}", it.text) } else { it.text.clone() },
            columns: Vec::new(),
            inputs: it.expression.features().into_iter().map(str::to_owned).collect(),
        });
        stored.flatten().chain(request).chain(computed).collect()
    }

    /// The definitions of these features and of all that they are computed from, sorted by name.
    pub fn closure<'a>(&self, names: impl IntoIterator<Item = &'a String>) -> Vec<FeatureDefinition> {
        let mut needed: BTreeSet<String> = names.into_iter().cloned().collect();
        let mut found = Vec::new();
        for feature in self.features().into_iter().rev() {
            if needed.contains(&feature.name) {
                needed.extend(feature.inputs.iter().cloned());
                found.push(feature);
            }
        }
        found.sort_by(|left, right| left.name.cmp(&right.name));
        found
    }

    /// The names of the features that `other` adds, removes or computes differently.
    pub fn changed_features(&self, other: &Self) -> BTreeSet<String> {
        let mut theirs: BTreeMap<_, _> = other
            .features()
            .into_iter()
            .map(|it| (it.name.clone(), it))
            .collect();
        let mut changed = BTreeSet::new();
        for feature in self.features() {
            let is_same = theirs.remove(&feature.name).as_ref() == Some(&feature);
            if !is_same || feature.inputs.iter().any(|input| changed.contains(input)) {
                changed.insert(feature.name);
            }
        }
        changed.extend(theirs.into_keys());
        changed
    }
}

fn stored_features(
    view: &InstalledView,
    selection: &ViewSelection,
    service: &FeatureService,
) -> Vec<FeatureDefinition> {
    let declared = &view.definition;
    let all = view.definition.feature_names();
    let describe_key = |key: &JoinKey| {
        let name = selection.key_name(&key.name);
        match service.transformations.iter().find(|it| it.name == name) {
            Some(computed) => format!("{name} = {}", computed.text),
            None => match selection.element {
                Some(element) => format!("{name}[{element}]"),
                None => name.to_owned(),
            },
        }
    };
    let ttl = declared
        .ttl_micros
        .into_iter()
        .chain(selection.tolerance_micros)
        .min();
    let keys: Vec<String> = view.join_keys.iter().map(describe_key).collect();
    let define = |name: &String| {
        let index = all.iter().position(|known| known == name)?;
        let (mut text, columns) = match index.checked_sub(declared.columns.len()) {
            Some(index) => describe(&declared.aggregates[index]),
            None => (
                format!("ttl {}", ttl.map_or("none".to_owned(), format_time_span)),
                vec![name],
            ),
        };
        let position = |name: &String| Some((declared.name.clone(), view.stored().column_position(name)?));
        let columns: Vec<_> = columns.into_iter().filter_map(position).collect();
        // A count of rows has no column that tells a shared view from one of the same name in another project.
        if columns.is_empty() && project_of(&declared.name) != project_of(&service.name) {
            text = format!("{text} of {}", declared.name);
        }
        Some(FeatureDefinition {
            name: selection.name_of(name),
            text: format!("{}, {text}, by {}", declared.feature_type(index), keys.join(", ")),
            columns,
            inputs: selection.lookup_keys().cloned().collect(),
        })
    };
    let selected = if selection.features.is_empty() { &all } else { &selection.features };
    selected.iter().filter_map(define).collect()
}

/// An aggregate as text, with the columns that it reads.
fn describe(aggregate: &Aggregate) -> (String, Vec<&String>) {
    let mut parts = vec![
        Aggregate {
            title: None,
            ..aggregate.clone()
        }
        .name(),
    ];
    parts.extend(
        aggregate
            .step_micros
            .map(|step| format!("step {}", format_time_span(step))),
    );
    if let Some(tumbling) = &aggregate.tumbling {
        parts.push(format!("of {}", tumbling.calendar));
    }
    if !aggregate.conditions.is_empty() {
        parts.push(format!("where {}", to_text(&aggregate.conditions)));
    }
    if aggregate.is_rounded() {
        parts.push(ROUNDED.to_owned());
    }
    let filters = aggregate.conditions.iter().map(|condition| &condition.column);
    (parts.join(" "), filters.chain([&aggregate.column]).collect())
}
