//! Caches the predictions of one model version, by the exact bits of the feature vector.
//!
//! The cache has two generations. A vector that is requested again moves to the young one. When that is full, the old one is
//! evicted and handed to the caller to drop.
//!
//! Invariants: the cache has at most `ENTRIES_MAX` entries, and its vectors have at most `BYTES_MAX` bytes. A hit is the model's
//! prediction for exactly the same bits.

use std::collections::HashMap;

use covey_ml::frame::{ColumnValues, Frame};

/// The maximum number of cached predictions per version on one node.
const ENTRIES_MAX: usize = 65_536;
/// Limit for the size of their vectors in bytes; one KiB for each entry.
const BYTES_MAX: usize = 64 << 20;

/// The bits of a feature vector.
pub(crate) type Vector = Box<[u8]>;

/// Vectors with their predictions.
type Generation = HashMap<Vector, f64>;

/// The cache of one version.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    young: Generation,
    /// The size of the young vectors in bytes.
    young_bytes: usize,
    old: Generation,
    evicted: Option<Generation>,
}

impl Cache {
    /// The prediction for this vector, if it is cached.
    pub(crate) fn get(&mut self, vector: &[u8]) -> Option<f64> {
        if let Some(prediction) = self.young.get(vector) {
            return Some(*prediction);
        }
        let (vector, prediction) = self.old.remove_entry(vector)?;
        self.put(vector, prediction);
        Some(prediction)
    }

    /// Adds a prediction to the cache.
    pub(crate) fn put(&mut self, vector: Vector, prediction: f64) {
        let bytes = vector.len();
        if bytes > BYTES_MAX / 2 {
            return;
        }
        if self.young.len() >= ENTRIES_MAX / 2 || self.young_bytes + bytes > BYTES_MAX / 2 {
            // Preallocate the previous size, because growing would rehash all entries at once.
            let young = Generation::with_capacity(self.young.len());
            let old = std::mem::replace(&mut self.young, young);
            self.evicted = Some(std::mem::replace(&mut self.old, old));
            self.young_bytes = 0;
        }
        if self.young.insert(vector, prediction).is_none() {
            self.young_bytes += bytes;
        }
    }

    /// Takes the evicted generation, so that the caller can free it.
    pub(crate) fn take_evicted(&mut self) -> Option<impl Send + use<>> {
        self.evicted.take()
    }
}

/// The bits of one row of a frame as a key for the cache.
pub(crate) fn row_key(frame: &Frame, row: usize) -> Vector {
    // Exact capacity for numeric columns.
    let mut bits = Vec::with_capacity(frame.columns().len() * size_of::<f64>());
    for column in frame.columns() {
        match &column.values {
            ColumnValues::Float(values) => bits.extend_from_slice(&values[row].to_bits().to_be_bytes()),
            ColumnValues::Text(values) => {
                // A null string gets an impossible length, so that different vectors never have the same key.
                let length = values.at(row).map_or(u64::MAX, |text| text.len() as u64);
                bits.extend_from_slice(&length.to_be_bytes());
                bits.extend_from_slice(values.at(row).unwrap_or_default().as_bytes());
            }
        }
    }
    bits.into_boxed_slice()
}

#[cfg(test)]
mod tests {
    use covey_ml::frame::Column;

    use super::*;

    #[test]
    fn null_string_differs_from_empty_string() {
        let text = Column::text("c", vec![None, Some(String::new()), Some(String::new())]);
        let frame = Frame::new(vec![text, Column::float("x", vec![0.0, 0.0, -0.0])]).unwrap();
        let bits: Vec<Vector> = (0..3).map(|row| row_key(&frame, row)).collect();
        assert_ne!(bits[0], bits[1]);
        assert_ne!(bits[1], bits[2]);
        assert_eq!(bits[1], row_key(&frame, 1));
    }

    #[test]
    fn cache_is_bounded_and_keeps_recently_used_entries() {
        let mut cache = Cache::default();
        let key = |number: usize| number.to_be_bytes().to_vec().into_boxed_slice();
        for number in 0..2 * ENTRIES_MAX {
            cache.put(key(number), 1.0);
            assert_eq!(cache.get(&key(0)), Some(1.0));
        }
        assert!(cache.young.len() + cache.old.len() <= ENTRIES_MAX);
        assert_eq!(cache.get(&key(1)), None);
    }

    #[test]
    fn large_vectors_are_evicted_by_size() {
        let mut cache = Cache::default();
        let key = |number: usize| {
            let mut key = vec![0; BYTES_MAX / 8];
            key[..8].copy_from_slice(&number.to_be_bytes());
            key.into_boxed_slice()
        };
        for number in 0..20 {
            cache.put(key(number), 1.0);
        }
        assert!(cache.young.len() + cache.old.len() <= 8);
        assert_eq!(cache.get(&key(19)), Some(1.0));
        cache.put(vec![0; BYTES_MAX].into_boxed_slice(), 1.0);
        assert_eq!(cache.get(&vec![0; BYTES_MAX]), None);
    }
}
