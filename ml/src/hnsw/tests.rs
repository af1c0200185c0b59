//! Compares graph searches with exact ones.

use super::{Config, Hnsw, Metric};

const KEYS: usize = 1_500;
const DIMENSION: usize = 9;

/// A pseudorandom unit vector.
fn vector(seed: usize) -> Vec<f32> {
    let number = |index: usize| {
        let mixed = ((seed * DIMENSION + index + 1) as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        ((mixed ^ (mixed >> 31)).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 48) as f32 - 32_767.5
    };
    let norm = (0..DIMENSION)
        .map(|index| number(index) * number(index))
        .sum::<f32>()
        .sqrt();
    (0..DIMENSION).map(|index| number(index) / norm).collect()
}

/// How many of the 10 nearest passing keys of 20 queries the graph finds.
fn found(graph: &Hnsw, vectors: &[Vec<f32>], passes: &dyn Fn(usize) -> bool) -> usize {
    let count = |seed: usize| {
        let query = vector(10 * KEYS + seed);
        let dot = |key: &usize| {
            vectors[*key]
                .iter()
                .zip(&query)
                .map(|(left, right)| left * right)
                .sum::<f32>()
        };
        let mut exact: Vec<usize> = (0..KEYS).filter(|key| passes(*key)).collect();
        exact.sort_by(|one, other| dot(other).total_cmp(&dot(one)));
        let keys = graph.search(&query, 64, passes);
        keys[..10].iter().filter(|key| exact[..10].contains(key)).count()
    };
    (0..20).map(count).sum()
}

#[test]
fn recall_is_high_after_growth_and_replacement_and_with_a_filter() {
    for metric in [Metric::UnitDotProduct, Metric::DotProduct, Metric::Euclidean] {
        let mut graph = Hnsw::new(Config {
            metric,
            dimension: DIMENSION,
            connectivity: 8,
            build_effort: 64,
        });
        let mut vectors: Vec<Vec<f32>> = (0..KEYS).map(vector).collect();
        assert!(graph.search(&vectors[0], 1, &|_| true).is_empty());
        for (key, numbers) in vectors.iter().enumerate() {
            graph.reserve(key + 1);
            assert!(graph.insert(key, numbers));
        }
        assert!(!graph.insert(0, &vectors[0]) && !graph.insert(KEYS, &vectors[0]));
        assert!(found(&graph, &vectors, &|_| true) >= 195);
        assert!(found(&graph, &vectors, &|key| key % 3 == 0) >= 195);
        for key in (0..KEYS).step_by(4) {
            graph.remove(key);
            assert!(!graph.search(&vectors[key], 8, &|_| true).contains(&key));
            vectors[key] = vector(KEYS + key);
            assert!(graph.insert(key, &vectors[key]));
        }
        assert_eq!((graph.counts().present, graph.counts().reused), (KEYS, KEYS / 4));
        assert!(found(&graph, &vectors, &|_| true) >= 190);
    }
}
