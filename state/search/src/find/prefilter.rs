//! Filters out runs using index scans alone, without reading them.

/// Hashed candidate sets for some conditions. False positives are possible.
#[derive(Default)]
pub(super) struct Prefilter(Vec<Vec<u64>>);

impl Prefilter {
    /// Records that only these runs can match a condition.
    pub(super) fn add<'r>(&mut self, runs: impl Iterator<Item = &'r str>) {
        let mut hashes: Vec<u64> = runs.map(hash_run).collect();
        hashes.sort_unstable();
        self.0.push(hashes);
    }

    /// Whether a run may meet all conditions.
    pub(super) fn passes(&self, run: &str) -> bool {
        if self.0.is_empty() {
            return true;
        }
        let hash = hash_run(run);
        self.0.iter().all(|hashes| hashes.binary_search(&hash).is_ok())
    }
}

/// The FNV-1a hash of a run id.
fn hash_run(run: &str) -> u64 {
    run.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_passes_only_if_it_is_in_every_candidate_set() {
        let mut prefilter = Prefilter::default();
        assert!(prefilter.passes("r4"), "nothing is known yet");
        prefilter.add(["r1", "r2"].into_iter());
        prefilter.add(["r2", "r3"].into_iter());
        let passing = ["r1", "r2", "r3", "r4"]
            .into_iter()
            .filter(|run| prefilter.passes(run));
        assert_eq!(passing.collect::<Vec<_>>(), ["r2"]);
    }
}
