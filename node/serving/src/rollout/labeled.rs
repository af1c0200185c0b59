//! Reads the labeled predictions on which a rollout's versions are compared.

use std::collections::BTreeMap;

use covey_cluster::Consistency;
use covey_ml::Output;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_named;
use covey_state::monitoring::prediction_log::ServedPrediction;
use covey_state::serving::comparison::{ENTITY_COLUMNS_MAX, PAIRS_MAX, ScorePair};
use covey_state::serving::labels::ClassIndex;
use covey_state::{GroupId, Key, Record, Timestamp};

use super::quality::RolloutSubject;

/// Records per read.
const PAGE_RECORDS: usize = 5_000;

/// One version's predictions with their labels.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Scored {
    pub(super) labels: Vec<f64>,
    pub(super) predictions: Vec<f64>,
    /// The request of each row; empty if it is unknown.
    pub(super) requests: Vec<u64>,
    /// The event time of each row, in microseconds; empty if it is unknown.
    pub(super) times: Vec<i64>,
    /// The entities of each row; empty if the times are.
    pub(super) entities: Vec<[u64; ENTITY_COLUMNS_MAX]>,
}

/// The labeled predictions of both versions.
#[derive(Debug, Default)]
pub(super) struct Labeled {
    pub(super) candidate: Scored,
    pub(super) stable: Scored,
    /// Whether both versions have the same rows, in the same order. Only the candidate then has their times and entities.
    pub(super) is_paired: bool,
    /// The number of predictions that were read, with or without a label.
    pub(super) read: u64,
    /// The number of labels that were left out because they are not classes of the model.
    pub(super) invalid: u64,
}

/// Converts labels to the form that the metrics use: class indexes for a classifier.
pub(super) struct LabelEncoding(Option<ClassIndex>);

impl LabelEncoding {
    pub(super) fn new(output: Output, classes: &[String]) -> Self {
        let is_classifier = matches!(output, Output::Probability | Output::Class);
        Self(is_classifier.then(|| ClassIndex::new(classes)))
    }

    /// `None` if the label is not one of the classes.
    fn encode(&self, label: f64) -> Option<f64> {
        match &self.0 {
            Some(classes) => classes.get(label).map(|index| index as f64),
            None => Some(label),
        }
    }
}

impl Scored {
    fn push(&mut self, label: f64, prediction: f64, request: Option<u64>) {
        self.labels.push(label);
        self.predictions.push(prediction);
        self.requests.extend(request);
    }

    fn append(&mut self, more: Self) {
        self.labels.extend(more.labels);
        self.predictions.extend(more.predictions);
    }

    /// The rows of requests with several labeled rows. A single row is always ranked correctly, so it is no evidence for NDCG.
    pub(super) fn rankings(&self) -> Self {
        let mut sizes: BTreeMap<u64, u32> = BTreeMap::new();
        for request in &self.requests {
            *sizes.entry(*request).or_default() += 1;
        }
        let mut rankings = Self::default();
        for (row, request) in self.requests.iter().enumerate() {
            if sizes[request] > 1 {
                rankings.push(self.labels[row], self.predictions[row], Some(*request));
                rankings.times.extend(self.times.get(row));
                rankings.entities.extend(self.entities.get(row));
            }
        }
        rankings
    }
}

/// Joins the score pairs of this rollout with their mature labels.
pub(super) async fn paired(
    context: &Context,
    caller: &Caller,
    subject: &RolloutSubject,
    encoding: &LabelEncoding,
) -> Result<Labeled, Failure> {
    let name = &subject.spec.name;
    let mut labeled = Labeled {
        is_paired: true,
        ..Labeled::default()
    };
    let group = context.groups.group_of_name(name);
    let key = Key::PairSet(name.clone());
    let set = context
        .groups
        .get(caller, group, key, Consistency::Linearizable)
        .await?;
    if !matches!(set, Some(Record::PairSet(set)) if set.rollout == subject.current.id()) {
        return Ok(labeled);
    }
    let mut from = Some(Key::ScorePair(name.clone(), String::new()));
    while let Some(first) = from.take() {
        let mut predictions = Vec::<(String, Timestamp)>::new();
        let mut pairs = Vec::<ScorePair>::new();
        for (key, record) in page(context, caller, group, first).await? {
            if let (Key::ScorePair(_, id), Record::ScorePair(pair)) = (key, record) {
                predictions.push((id, pair.at));
                pairs.push(pair);
            }
        }
        let model = subject.spec.model.as_str();
        let versions = [subject.stable, subject.current.version];
        let is_expected =
            |row: usize, logged: &ServedPrediction| is_same_row(logged, &pairs[row], model, versions);
        let labels = covey_drift::mature_labels(context, caller, name, &predictions, is_expected).await?;
        for (pair, label) in pairs.iter().zip(labels) {
            match label.map(|label| encoding.encode(label.number)) {
                Some(Some(label)) => {
                    labeled.candidate.push(label, pair.candidate, Some(pair.request));
                    labeled.candidate.times.push(pair.at.micros());
                    let entities = pair.entities.unwrap_or_default();
                    labeled.candidate.entities.push(entities.map(u64::from));
                    labeled.stable.push(label, pair.stable, Some(pair.request));
                }
                Some(None) => labeled.invalid += 1,
                None => {}
            }
        }
        labeled.read += pairs.len() as u64;
        if pairs.len() == PAGE_RECORDS && labeled.read < PAIRS_MAX {
            from = predictions
                .pop()
                .map(|(id, _)| Key::ScorePair(name.clone(), id + "\0"));
        }
    }
    Ok(labeled)
}

/// Whether a logged prediction is one of the pair. If not, its id was also used for another row, before or after the pair.
fn is_same_row(logged: &ServedPrediction, pair: &ScorePair, model: &str, versions: [u64; 2]) -> bool {
    logged.version.model == model
        && versions.contains(&logged.version.number)
        && [pair.stable.to_bits(), pair.candidate.to_bits()].contains(&logged.score.to_bits())
}

/// The labeled predictions that each version served, in the windows in which both did. Clusters below version 3 store no pairs.
pub(super) async fn served(
    context: &Context,
    caller: &Caller,
    subject: &RolloutSubject,
    encoding: &LabelEncoding,
) -> Result<Labeled, Failure> {
    let name = &subject.spec.name;
    let versions = [subject.current.version, subject.stable];
    let mut labeled = Labeled::default();
    let mut windows = BTreeMap::<Timestamp, [Scored; 2]>::new();
    let mut unread = Vec::new();
    let layout = covey_features::prediction_log::fresh_layout(context, caller, name).await?;
    for group in layout.all() {
        unread.push((group, Key::Outcome(name.clone(), Timestamp::MIN, String::new())));
    }
    while let Some((group, first)) = unread.pop() {
        let records = page(context, caller, group, first).await?;
        let mut from = None;
        let is_full = records.len() == PAGE_RECORDS;
        for (key, record) in records {
            let (Key::Outcome(owner, start, id), Record::Outcome(outcome)) = (key, record) else {
                continue;
            };
            labeled.read += 1;
            from = is_full.then(|| Key::Outcome(owner, start, id + "\0"));
            if outcome.version.model == subject.spec.model
                && let Some(side) = versions
                    .iter()
                    .position(|number| *number == outcome.version.number)
            {
                match encoding.encode(outcome.label) {
                    Some(label) => windows.entry(start).or_default()[side].push(label, outcome.score, None),
                    None => labeled.invalid += 1,
                }
            }
        }
        unread.extend(from.map(|from| (group, from)));
    }
    for [candidate, stable] in windows.into_values() {
        if !candidate.labels.is_empty() && !stable.labels.is_empty() {
            labeled.candidate.append(candidate);
            labeled.stable.append(stable);
        }
    }
    Ok(labeled)
}

async fn page(
    context: &Context,
    caller: &Caller,
    group: GroupId,
    from: Key,
) -> Result<Vec<(Key, Record)>, Failure> {
    let groups = &context.groups;
    let fresh = Consistency::Linearizable;
    groups
        .scan(caller, group, from, same_named, PAGE_RECORDS, fresh)
        .await
}

#[cfg(test)]
mod tests {
    use covey_state::registry::VersionId;

    use super::*;

    #[test]
    fn a_pair_takes_no_label_from_another_row_with_its_id() {
        let pair = ScorePair {
            at: Timestamp::MIN,
            stable: 0.5,
            candidate: 0.25,
            request: 1,
            entities: None,
        };
        let matches = |model: &str, number: u64, score: f64| {
            let logged = ServedPrediction {
                version: VersionId {
                    model: model.to_owned(),
                    number,
                },
                score,
                at: Timestamp::MIN,
                until: Timestamp::MAX,
                label: None,
                replaced: Vec::new(),
            };
            is_same_row(&logged, &pair, "m", [2, 3])
        };
        assert!(matches("m", 2, 0.5) && matches("m", 3, 0.25));
        assert!(!matches("m", 1, 0.5) && !matches("other", 2, 0.5) && !matches("m", 2, 0.75));
    }
}
