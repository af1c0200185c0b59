//! Collects a request's candidates from the caller's list, or from the deployment's sources.
//!
//! Invariants: the candidates are distinct and not excluded. Fewer than the requested number are eligible only if every source is
//! exhausted.

use std::collections::HashSet;

use covey_features::nearest::{self, EXCLUDED_MAX, Search, Target};
use covey_features::schema;
use covey_proto::v1;
use covey_runtime::error::Failure;
use covey_state::entity::{EntityKey, KeyPart};
use covey_state::serving::retrieval::{CANDIDATES_MAX, CandidateSource, NEIGHBORS_MAX, NearestSource};
use covey_state::{DataType, Value};

use super::features::Features;
use super::plan::{RetrievalPlan, holds_items};
use super::ranking::RankRequest;

/// The candidates so far.
struct Candidates<'a> {
    request: RankRequest<'a>,
    plan: &'a RetrievalPlan,
    /// The excluded items and the candidates.
    known: HashSet<KeyPart>,
    count: usize,
    /// The candidates whose features have not been read yet.
    unread: Vec<Value>,
    /// The searches that may have more neighbors.
    open: Vec<&'a NearestSource>,
}

/// Adds a request's eligible candidates to its shared features. Continues the searches until at least `wanted` are eligible.
pub(super) async fn retrieve(
    request: RankRequest<'_>,
    features: &mut Features,
    plan: &RetrievalPlan,
    wanted: usize,
) -> Result<(), Failure> {
    let mut known = HashSet::new();
    for name in &request.retrieval.exclude {
        known.extend(items_of(features.shared(name)));
    }
    let mut candidates = Candidates {
        request,
        plan,
        known,
        count: 0,
        unread: Vec::new(),
        open: Vec::new(),
    };
    candidates.add_sources(features).await?;
    loop {
        let items = std::mem::take(&mut candidates.unread);
        features.add_eligible(request, &plan.per_item, items).await?;
        if features.eligible() >= wanted || candidates.open.is_empty() {
            return Ok(());
        }
        candidates.continue_searches(features, wanted).await?;
    }
}

impl<'a> Candidates<'a> {
    /// Adds the caller's list, or else the items of each source.
    async fn add_sources(&mut self, features: &mut Features) -> Result<(), Failure> {
        let RankRequest { query, retrieval, .. } = self.request;
        if let Some(given) = query.ranking().and_then(|it| it.candidates.as_ref()) {
            let list = given_list(given, self.plan.item_type)?;
            return self.add("candidates", items_of(&list));
        }
        if retrieval.sources.is_empty() {
            let reason = "the deployment declares no candidate sources, so the request must give the items";
            return Err(Failure::invalid("candidates", reason));
        }
        // A search skips only the excluded items, so that its neighbors do not depend on the other sources.
        let excluded = self.known_entities();
        for source in &retrieval.sources {
            match source {
                CandidateSource::List(name) => self.add(name, items_of(features.shared(name)))?,
                CandidateSource::Nearest(source) => {
                    let count = source.count as usize;
                    self.add_neighbors(features, source, count, excluded.clone())
                        .await?;
                }
            }
        }
        Ok(())
    }

    /// Adds the next neighbors of each open search, about doubling the candidates. Fails if a limit prevents that.
    async fn continue_searches(&mut self, features: &mut Features, wanted: usize) -> Result<(), Failure> {
        let before = self.count;
        let step = before.max(wanted).min(NEIGHBORS_MAX as usize);
        for source in std::mem::take(&mut self.open) {
            match step.min(CANDIDATES_MAX - self.count) {
                0 => self.open.push(source),
                count => {
                    let excluded = self.known_entities();
                    self.add_neighbors(features, source, count, excluded).await?;
                }
            }
        }
        if self.count > before || self.open.is_empty() {
            return Ok(());
        }
        let reason = format!(
            "only {} of {before} candidates are eligible, but {wanted} items are requested, and the limits are {CANDIDATES_MAX} \
             candidates and {EXCLUDED_MAX} skipped items; move selective conditions to `nearest.filter`, or shorten `exclude`",
            features.eligible()
        );
        Err(Failure::invalid("retrieval.filter", reason))
    }

    /// The known items, as far as a search can skip them. Further ones are removed from its result instead.
    fn known_entities(&self) -> Vec<EntityKey> {
        let mut items: Vec<&KeyPart> = self.known.iter().collect();
        // Sorted, so that the same request has the same result.
        items.sort_unstable();
        let items = items.into_iter().take(EXCLUDED_MAX);
        items.map(|item| EntityKey(vec![item.clone()])).collect()
    }

    /// Adds the `count` nearest items that are not excluded. A null query vector, as for a new user, has none.
    async fn add_neighbors(
        &mut self,
        features: &mut Features,
        source: &'a NearestSource,
        count: usize,
        excluded: Vec<EntityKey>,
    ) -> Result<(), Failure> {
        let RankRequest {
            context,
            caller,
            query,
            ..
        } = self.request;
        context
            .control
            .current()
            .check_shared(&query.deployment, [&source.view])?;
        let vector = match features.shared(&source.query) {
            Value::Vector(vector) => vector.clone(),
            Value::Null => return Ok(()),
            _ => {
                let reason = format!("the query `{}` is not a vector", source.query);
                return Err(Failure::invalid("retrieval.sources", reason));
            }
        };
        let view = schema::usable(context, caller, &source.view).await?;
        self.plan.check_view(&view, &self.request.retrieval.item)?;
        let search = Search {
            view: &view,
            column: &source.column,
            target: Target::Vector(vector),
            similarity: None,
            count,
            filter: &source.filter,
            excluded,
            exact: false,
            effort: 0,
            freshness: &query.consistency,
        };
        let mut found = nearest::search(context, caller, search).await?;
        let views = || vec![source.view.as_str()];
        crate::request::staleness::check(context, caller, &query.deployment, views, &mut found.read_point)
            .await?;
        features.add_read_point(found.read_point);
        if found.neighbours.len() == count {
            self.open.push(source);
        }
        self.known.reserve(found.neighbours.len());
        self.unread.reserve(found.neighbours.len());
        let items = found.neighbours.into_iter().flat_map(|it| it.entity.0);
        self.add(&source.view, items)
    }

    /// Adds the new items. `source` names their origin in the error for too many candidates.
    fn add(&mut self, source: &str, items: impl Iterator<Item = KeyPart>) -> Result<(), Failure> {
        for item in items {
            let value = Value::from(&item);
            if !self.known.insert(item) {
                continue;
            }
            if self.count == CANDIDATES_MAX {
                let reason = format!(
                    "too many candidates: with `{source}`, the request has more than the limit of {CANDIDATES_MAX}; \
                     shorten the list or retrieve fewer"
                );
                return Err(Failure::invalid("candidates", reason));
            }
            self.count += 1;
            self.unread.push(value);
        }
        Ok(())
    }
}

/// The items of a list whose type has been checked. A null has none.
fn items_of(value: &Value) -> impl Iterator<Item = KeyPart> + '_ {
    let list = match value {
        Value::List(list) => Some(list),
        _ => None,
    };
    let values = list.into_iter().flat_map(|list| list.values());
    values.filter_map(|value| match value {
        Value::Int64(number) => Some(KeyPart::Int64(number)),
        Value::Int32(number) => Some(KeyPart::Int64(number.into())),
        Value::String(text) => Some(KeyPart::String(text)),
        _ => None,
    })
}

/// Converts the caller's list, which may have any element type if it is empty.
fn given_list(given: &v1::Value, item_type: DataType) -> Result<Value, Failure> {
    let value =
        Value::try_from(given.clone()).map_err(|error| Failure::invalid("candidates", error.to_string()))?;
    if let Value::List(list) = &value
        && (holds_items(list.element().data_type(), item_type) || list.values().next().is_none())
    {
        return Ok(value);
    }
    let found = value
        .data_type()
        .map_or_else(|| "null".to_owned(), |it| it.to_string());
    let reason = format!("it is {found}, but a list of items is list({item_type})");
    Err(Failure::invalid("candidates", reason))
}
