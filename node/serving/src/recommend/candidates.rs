//! Collects a request's candidates from the caller's list, or from the deployment's sources.
//!
//! Invariant: the candidates are distinct and not excluded, in the order of the sources and then of each source's items.

use std::collections::HashSet;

use covey_features::nearest::{self, EXCLUDED_MAX, Search, Target};
use covey_features::schema;
use covey_proto::v1;
use covey_runtime::error::Failure;
use covey_state::catalog::InstalledView;
use covey_state::entity::{EntityKey, KeyPart};
use covey_state::retrieval::{CANDIDATES_MAX, CandidateSource, NearestSource};
use covey_state::{DataType, Value};

use super::features::Features;
use super::plan::holds_items;
use super::ranking::RankRequest;

/// The candidates so far.
#[derive(Default)]
struct Candidates {
    items: Vec<Value>,
    /// These items and the excluded ones.
    known: HashSet<KeyPart>,
}

impl Candidates {
    /// Adds the new items. `source` names their origin in the error for too many candidates.
    fn add(&mut self, source: &str, items: impl Iterator<Item = KeyPart>) -> Result<(), Failure> {
        for item in items {
            let value = Value::from(&item);
            if !self.known.insert(item) {
                continue;
            }
            if self.items.len() == CANDIDATES_MAX {
                let reason = format!(
                    "too many candidates: with `{source}`, the request has more than the limit of {CANDIDATES_MAX}; \
                     shorten the list or retrieve fewer"
                );
                return Err(Failure::invalid("candidates", reason));
            }
            self.items.push(value);
        }
        Ok(())
    }
}

/// The candidates of a request whose shared features have been read.
pub(super) async fn retrieve(
    request: RankRequest<'_>,
    features: &mut Features,
    item_type: DataType,
) -> Result<Vec<Value>, Failure> {
    let retrieval = request.retrieval;
    let mut excluded: Vec<KeyPart> = Vec::new();
    for name in &retrieval.exclude {
        excluded.extend(items_of(features.shared(name)));
    }
    let mut candidates = Candidates::default();
    candidates.known.extend(excluded.iter().cloned());
    if let Some(given) = request.query.ranking().and_then(|it| it.candidates.as_ref()) {
        candidates.add("candidates", items_of(&given_list(given, item_type)?))?;
        return Ok(candidates.items);
    }
    if retrieval.sources.is_empty() {
        let reason = "the deployment declares no candidate sources, so the request must give the items";
        return Err(Failure::invalid("candidates", reason));
    }
    for source in &retrieval.sources {
        match source {
            CandidateSource::List(name) => candidates.add(name, items_of(features.shared(name)))?,
            CandidateSource::Nearest(source) => {
                let found = search(request, (source, item_type), features, &excluded).await?;
                candidates.add(&source.view, found.into_iter())?;
            }
        }
    }
    Ok(candidates.items)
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

/// The nearest items that are not excluded. A null query vector, as for a new user, has none.
async fn search(
    request: RankRequest<'_>,
    (source, item_type): (&NearestSource, DataType),
    features: &mut Features,
    excluded: &[KeyPart],
) -> Result<Vec<KeyPart>, Failure> {
    let vector = match features.shared(&source.query) {
        Value::Vector(vector) => vector.clone(),
        Value::Null => return Ok(Vec::new()),
        _ => {
            let reason = format!("the query `{}` is not a vector", source.query);
            return Err(Failure::invalid("retrieval.sources", reason));
        }
    };
    let view = schema::usable(request.context, request.caller, &source.view).await?;
    check_view(&view, item_type)?;
    // Further excluded items are removed from the result instead.
    let excluded = excluded.iter().take(EXCLUDED_MAX);
    let search = Search {
        view: &view,
        column: &source.column,
        target: Target::Vector(vector),
        similarity: None,
        count: source.count as usize,
        filter: &source.filter,
        excluded: excluded.map(|item| EntityKey(vec![item.clone()])).collect(),
        exact: false,
        effort: 0,
        freshness: &request.query.consistency,
    };
    let found = nearest::search(request.context, request.caller, search).await?;
    features.add_read_point(found.read_point);
    Ok(found.neighbours.into_iter().flat_map(|it| it.entity.0).collect())
}

/// Rejects a view whose entities are not items.
pub(super) fn check_view(view: &InstalledView, item_type: DataType) -> Result<(), Failure> {
    if matches!(view.join_keys.as_slice(), [key] if key.data_type == item_type) {
        return Ok(());
    }
    let name = &view.definition.name;
    let reason = format!("view `{name}` must have a single join key of the item's type, {item_type}");
    Err(Failure::invalid("retrieval.sources", reason))
}
