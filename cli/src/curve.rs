//! A learning curve in one line of text.

/// The maximum number of bars.
const BARS_MAX: usize = 60;
const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// Draws a sparkline between the first and last loss. A bar may average several steps. Steps without a loss (0) are skipped.
pub(crate) fn draw(losses: &[f64]) -> String {
    let losses: Vec<f64> = losses
        .iter()
        .copied()
        .filter(|loss| *loss != 0.0 && loss.is_finite())
        .collect();
    let (Some(first), Some(last)) = (losses.first(), losses.last()) else {
        return String::new();
    };
    let steps_per_bar = losses.len().div_ceil(BARS_MAX);
    let means = losses
        .chunks(steps_per_bar)
        .map(|part| part.iter().sum::<f64>() / part.len() as f64);
    let min = losses.iter().copied().fold(f64::INFINITY, f64::min);
    let max = losses.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    let bar = |loss: f64| {
        let height = (loss - min) / (max - min).max(f64::MIN_POSITIVE);
        #[allow(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "it is from 0 to 7"
        )]
        BARS[(height * 7.0).round() as usize]
    };
    let bars: String = means.map(bar).collect();
    format!("{first:.4} {bars} {last:.4}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_curve_falls_from_its_first_to_its_last_loss() {
        assert_eq!(draw(&[0.0, 0.0, 0.8, 0.4, 0.2, 0.1, 0.0]), "0.8000 █▄▂▁ 0.1000");
        assert_eq!(draw(&[0.0]), "");
        assert_eq!(draw(&[0.5, 0.5]), "0.5000 ▁▁ 0.5000");
        let long: Vec<f64> = (1..=1_000).rev().map(f64::from).collect();
        let drawn = draw(&long);
        assert!(
            drawn.chars().count() <= BARS_MAX + 20 && drawn.contains("█▇"),
            "{drawn}"
        );
    }
}
