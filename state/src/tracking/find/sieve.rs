//! Filters out runs using index scans alone, without reading them.

/// Hashed candidate sets for some conditions. False positives are possible.
#[derive(Default)]
pub(super) struct Sieve(Vec<Vec<u64>>);

impl Sieve {
    /// Records that only these runs can match a condition.
    pub(super) fn add<'r>(&mut self, runs: impl Iterator<Item = &'r str>) {
        let mut marks: Vec<u64> = runs.map(mark).collect();
        marks.sort_unstable();
        self.0.push(marks);
    }

    /// Whether a run may meet all conditions.
    pub(super) fn passes(&self, run: &str) -> bool {
        if self.0.is_empty() {
            return true;
        }
        let mark = mark(run);
        self.0.iter().all(|marks| marks.binary_search(&mark).is_ok())
    }
}

/// The FNV-1a hash of a run id.
fn mark(run: &str) -> u64 {
    run.bytes().fold(0xcbf2_9ce4_8422_2325, |mark, byte| {
        (mark ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_passes_that_every_condition_lets_pass() {
        let mut sieve = Sieve::default();
        assert!(sieve.passes("r4"), "nothing is known yet");
        sieve.add(["r1", "r2"].into_iter());
        sieve.add(["r2", "r3"].into_iter());
        let passing = ["r1", "r2", "r3", "r4"]
            .into_iter()
            .filter(|run| sieve.passes(run));
        assert_eq!(passing.collect::<Vec<_>>(), ["r2"]);
    }
}
