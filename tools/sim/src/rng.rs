//! Seeded randomness for a simulation run.
//!
//! Each component has its own stream, so that an extra draw in one does not affect the others.

use rand::{Rng as _, SeedableRng as _};
use rand_xoshiro::Xoshiro256PlusPlus;

/// One random stream.
#[derive(Debug, Clone)]
pub(crate) struct SimRng(Xoshiro256PlusPlus);

impl SimRng {
    /// Derives the stream called `name` from a seed.
    pub(crate) fn new(seed: u64, name: &str) -> Self {
        let name = u64::from(crc32c::crc32c(name.as_bytes()));
        Self(Xoshiro256PlusPlus::seed_from_u64(seed ^ (name << 32 | name)))
    }

    /// True with this probability.
    pub(crate) fn gen_bool(&mut self, probability: f64) -> bool {
        self.0.gen_bool(probability.clamp(0.0, 1.0))
    }

    /// A number from `min` to `max`, inclusive.
    pub(crate) fn gen_range(&mut self, min: u64, max: u64) -> u64 {
        self.0.gen_range(min..=max.max(min))
    }

    /// A number from `min` to `max`.
    pub(crate) fn gen_float(&mut self, min: f64, max: f64) -> f64 {
        min + (max - min) * self.0.r#gen::<f64>()
    }

    /// A random item, or `None` if there are none.
    pub(crate) fn pick<'a, T>(&mut self, items: &'a [T]) -> Option<&'a T> {
        (!items.is_empty()).then(|| &items[self.0.gen_range(0..items.len())])
    }

    /// Fills a buffer.
    pub(crate) fn fill(&mut self, buffer: &mut [u8]) {
        self.0.fill(buffer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_are_deterministic_and_independent() {
        let draw = |seed, name| SimRng::new(seed, name).gen_range(0, u64::MAX - 1);
        assert_eq!(draw(7, "network"), draw(7, "network"));
        assert_ne!(draw(7, "network"), draw(7, "disk"));
        assert_ne!(draw(7, "network"), draw(8, "network"));
    }
}
