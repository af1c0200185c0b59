//! What a row adds to a column part of a tile. Decayed sums, vectors and moments need several adjacent parts, but no format of their own.

use super::decay::Decay;
use super::{ColumnTile, moments};
use crate::catalog::window::Aggregate;
use crate::row::RowVersion;
use crate::value::Value;

/// The number that a part derives from a row's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Term {
    Value,
    Decayed(Decay),
    /// The component of a vector at this position.
    Component(usize),
    /// The value to this power.
    Power(usize),
}

impl Term {
    /// The number of an aggregate's column parts.
    pub(super) fn count(aggregate: &Aggregate) -> usize {
        match Self::at(aggregate, 0) {
            Self::Value => 1,
            Self::Decayed(_) => Decay::parts(0).len(),
            Self::Component(_) => usize::from(aggregate.dimension),
            Self::Power(_) => moments::POWERS,
        }
    }

    /// The term of one of these parts.
    pub(super) fn at(aggregate: &Aggregate, position: usize) -> Self {
        if aggregate.half_life_micros > 0 {
            Self::Decayed(Decay::parts(aggregate.half_life_micros)[position])
        } else if aggregate.dimension > 0 {
            Self::Component(position)
        } else if aggregate.function.reads_powers() {
            Self::Power(position + 1)
        } else {
            Self::Value
        }
    }

    /// Adds a row's value to a part.
    #[inline]
    pub(super) fn observe(self, part: &mut ColumnTile, version: RowVersion, value: &Value) {
        // Only a count accepts other values than numbers.
        let number = value.as_number().unwrap_or(0.0);
        match self {
            Self::Value => part.observe(version, number),
            Self::Decayed(decay) => {
                if let Some(term) = decay.term(version.event_time, number) {
                    part.observe(version, term);
                }
            }
            Self::Component(position) => {
                if let Value::Vector(vector) = value {
                    part.count += 1;
                    part.sum.add(vector.component(position).map_or(0.0, f64::from));
                }
            }
            Self::Power(exponent) => moments::observe(part, exponent, number),
        }
    }
}
