//! Simulated columns and their shifts. A category is drawn as its number, and a missing value as NaN.

use std::f64::consts::SQRT_2;
use std::fmt;

use rand::Rng;
use rand_xoshiro::Xoshiro256PlusPlus;

/// The standard deviation of the logarithm of a heavy-tailed value.
const LOG_DEVIATION: f64 = 1.5;
/// The category that [`Shift::OneCategory`] makes frequent.
const FAVORED_CATEGORY: f64 = 100.0;

/// The random number generator. The benchmark draws billions of values, so it must be fast.
pub(super) type Random = Xoshiro256PlusPlus;

/// The distribution of a column without drift.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Distribution {
    /// Uniform between 0 and 1.
    Uniform,
    /// Standard normal.
    Normal,
    /// Log-normal, like payment amounts.
    LogNormal,
    /// Log-normal in this share of the rows, and 0 in the others.
    ZeroInflated(f64),
    /// 1 in this share of the rows, and 0 in the others.
    Flag(f64),
    /// A probability whose logit is normal, with this mean and a standard deviation of 1.
    Score(f64),
    /// This many equally frequent categories.
    UniformCategories(u32),
    /// This many categories, with frequencies about inversely proportional to their rank.
    ZipfCategories(u32),
}

/// A change in a distribution.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Shift {
    /// No change.
    Unchanged,
    /// The underlying normal value rises by this many standard deviations.
    Mean(f64),
    /// Its standard deviation is multiplied.
    Spread(f64),
    /// A log-normal value is multiplied, or the odds of a score or of a non-zero value.
    Factor(f64),
    /// This share of the rows is not zero.
    NonZero(f64),
    /// This share of the rows is missing.
    Missing(f64),
    /// This share of the rows moves to as many new categories as there were old ones.
    NewCategories(f64),
    /// This share of the rows moves to one existing category.
    OneCategory(f64),
}

impl fmt::Display for Shift {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Shift::Unchanged => formatter.write_str("unchanged"),
            Shift::Mean(size) => write!(formatter, "mean_{size}"),
            Shift::Spread(size) => write!(formatter, "spread_{size}"),
            Shift::Factor(size) => write!(formatter, "factor_{size}"),
            Shift::NonZero(size) => write!(formatter, "non_zero_{size}"),
            Shift::Missing(size) => write!(formatter, "missing_{size}"),
            Shift::NewCategories(size) => write!(formatter, "new_categories_{size}"),
            Shift::OneCategory(size) => write!(formatter, "one_category_{size}"),
        }
    }
}

impl Distribution {
    pub(super) const fn is_categorical(self) -> bool {
        matches!(self, Self::UniformCategories(_) | Self::ZipfCategories(_))
    }

    pub(super) const fn is_score(self) -> bool {
        matches!(self, Self::Score(_))
    }

    /// Draws independent values.
    pub(super) fn draw(self, shift: Shift, rows: usize, random: &mut Random) -> Vec<f64> {
        let (mean, spread) = self.latent(shift);
        let non_zero = self.non_zero_share(shift);
        let mut values = Vec::with_capacity(rows);
        for _ in 0..rows {
            let value = match self {
                Self::Uniform => uniform(random),
                Self::Normal => mean + spread * normal(random),
                Self::Flag(_) => f64::from(u8::from(uniform(random) < non_zero)),
                Self::ZeroInflated(_) if uniform(random) >= non_zero => 0.0,
                Self::LogNormal | Self::ZeroInflated(_) => {
                    (LOG_DEVIATION * (mean + spread * normal(random))).exp()
                }
                Self::Score(logit) => 1.0 / (1.0 + (-logit - mean - spread * normal(random)).exp()),
                Self::UniformCategories(count) => (uniform(random) * f64::from(count)).floor(),
                Self::ZipfCategories(count) => f64::from(count + 1).powf(uniform(random)).floor() - 1.0,
            };
            values.push(match shift {
                Shift::Missing(share) if uniform(random) < share => f64::NAN,
                Shift::NewCategories(share) if uniform(random) < share => {
                    value + f64::from(self.categories())
                }
                Shift::OneCategory(share) if uniform(random) < share => FAVORED_CATEGORY,
                _ => value,
            });
        }
        values
    }

    /// The size of a shift in standard errors per row: Cohen's d for a mean, its equivalent for a spread, and Cohen's h for a
    /// share. A new category can be recognized only by its absence from the reference, which also misses some old ones.
    pub(super) fn effect_size(self, shift: Shift, reference_rows: usize) -> f64 {
        let cohens_h = |before: f64, after: f64| 2.0 * (after.sqrt().asin() - before.sqrt().asin());
        let moved = |before: f64, share: f64| cohens_h(before, 1.0 - (1.0 - share) * (1.0 - before));
        match shift {
            Shift::Missing(share) => moved(0.0, share),
            Shift::OneCategory(share) => moved(self.category_share(FAVORED_CATEGORY), share),
            Shift::NewCategories(share) => {
                let shares = (0..self.categories()).map(|category| self.category_share(f64::from(category)));
                let unseen = shares.map(|share| share * (1.0 - share).powf(reference_rows as f64));
                moved(unseen.sum(), share)
            }
            Shift::Unchanged | Shift::Mean(_) | Shift::Spread(_) | Shift::Factor(_) | Shift::NonZero(_) => {
                let (mean, spread) = self.latent(shift);
                let share = cohens_h(self.non_zero_share(Shift::Unchanged), self.non_zero_share(shift));
                mean.hypot(SQRT_2 * spread.ln()).hypot(share)
            }
        }
    }

    /// The mean and standard deviation of the underlying normal value.
    fn latent(self, shift: Shift) -> (f64, f64) {
        match (self, shift) {
            (_, Shift::Mean(mean)) => (mean, 1.0),
            (_, Shift::Spread(spread)) => (0.0, spread),
            (Self::LogNormal, Shift::Factor(factor)) => (factor.ln() / LOG_DEVIATION, 1.0),
            (Self::Score(_), Shift::Factor(factor)) => (factor.ln(), 1.0),
            _ => (0.0, 1.0),
        }
    }

    fn non_zero_share(self, shift: Shift) -> f64 {
        let (Self::ZeroInflated(share) | Self::Flag(share)) = self else {
            return 1.0;
        };
        match shift {
            Shift::NonZero(share) => share,
            Shift::Factor(factor) => factor * share / (factor * share + 1.0 - share),
            _ => share,
        }
    }

    const fn categories(self) -> u32 {
        match self {
            Self::UniformCategories(count) | Self::ZipfCategories(count) => count,
            _ => 0,
        }
    }

    fn category_share(self, category: f64) -> f64 {
        match self {
            Self::ZipfCategories(count) => ((category + 2.0) / (category + 1.0)).log(f64::from(count + 1)),
            _ => 1.0 / f64::from(self.categories()),
        }
    }
}

fn uniform(random: &mut Random) -> f64 {
    random.sample(rand::distributions::Standard)
}

/// A standard normal value, by Marsaglia's polar method.
fn normal(random: &mut Random) -> f64 {
    loop {
        let x = 2.0 * uniform(random) - 1.0;
        let y = 2.0 * uniform(random) - 1.0;
        let square = x * x + y * y;
        if square > 0.0 && square < 1.0 {
            return x * (-2.0 * square.ln() / square).sqrt();
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    fn mean(distribution: Distribution, shift: Shift, term: fn(f64) -> f64) -> f64 {
        let values = distribution.draw(shift, 50_000, &mut Random::seed_from_u64(1));
        values.into_iter().map(term).sum::<f64>() / 50_000.0
    }

    #[test]
    fn columns_have_the_stated_moments_and_shares() {
        use Distribution::{Flag, LogNormal, Normal, Score, ZeroInflated, ZipfCategories};
        let zipf = ZipfCategories(20_000);
        for (found, expected) in [
            (mean(Normal, Shift::Mean(0.5), |x| x), 0.5),
            (mean(Normal, Shift::Spread(2.0), |x| x * x), 4.0),
            (mean(Normal, Shift::Missing(0.1), |x| f64::from(x.is_nan())), 0.1),
            (mean(LogNormal, Shift::Factor(2.0), f64::log2), 1.0),
            (mean(Flag(0.2), Shift::Factor(4.0), |x| x), 0.5),
            (
                mean(ZeroInflated(0.02), Shift::NonZero(1.0), |x| f64::from(x > 0.0)),
                1.0,
            ),
            (mean(Score(-6.71), Shift::Unchanged, |x| x), 0.002),
            (mean(Score(-4.36), Shift::Unchanged, |x| x), 0.02),
            (mean(Score(-1.65), Shift::Unchanged, |x| x), 0.2),
            (
                mean(zipf, Shift::Unchanged, |x| f64::from(x == 0.0)),
                zipf.category_share(0.0),
            ),
            (
                mean(zipf, Shift::NewCategories(0.1), |x| f64::from(x >= 20_000.0)),
                0.1,
            ),
            (
                mean(zipf, Shift::OneCategory(0.1), |x| {
                    f64::from(x == FAVORED_CATEGORY)
                }),
                0.101,
            ),
        ] {
            assert!((found / expected - 1.0).abs() < 0.07, "{found} is not {expected}");
        }
    }
}
