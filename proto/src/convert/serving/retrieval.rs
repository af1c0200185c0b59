//! The retrieval settings of a deployment.

use covey_state::catalog::transformation::Transformation;
use covey_state::serving::retrieval::{
    COUNT_DEFAULT, CandidateSource, FILTER_NAME, NEIGHBORS_DEFAULT, NearestSource, Retrieval,
};

use crate::convert::expression::parse;
use crate::convert::{InvalidField, convert_all, required, try_convert_all};
use crate::v1;
use crate::v1::retrieval::source::Kind;

const fn or_default(number: u32, default: u32) -> u32 {
    if number == 0 { default } else { number }
}

impl TryFrom<v1::Retrieval> for Retrieval {
    type Error = InvalidField;

    fn try_from(retrieval: v1::Retrieval) -> Result<Self, InvalidField> {
        let filter = if retrieval.filter.is_empty() {
            None
        } else {
            Some(Transformation {
                name: FILTER_NAME.to_owned(),
                expression: parse(&retrieval.filter).map_err(|reason| InvalidField::new("filter", reason))?,
                text: retrieval.filter,
                is_rounded: false,
            })
        };
        Ok(Self {
            item: retrieval.item,
            sources: try_convert_all(retrieval.sources, "sources")?,
            filter,
            exclude: retrieval.exclude,
            count: or_default(retrieval.count, COUNT_DEFAULT),
        })
    }
}

impl From<Retrieval> for v1::Retrieval {
    fn from(retrieval: Retrieval) -> Self {
        Self {
            item: retrieval.item,
            sources: convert_all(retrieval.sources),
            filter: retrieval.filter.map(|filter| filter.text).unwrap_or_default(),
            exclude: retrieval.exclude,
            count: retrieval.count,
        }
    }
}

impl TryFrom<v1::retrieval::Source> for CandidateSource {
    type Error = InvalidField;

    fn try_from(source: v1::retrieval::Source) -> Result<Self, InvalidField> {
        Ok(match required(source.kind, "kind")? {
            Kind::List(feature) => Self::List(feature),
            Kind::Nearest(nearest) => Self::Nearest(NearestSource {
                view: nearest.view,
                column: nearest.column,
                query: nearest.query,
                count: or_default(nearest.count, NEIGHBORS_DEFAULT),
                filter: nearest.filter,
            }),
        })
    }
}

impl From<CandidateSource> for v1::retrieval::Source {
    fn from(source: CandidateSource) -> Self {
        let kind = match source {
            CandidateSource::List(feature) => Kind::List(feature),
            CandidateSource::Nearest(nearest) => Kind::Nearest(v1::retrieval::Nearest {
                view: nearest.view,
                column: nearest.column,
                query: nearest.query,
                count: nearest.count,
                filter: nearest.filter,
            }),
        };
        Self { kind: Some(kind) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wire(filter: &str) -> v1::Retrieval {
        let kinds = [
            Kind::List("users__saved".to_owned()),
            Kind::Nearest(v1::retrieval::Nearest::default()),
        ];
        v1::Retrieval {
            item: "item_id".to_owned(),
            sources: kinds
                .map(|kind| v1::retrieval::Source { kind: Some(kind) })
                .to_vec(),
            filter: filter.to_owned(),
            exclude: vec!["users__seen".to_owned()],
            count: 0,
        }
    }

    #[test]
    fn omitted_counts_get_defaults_and_settings_round_trip() {
        let retrieval = Retrieval::try_from(wire("items__stock > 0")).unwrap();
        let neighbors = retrieval.searches().next().unwrap().count;
        assert_eq!((retrieval.count, neighbors), (10, 100));
        let converted = v1::Retrieval::from(retrieval.clone());
        assert_eq!(Retrieval::try_from(converted), Ok(retrieval));
    }

    #[test]
    fn a_malformed_filter_is_rejected_with_its_field() {
        assert_eq!(Retrieval::try_from(wire("stock >")).unwrap_err().field, "filter");
    }
}
