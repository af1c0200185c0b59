//! A prediction request and its result, with conversions to and from protocol messages.

use std::collections::BTreeMap;

use covey_features::consistency::{Freshness, ReadPoints};
use covey_features::online::READ_ROWS_MAX;
use covey_features::push::CREATED_TIME;
use covey_proto::v1;
use covey_proto::v1::predict_reply::{AnsweredBy, Origin};
use covey_registry::scorer::ModelScores;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::catalog::revision::ServiceRef;
use covey_state::monitoring::prediction_log::ServedRows;
use covey_state::registry::typed::OutputField;
use covey_state::registry::{ModelVersion, VersionId};
use covey_state::{ClusterFeature, NodeId, Timestamp, Value};

use crate::replicas::loaded::LoadedVersion;
use crate::request::explanations::{self, RowExplanations};
use crate::request::outputs::OutputValues;

/// A valid prediction request: its times and ids match its rows.
#[derive(Debug, Clone)]
pub struct PredictQuery {
    /// The deployment's name.
    pub deployment: String,
    /// Join keys and request features, or the inputs of the model.
    pub rows: TableRows,
    /// Whether `rows` has the inputs of the model.
    pub raw: bool,
    /// One event time for each row, or one for all rows; empty to read the current values.
    pub as_of: Vec<Timestamp>,
    /// One id for each row; empty if the request has no ids.
    pub ids: Vec<String>,
    /// The consistency with which the features are read.
    pub consistency: Freshness,
    /// Whether the response should include the features.
    pub(crate) return_features: bool,
    /// Whether an invalid row fails alone, instead of failing the whole request.
    pub(crate) row_by_row: bool,
    /// The original request without rows and ids, for forwarding it to another node.
    rest: v1::PredictRequest,
}

/// The result of a request.
#[derive(Debug, Clone)]
pub struct Prediction {
    /// The scores for each row.
    pub scores: ModelScores,
    /// The names of a row's outputs, if there are several.
    pub outputs: Vec<String>,
    /// The model's typed columns, whose values are in `scores`.
    pub(crate) columns: Vec<OutputField>,
    /// The parameters that the models declare.
    pub(crate) parameters: Vec<String>,
    /// Whether the outputs are class probabilities.
    pub(crate) classes: bool,
    /// The model's name.
    pub model: String,
    /// The version that served the request.
    pub version: u64,
    /// The log positions and the staleness of the features.
    pub read_point: ReadPoints,
    /// The node on which the replica runs.
    pub node: NodeId,
    /// The features that the model saw, if they were requested.
    pub features: Option<TableRows>,
    /// Each input's contribution, if requested.
    pub(crate) explanations: Option<RowExplanations>,
    /// The number of rows that were served from the cache.
    pub(crate) cached: u32,
    /// If any row was rejected, the reason for each row, which is empty for the others.
    pub reasons: Vec<String>,
    /// All contributing versions, if there are several.
    pub(crate) served_by: Vec<VersionId>,
    /// For each row, the index of its version in that list; empty if every version scored every row.
    pub row_versions: Vec<u32>,
    /// The deployment's outputs, if it has any and a row was valid.
    pub(crate) output_values: Option<OutputValues>,
    /// The prediction log rows of a request that records events, which the node that received it logs.
    pub(crate) deferred_log: Vec<ServedRows>,
    /// The definitions of its features, explanations and outputs, if it has any. Without them, PII is masked by name.
    pub(crate) origins: Vec<Origin>,
    /// For a request that records events, the entities whose features were read; see [`crate::recording::receipt_keys`].
    pub(crate) key_digests: Vec<u64>,
}

impl PredictQuery {
    /// Converts and validates a request.
    pub fn from_wire(mut wire: v1::PredictRequest, cluster: u64) -> Result<Self, Failure> {
        let rows = TableRows::from_wire("rows", wire.rows.take().unwrap_or_default())?;
        Self::new(rows, wire, cluster)
    }

    /// The request for these rows to the cluster with this tag; `wire` has everything else.
    pub fn new(rows: TableRows, mut wire: v1::PredictRequest, cluster: u64) -> Result<Self, Failure> {
        let ids = std::mem::take(&mut wire.ids);
        let count = rows.len();
        if count == 0 || count > READ_ROWS_MAX {
            let reason = format!("{count} rows in one request; give 1 to {READ_ROWS_MAX}");
            return Err(Failure::invalid("rows", reason));
        }
        if wire.explain && count > explanations::ROWS_MAX {
            let limit = explanations::ROWS_MAX;
            let reason = format!("{count} rows in one request for explanations; give 1 to {limit}");
            return Err(Failure::invalid("rows", reason));
        }
        if wire.record.is_empty() && !wire.request_id.is_empty() {
            return Err(Failure::invalid(
                "request_id",
                "it has no effect without `record`",
            ));
        }
        let as_of: Vec<Timestamp> = wire
            .as_of_micros
            .iter()
            .copied()
            .map(Timestamp::from_micros)
            .collect();
        if as_of.len() > 1 && as_of.len() != count {
            let reason = format!(
                "{} times for {count} rows: give one per row, one for all, or none",
                as_of.len()
            );
            return Err(Failure::invalid("as_of", reason));
        }
        if !ids.is_empty() && ids.len() != count {
            let reason = format!("{} ids for {count} rows: give one per row, or none", ids.len());
            return Err(Failure::invalid("ids", reason));
        }
        Ok(Self {
            deployment: wire.deployment.clone(),
            rows,
            raw: wire.raw,
            as_of,
            ids,
            consistency: Freshness::from_wire(wire.consistency.clone(), cluster),
            return_features: wire.return_features,
            row_by_row: wire.row_by_row,
            rest: wire,
        })
    }

    /// An internal request, in which each row is validated separately. `raw` says whether the rows are model inputs. `as_of` has
    /// one time per row, or one for all.
    pub fn from_rows(
        deployment: &str,
        (rows, raw): (TableRows, bool),
        as_of: Vec<Timestamp>,
        consistency: Freshness,
    ) -> Self {
        Self {
            deployment: deployment.to_owned(),
            rows,
            raw,
            as_of,
            ids: Vec::new(),
            consistency,
            return_features: false,
            row_by_row: true,
            rest: v1::PredictRequest::default(),
        }
    }

    /// A copy of the request that also returns the features.
    #[must_use]
    pub fn with_features(&self) -> Self {
        Self {
            return_features: true,
            ..self.clone()
        }
    }

    /// The stream or view that the rows are recorded in, if any.
    pub(crate) fn record(&self) -> Option<&str> {
        Some(self.rest.record.as_str()).filter(|name| !name.is_empty())
    }

    /// The idempotency key of a request that records events; empty if it has none.
    pub(crate) fn request_id(&self) -> &str {
        &self.rest.request_id
    }

    /// The same request with a time and an id for each row.
    pub(crate) fn for_events(&self, as_of: Vec<Timestamp>, ids: Vec<String>) -> Self {
        let mut query = self.clone();
        query.rest.as_of_micros = as_of.iter().map(|at| at.micros()).collect();
        query.as_of = as_of;
        query.ids = ids;
        query.rest.counted = false;
        query
    }

    /// Marks a request that records events as the retry of one that was scored.
    pub(crate) const fn mark_counted(&mut self) {
        self.rest.counted = true;
    }

    /// Whether an earlier attempt has counted the rows for metrics and drift monitoring.
    pub(crate) fn is_counted(&self) -> bool {
        self.rest.counted && self.record().is_some()
    }

    /// Whether the request specifies a consistency level.
    pub(crate) fn has_consistency(&self) -> bool {
        self.rest.consistency.as_ref().is_some_and(|it| it.kind.is_some())
    }

    /// Makes the feature read linearizable, also if the request is forwarded.
    pub(crate) fn make_linearizable(&mut self) {
        let kind = Some(v1::consistency::Kind::Linearizable(
            v1::consistency::Linearizable {},
        ));
        self.rest.consistency = Some(v1::Consistency { kind });
        self.consistency = Freshness::Linearizable;
    }

    /// The requested version; `None` for any.
    pub(crate) fn version(&self) -> Option<u64> {
        Some(self.rest.version).filter(|version| *version > 0)
    }

    /// The columns that the client sent or could send.
    pub(crate) fn available_columns(&self) -> impl Iterator<Item = &String> {
        self.rows.names().iter().chain(&self.rest.omitted_columns)
    }

    /// The options of a recommendation, if the single row is the context of one.
    pub(crate) fn ranking(&self) -> Option<&v1::Ranking> {
        self.rest.ranking.as_ref()
    }

    /// Whether explanations were requested.
    pub(crate) fn explains(&self) -> bool {
        self.rest.explain
    }

    /// Whether the rows are this version's raw inputs. Tensors are if the version has no feature service.
    pub(crate) fn has_inputs(&self, version: &ModelVersion) -> bool {
        self.raw || self.rest.tensors.is_some() && version.spec.service.is_none()
    }

    /// Whether the rows have the inputs of this version in their order, under any names.
    pub(crate) fn is_in_order(&self, version: &ModelVersion) -> bool {
        let is_in_order = self.rest.tensors.is_some_and(|tensors| tensors.in_order);
        is_in_order && self.has_inputs(version)
    }

    /// How the rows are given, if they are tensors.
    pub(crate) fn tensors(&self) -> Option<v1::predict_request::Tensors> {
        self.rest.tensors
    }

    /// The inference parameters, each as JSON text.
    pub(crate) const fn parameters(&self) -> &BTreeMap<String, String> {
        &self.rest.parameters
    }

    /// The original shapes of the tensors that were flattened.
    pub(crate) fn shapes(&self) -> &[v1::TensorShape] {
        &self.rest.shapes
    }

    /// The same request to the entry of another model of the deployment.
    pub(crate) fn to_entry(&self, entry: &str) -> Self {
        let mut query = self.clone();
        entry.clone_into(&mut query.deployment);
        entry.clone_into(&mut query.rest.deployment);
        query
    }

    /// The queue capacity available to this request. Low-priority requests may use only half.
    pub(crate) fn queue_limit(&self, limit: u32) -> u32 {
        match self.rest.priority {
            0 | 1 => limit,
            _ => limit.div_ceil(2),
        }
    }

    /// The same request with other rows.
    pub(crate) fn with_rows(&self, rows: TableRows) -> Self {
        Self {
            deployment: self.deployment.clone(),
            rows,
            raw: self.raw,
            as_of: self.as_of.clone(),
            ids: self.ids.clone(),
            consistency: self.consistency.clone(),
            return_features: self.return_features,
            row_by_row: self.row_by_row,
            rest: self.rest.clone(),
        }
    }

    /// The same request for some of the rows.
    pub(crate) fn select(&self, rows: &[usize]) -> Self {
        let as_of = match self.as_of.as_slice() {
            each if each.len() > 1 => rows.iter().map(|row| each[*row]).collect(),
            one_or_none => one_or_none.to_vec(),
        };
        let ids = rows
            .iter()
            .filter_map(|row| self.ids.get(*row).cloned())
            .collect();
        Self {
            as_of,
            ids,
            ..self.with_rows(self.rows.select(rows))
        }
    }

    /// The created time of each recorded event. Empty if they have none, or if a node may be unable to read with two cutoffs.
    pub(crate) fn arrivals(&self, context: &Context) -> Vec<Timestamp> {
        if self.record().is_none() {
            return Vec::new();
        }
        let Some(created) = self.rows.column(CREATED_TIME) else {
            return Vec::new();
        };
        if context
            .control
            .current()
            .version()
            .lacks(ClusterFeature::EventIdentity)
        {
            return Vec::new();
        }
        let time = |value: &Value| match value {
            Value::Timestamp(at) => *at,
            _ => Timestamp::MIN,
        };
        created.iter().map(time).collect()
    }

    /// The event time of each row, or a single one for all.
    pub(crate) fn event_times(&self, now: Timestamp) -> Vec<Timestamp> {
        if self.as_of.is_empty() { vec![now] } else { self.as_of.clone() }
    }

    /// The request as a protocol message.
    pub(crate) fn to_wire(&self) -> v1::PredictRequest {
        v1::PredictRequest {
            rows: Some(self.rows.clone().into_wire()),
            ids: self.ids.clone(),
            ..self.rest.clone()
        }
    }
}

impl Prediction {
    /// A local version's result for zero rows.
    pub(crate) fn empty(loaded: &LoadedVersion, node: NodeId) -> Self {
        Self {
            scores: ModelScores::default(),
            outputs: loaded.model.outputs().to_vec(),
            columns: loaded.model.columns().to_vec(),
            parameters: loaded.version.spec.parameters().to_vec(),
            classes: loaded.model.has_class_outputs(),
            model: loaded.version.model.clone(),
            version: loaded.version.number,
            read_point: ReadPoints::default(),
            node,
            features: None,
            explanations: None,
            cached: 0,
            reasons: Vec::new(),
            served_by: Vec::new(),
            row_versions: Vec::new(),
            output_values: None,
            deferred_log: Vec::new(),
            origins: Vec::new(),
            key_digests: Vec::new(),
        }
    }

    /// Records the services that its features were read with, if any.
    pub(crate) fn add_origin(&mut self, service: Option<ServiceRef<'_>>) {
        let Some(service) = service else {
            return self.origins.push(Origin::default());
        };
        self.origins.extend(service.parts().map(|service| Origin {
            service: service.name.to_owned(),
            revision: if service.is_legacy { 0 } else { service.revision.unwrap_or(0) },
        }));
    }

    /// Expands the result to all rows, of which only those at `indexes` were scored.
    pub(crate) fn scatter(mut self, indexes: &[usize], reasons: Vec<String>) -> Self {
        self.scores = self.scores.scatter(indexes, reasons.len(), self.outputs.len());
        self.features = self
            .features
            .map(|features| features.scatter(indexes, reasons.len()));
        self.explanations = self
            .explanations
            .map(|explanations| explanations.scatter(indexes, reasons.len()));
        self.output_values = OutputValues::gather(reasons.len(), [(indexes, self.output_values.as_ref())]);
        if !self.row_versions.is_empty() {
            let mut row_versions = vec![0; reasons.len()];
            indexes
                .iter()
                .zip(&self.row_versions)
                .for_each(|(row, version)| row_versions[*row] = *version);
            self.row_versions = row_versions;
        }
        self.reasons = reasons;
        self
    }

    /// Removes and returns the model's typed columns, followed by the deployment's outputs; `None` if there are neither.
    pub fn take_columns(&mut self) -> Option<OutputValues> {
        let expressions = self.output_values.take();
        if self.columns.is_empty() {
            return expressions;
        }
        self.scores.pad_columns(self.columns.len());
        let values = std::mem::take(&mut self.scores.columns);
        let mut all = OutputValues::with_model_columns(&self.columns, values, expressions);
        all.clear_failed(&self.reasons);
        Some(all)
    }

    /// The result as a protocol message.
    pub fn into_wire(mut self) -> v1::PredictReply {
        let output_values = self.take_columns().map(|it| it.into_wire(&self.columns));
        let answered_by = self.served_by.into_iter().map(|version| AnsweredBy {
            model: version.model,
            version: version.number,
        });
        v1::PredictReply {
            predictions: self.scores.predictions,
            outputs: self.outputs,
            classes: self.classes,
            values: self.scores.outputs,
            model: self.model,
            version: self.version,
            read_point: Some(self.read_point.into_wire()),
            node: self.node.to_string(),
            features: self.features.map(TableRows::into_wire),
            explanations: self.explanations.map(RowExplanations::into_wire),
            cached: self.cached,
            reasons: self.reasons,
            answered_by: answered_by.collect(),
            answered: self.row_versions,
            fallback: false,
            origins: self.origins,
            output_values,
            declared_parameters: self.parameters,
            deferred_log: ServedRows::encode_all(&self.deferred_log).into(),
            key_digests: self.key_digests,
            ..v1::PredictReply::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use covey_state::Value;

    use super::*;

    fn request(as_of: usize, ids: usize) -> v1::PredictRequest {
        let rows = TableRows::new("rows", vec!["x".into()], vec![vec![Value::Int64(1); 3]]).unwrap();
        v1::PredictRequest {
            rows: Some(rows.into_wire()),
            as_of_micros: vec![7; as_of],
            ids: vec!["id".to_owned(); ids],
            ..v1::PredictRequest::default()
        }
    }

    #[test]
    fn times_and_ids_must_match_the_row_count() {
        for (as_of, ids) in [(0, 0), (1, 3), (3, 0)] {
            assert!(
                PredictQuery::from_wire(request(as_of, ids), 0).is_ok(),
                "{as_of} {ids}"
            );
        }
        let error = PredictQuery::from_wire(request(2, 0), 0).unwrap_err().to_string();
        assert!(error.contains("2 times for 3 rows"), "{error}");
        let error = PredictQuery::from_wire(request(1, 2), 0).unwrap_err().to_string();
        assert!(error.contains("2 ids for 3 rows"), "{error}");
        assert!(PredictQuery::from_wire(v1::PredictRequest::default(), 0).is_err());
    }

    #[test]
    fn explanations_have_a_lower_row_limit() {
        let request = |rows: usize, explain| {
            let column = vec![Value::Int64(1); rows];
            let rows = TableRows::new("rows", vec!["x".into()], vec![column]).unwrap();
            let request = v1::PredictRequest {
                rows: Some(rows.into_wire()),
                explain,
                ..v1::PredictRequest::default()
            };
            PredictQuery::from_wire(request, 0)
        };
        assert!(request(1_001, false).is_ok() && request(1_000, true).is_ok());
        let error = request(1_001, true).unwrap_err().to_string();
        assert!(
            error.contains("1001 rows in one request for explanations"),
            "{error}"
        );
    }
}
