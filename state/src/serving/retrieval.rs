//! Retrieval: where a deployment finds the candidates that it ranks for a recommendation, and which of them are eligible.

use minicbor::{Decode, Encode};

use crate::catalog::transformation::{Float32Features, Transformation};
use crate::value::DataType;

/// Maximum number of distinct candidates per request.
pub const CANDIDATES_MAX: usize = 5_000;
/// Maximum number of items that a request returns.
pub const COUNT_MAX: u32 = 1_000;
/// Default number of items that a request returns.
pub const COUNT_DEFAULT: u32 = 10;
/// Default number of candidates from one nearest-neighbor search.
pub const NEIGHBORS_DEFAULT: u32 = 100;
/// Maximum number of candidates from one nearest-neighbor search.
pub const NEIGHBORS_MAX: u32 = 1_000;
/// Maximum number of candidate sources, and of exclusion lists.
pub const SOURCES_MAX: usize = 8;
/// The logged column that identifies an impression's request.
pub const REQUEST_ID_COLUMN: &str = "request_id";
/// The logged column with an impression's rank in its response, from 1.
pub const POSITION_COLUMN: &str = "position";
/// The name of the filter's result. No feature can have it.
pub const FILTER_NAME: &str = "retrieval.filter";

/// How a deployment turns a request into candidates.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Retrieval {
    /// The join key that identifies a candidate.
    #[n(0)]
    pub item: String,
    /// The sources, whose candidates are merged. Without any, each request has its own candidates.
    #[n(1)]
    pub sources: Vec<CandidateSource>,
    /// A condition on the service's features that a candidate must meet.
    #[n(2)]
    pub filter: Option<Transformation>,
    /// List features whose items are never returned.
    #[n(3)]
    pub exclude: Vec<String>,
    /// The number of items to return, unless the request specifies it.
    #[n(4)]
    pub count: u32,
}

/// A source of candidates.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum CandidateSource {
    /// The items in this list feature.
    #[n(0)]
    List(#[n(0)] String),
    /// The nearest neighbors of a vector.
    #[n(1)]
    Nearest(#[n(0)] NearestSource),
}

/// A nearest-neighbor search for candidates.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct NearestSource {
    /// The searched view, whose only join key identifies an item.
    #[n(0)]
    pub view: String,
    /// Its vector column.
    #[n(1)]
    pub column: String,
    /// The feature or step output that holds the query vector.
    #[n(2)]
    pub query: String,
    /// The number of neighbors.
    #[n(3)]
    pub count: u32,
    /// A SQL condition on the view's columns, applied during the search; empty for none.
    #[n(4)]
    pub filter: String,
}

impl Retrieval {
    /// The nearest-neighbor sources.
    pub fn searches(&self) -> impl Iterator<Item = &NearestSource> {
        self.sources.iter().filter_map(|source| match source {
            CandidateSource::Nearest(nearest) => Some(nearest),
            CandidateSource::List(_) => None,
        })
    }

    /// The list features that are sources.
    pub fn lists(&self) -> impl Iterator<Item = &String> {
        self.sources.iter().filter_map(|source| match source {
            CandidateSource::List(feature) => Some(feature),
            CandidateSource::Nearest(_) => None,
        })
    }

    /// The features that decide which items are eligible. The returned items reveal their values.
    pub fn selectors(&self) -> impl Iterator<Item = &str> {
        let lists = self.lists().chain(&self.exclude).map(String::as_str);
        let filtered = self.filter.iter().flat_map(|it| it.expression.features());
        let queries = self.searches().map(|search| search.query.as_str());
        lists.chain(filtered).chain(queries)
    }

    /// The same settings with other names for the [selectors](Self::selectors).
    #[must_use]
    pub fn renamed(&self, rename: &dyn Fn(&str) -> String) -> Self {
        let mut renamed = self.clone();
        let sources = renamed.sources.iter_mut().map(|source| match source {
            CandidateSource::List(feature) => feature,
            CandidateSource::Nearest(nearest) => &mut nearest.query,
        });
        for name in sources.chain(&mut renamed.exclude) {
            *name = rename(name);
        }
        if let Some(filter) = &mut renamed.filter {
            filter.expression = filter.expression.renamed(rename);
        }
        renamed
    }

    /// Whether a search takes its query vector from this feature or step output.
    pub fn searches_with(&self, name: &str) -> bool {
        self.searches().any(|nearest| nearest.query == name)
    }
}

/// A filter that compares float32 features as a service's transformations do. `type_of` returns the type of a feature.
pub fn rounded_filter(filter: &Transformation, type_of: &dyn Fn(&str) -> Option<DataType>) -> Transformation {
    let features = filter.expression.features().into_iter();
    let types = features.filter_map(|name| Some((name.to_owned(), type_of(name)?)));
    let mut rounded = filter.clone();
    Float32Features::of_types(&types.collect()).resolve(&mut rounded);
    rounded
}
