//! Vectors of 32-bit floats, such as embeddings, and their similarity metrics.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Maximum vector dimension.
pub const DIMENSION_MAX: u16 = 16_384;
/// The size of one component, in bytes.
const NUMBER_BYTES: usize = size_of::<f32>();

/// Between one and [`DIMENSION_MAX`] finite numbers, each in four little-endian bytes.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, Encode, Decode)]
#[cbor(transparent)]
pub struct Vector(#[n(0)] Box<[u8]>);

impl Vector {
    /// The vector of these numbers; `None` if one is not finite, or if there are none or too many.
    pub fn new(numbers: &[f32]) -> Option<Self> {
        let is_valid = (1..=usize::from(DIMENSION_MAX)).contains(&numbers.len())
            && numbers.iter().all(|number| number.is_finite());
        // Normalize -0.0, so that equal vectors have equal bytes.
        let bytes = numbers.iter().flat_map(|number| (number + 0.0).to_le_bytes());
        is_valid.then(|| Self(bytes.collect()))
    }

    /// Decodes the output of [`Self::as_bytes`].
    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let dimension = bytes.len() / NUMBER_BYTES;
        let is_aligned = bytes.len().is_multiple_of(NUMBER_BYTES);
        (is_aligned && (1..=usize::from(DIMENSION_MAX)).contains(&dimension)).then(|| Self(bytes.into()))
    }

    /// Its encoded components.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The number of components.
    pub fn dimension(&self) -> u16 {
        u16::try_from(self.0.len() / NUMBER_BYTES).unwrap_or(u16::MAX)
    }

    /// The component at a position, from 0.
    #[inline]
    pub fn component(&self, position: usize) -> Option<f32> {
        let (numbers, _) = self.0.as_chunks::<NUMBER_BYTES>();
        numbers.get(position).map(|number| f32::from_le_bytes(*number))
    }

    /// Its components.
    pub fn numbers(&self) -> impl ExactSizeIterator<Item = f32> + '_ {
        let (numbers, _) = self.0.as_chunks::<NUMBER_BYTES>();
        numbers.iter().map(|number| f32::from_le_bytes(*number))
    }
}

/// A vector similarity metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cbor(index_only)]
pub enum Similarity {
    /// The cosine of the angle between them; 0 if one of them is all zeros.
    #[n(0)]
    Cosine,
    #[n(1)]
    DotProduct,
    /// Euclidean distance: smaller is closer.
    #[n(2)]
    Euclidean,
}

impl Similarity {
    /// The similarity of two vectors of equal dimension, accumulated in `f64`.
    pub fn compute(self, left: &Vector, right: &Vector) -> f64 {
        let product = |left: f64, right: f64| left * right;
        match self {
            Self::DotProduct => sum(left, right, product),
            Self::Euclidean => sum(left, right, |left, right| (left - right) * (left - right)).sqrt(),
            Self::Cosine => {
                let norms = (sum(left, left, product) * sum(right, right, product)).sqrt();
                if norms > 0.0 { sum(left, right, product) / norms } else { 0.0 }
            }
        }
    }

    /// Converts a similarity to a score where higher means closer.
    pub const fn ranking_score(self, similarity: f64) -> f64 {
        match self {
            Self::Cosine | Self::DotProduct => similarity,
            Self::Euclidean => -similarity,
        }
    }
}

/// Independent accumulators, so that the CPU can add several in parallel.
const LANES: usize = 8;

fn sum(left: &Vector, right: &Vector, term: impl Fn(f64, f64) -> f64) -> f64 {
    let (left, _) = left.0.as_chunks::<NUMBER_BYTES>();
    let (right, _) = right.0.as_chunks::<NUMBER_BYTES>();
    let number = |bytes: &[u8; NUMBER_BYTES]| f64::from(f32::from_le_bytes(*bytes));
    let mut lanes = [0.0_f64; LANES];
    let (left, left_rest) = left.as_chunks::<LANES>();
    let (right, right_rest) = right.as_chunks::<LANES>();
    // Chunks of a constant length let the compiler use SIMD instructions.
    for (left, right) in left.iter().zip(right) {
        lanes = std::array::from_fn(|lane| lanes[lane] + term(number(&left[lane]), number(&right[lane])));
    }
    for ((lane, left), right) in lanes.iter_mut().zip(left_rest).zip(right_rest) {
        *lane += term(number(left), number(right));
    }
    lanes.iter().sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similarity_metrics_match_their_definitions() {
        let vector = |numbers: &[f32]| Vector::new(numbers).unwrap();
        let left = vector(&[3.0, 0.0]);
        let right = vector(&[3.0, 4.0]);
        assert_eq!(Similarity::DotProduct.compute(&left, &right), 9.0);
        assert_eq!(Similarity::Euclidean.compute(&left, &right), 4.0);
        assert_eq!(Similarity::Cosine.compute(&left, &right), 0.6);
        assert_eq!(Similarity::Cosine.compute(&left, &vector(&[0.0, 0.0])), 0.0);
        let long: Vec<f32> = (0..100_u8).map(f32::from).collect();
        let squares: f64 = (0..100).map(|number| f64::from(number * number)).sum();
        assert_eq!(
            Similarity::DotProduct.compute(&vector(&long), &vector(&long)),
            squares
        );
        assert!(Similarity::Euclidean.ranking_score(1.0) > Similarity::Euclidean.ranking_score(2.0));
    }

    #[test]
    fn only_finite_vectors_are_accepted_and_they_round_trip() {
        let vector = Vector::new(&[0.1, -0.0, -3.5]).unwrap();
        assert_eq!(vector.numbers().collect::<Vec<_>>(), [0.1, 0.0, -3.5]);
        assert_eq!(vector, Vector::new(&[0.1, 0.0, -3.5]).unwrap());
        assert_eq!(Vector::from_bytes(vector.as_bytes()), Some(vector));
        for invalid in [vec![], vec![f32::NAN], vec![0.0; usize::from(DIMENSION_MAX) + 1]] {
            assert_eq!(Vector::new(&invalid), None);
        }
        assert_eq!(Vector::from_bytes(&[0; 5]), None);
    }
}
