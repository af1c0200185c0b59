//! Explains a comparison to users: its outcome, the traffic that it covers, and what a decision still needs.

use super::{Comparison, Criterion, Outcome};

impl Criterion {
    /// Explains a result in one sentence.
    pub fn describe(&self, comparison: &Comparison) -> String {
        let requirement = if self.tolerance > 0.0 {
            format!("the tolerated loss of {}", self.tolerance)
        } else {
            format!("the required improvement of {}", self.tolerance.abs())
        };
        let missing = listed(&[
            (comparison.rows_needed, "more label", "more labels"),
            (comparison.days_needed, "more day", "more days"),
            (comparison.entities_needed, "more entity", "more entities"),
        ]);
        let verdict = match (comparison.outcome, missing) {
            (Outcome::Pass, _) => format!("passes {requirement}"),
            (Outcome::Fail, _) => format!("fails {requirement}"),
            (Outcome::Insufficient, Some(missing)) => {
                format!("needs about {missing} for a decision on {requirement}")
            }
            (Outcome::Insufficient, None) => format!("is too close to {requirement} for labels to decide"),
        };
        let coverage = comparison.coverage;
        let covered = listed(&[
            (coverage.days, "day", "days"),
            (coverage.entities, "entity", "entities"),
        ]);
        let mut sentence = format!(
            "`{}` {verdict}: it is {} against {} on {} labels{}, and the improvement is between {} and {}",
            self.metric,
            rounded(comparison.candidate),
            rounded(comparison.baseline),
            comparison.rows,
            covered
                .map(|covered| format!(" from {covered}"))
                .unwrap_or_default(),
            rounded(comparison.lower),
            rounded(comparison.upper),
        );
        if comparison.outcome == Outcome::Insufficient && self.days_missing(coverage).is_some() {
            sentence += &format!("; `days_min` is {}", self.days_min);
        }
        sentence
    }
}

/// The known counts, each with its singular or plural noun; `None` if there are none.
fn listed(counts: &[(Option<u64>, &str, &str)]) -> Option<String> {
    let mut phrases: Vec<String> = counts
        .iter()
        .filter_map(|(count, one, many)| {
            count.map(|count| format!("{count} {}", if count == 1 { one } else { many }))
        })
        .collect();
    let last = phrases.pop()?;
    Some(if phrases.is_empty() {
        last
    } else {
        format!("{} and {last}", phrases.join(", "))
    })
}

/// Rounds to four significant digits.
fn rounded(value: f64) -> f64 {
    format!("{value:.3e}").parse().unwrap_or(value)
}
