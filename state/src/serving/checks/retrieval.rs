//! Validates a deployment's retrieval settings in isolation. The features that they name depend on the served version.

use crate::machine::rejection::Rejection;
use crate::machine::validation::{check_limit, check_text, ensure};
use crate::serving::deployment::Deployment;
use crate::serving::ensemble::EnsembleStrategy;
use crate::serving::retrieval::{
    COUNT_MAX, CandidateSource, NEIGHBORS_MAX, POSITION_COLUMN, REQUEST_ID_COLUMN, Retrieval, SOURCES_MAX,
};

pub(super) fn check(spec: &Deployment, retrieval: &Retrieval) -> Result<(), Rejection> {
    let item = retrieval.item.as_str();
    check_reference("retrieval.item", item)?;
    let is_reserved = [REQUEST_ID_COLUMN, POSITION_COLUMN].contains(&item);
    ensure(!is_reserved, "retrieval.item", || {
        format!("`{item}` is the name of another column of impressions; rename the join key")
    })?;
    check_count("retrieval.count", retrieval.count, COUNT_MAX)?;
    check_limit(retrieval.sources.len(), SOURCES_MAX, "candidate sources")?;
    check_limit(retrieval.exclude.len(), SOURCES_MAX, "exclusion lists")?;
    for (index, source) in retrieval.sources.iter().enumerate() {
        check_source(&format!("retrieval.sources[{index}]"), source)?;
    }
    for feature in &retrieval.exclude {
        check_reference("retrieval.exclude", feature)?;
    }
    if let Some(filter) = &retrieval.filter {
        check_text("retrieval.filter", &filter.text)?;
    }
    ensure(spec.outputs.is_empty(), "retrieval", || {
        "recommendations return scores only: remove `outputs`".to_owned()
    })?;
    let mut ensemble = spec.ensemble.iter();
    let has_one_ranker =
        ensemble.all(|it| matches!(it.choice, EnsembleStrategy::Own) && it.fallback.is_none());
    ensure(has_one_ranker, "retrieval", || {
        "one model ranks all candidates: remove `switch`, `average` and `fallback`".to_owned()
    })
}

fn check_source(field: &str, source: &CandidateSource) -> Result<(), Rejection> {
    match source {
        CandidateSource::List(feature) => check_reference(&format!("{field}.list"), feature),
        CandidateSource::Nearest(nearest) => {
            let field = |name: &str| format!("{field}.nearest.{name}");
            check_reference(&field("view"), &nearest.view)?;
            check_reference(&field("column"), &nearest.column)?;
            check_reference(&field("query"), &nearest.query)?;
            check_text(&field("filter"), &nearest.filter)?;
            check_count(&field("count"), nearest.count, NEIGHBORS_MAX)
        }
    }
}

fn check_reference(field: &str, name: &str) -> Result<(), Rejection> {
    ensure(!name.is_empty(), field, || "the name is missing".to_owned())?;
    check_text(field, name)
}

fn check_count(field: &str, count: u32, limit: u32) -> Result<(), Rejection> {
    ensure((1..=limit).contains(&count), field, || {
        format!("{count} is not a number from 1 to {limit}")
    })
}
