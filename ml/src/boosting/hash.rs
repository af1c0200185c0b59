//! Stateless randomness: hashes the seed, tree and item, so that every worker draws the same sample.

/// A well-mixed hash of the three inputs.
pub(crate) fn hash(seed: u64, tree: u32, item: u64) -> u64 {
    mix(mix(seed ^ 0x9e37_79b9_7f4a_7c15).wrapping_add(u64::from(tree))
        ^ mix(item.wrapping_add(0x632b_e59b_d9b4_e019)))
}

/// The SplitMix64 finalizer.
fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

/// Whether an item is in a sample of the given fraction.
pub(crate) fn is_sampled(hash: u64, fraction: f64) -> bool {
    fraction >= 1.0 || ((hash >> 11) as f64) < fraction * (1_u64 << 53) as f64
}

/// How often a row occurs in a bootstrap sample. For many rows this is Poisson distributed with mean `fraction`.
pub(super) fn bootstrap_count(hash: u64, fraction: f64) -> i64 {
    let uniform = (hash >> 11) as f64 / (1_u64 << 53) as f64;
    let mut probability = libm::exp(-fraction);
    let mut cumulative = probability;
    let mut times = 0;
    while uniform >= cumulative && times < REPEATS_MAX {
        times += 1;
        probability *= fraction / times as f64;
        cumulative += probability;
    }
    times
}

/// Maximum bootstrap count. At a fraction of 1, about one row in ten million reaches it.
pub(super) const REPEATS_MAX: i64 = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_have_the_expected_size_and_differ_between_trees() {
        let sample = |tree| (0..100_000).map(move |row| hash(3, tree, row));
        let sampled = |tree: u32| -> Vec<bool> { sample(tree).map(|hash| is_sampled(hash, 0.3)).collect() };
        let one = sampled(0);
        let other = sampled(1);
        let count = |flags: &[bool]| flags.iter().filter(|flag| **flag).count() as f64;
        assert!((count(&one) - 30_000.0).abs() < 600.0);
        let both: Vec<bool> = one
            .iter()
            .zip(&other)
            .map(|(one, other)| *one && *other)
            .collect();
        assert!(
            (count(&both) - 9_000.0).abs() < 400.0,
            "draws of two trees are independent"
        );
        let drawn: i64 = sample(0).map(|hash| bootstrap_count(hash, 1.0)).sum();
        assert!((drawn as f64 - 100_000.0).abs() < 1_500.0);
        let never = sample(0).filter(|hash| bootstrap_count(*hash, 1.0) == 0).count() as f64;
        assert!((never - 36_788.0).abs() < 700.0);
    }
}
