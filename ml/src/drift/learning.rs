//! Learns a baseline from the first served windows, for a version whose reference is too small or has no timestamps.
//!
//! Invariant: the result depends only on the windows and their order. An incident does not become part of it, unless it covers
//! three of the first seven windows and then ends.

use super::cells::Cells;
use super::noise::{Noise, WINDOWS_MIN};
use super::reference::Reference;
use super::score::{Conditions, Thresholds, Verdict, assess};
use crate::error::Result;
use crate::profile::ReferenceProfile;
use crate::profile::counts::{ProfileCounts, Rows};

/// The number of windows after which the baseline is fixed.
pub const WINDOWS_MAX: usize = 28;
/// The most windows among the first that count as an incident.
const INCIDENT_WINDOWS_MAX: usize = 2;

/// The ordinary ones among the first windows.
#[derive(Debug, Clone)]
pub struct Learned {
    /// Their sum.
    pub counts: ProfileCounts,
    /// How they differ from each other.
    pub noise: Noise,
    /// Their positions among the given windows, ascending.
    pub positions: Vec<usize>,
}

impl Learned {
    /// Learns from windows in time order; `None` if there are too few.
    ///
    /// # Errors
    /// If the counts are not over the profile's bins.
    pub fn of(profile: &ReferenceProfile, windows: &[ProfileCounts]) -> Result<Option<Learned>> {
        let Some(first) = windows.get(..WINDOWS_MIN) else {
            return Ok(None);
        };
        if let Some(change) = lasting_change(profile, &windows[..windows.len().min(WINDOWS_MAX)])? {
            return Learned::from_positions(profile, windows, (0..change).collect()).map(Some);
        }
        let mut learned = Learned::from_positions(profile, windows, without_incidents(profile, first)?)?;
        for (position, window) in windows.iter().enumerate().take(WINDOWS_MAX).skip(WINDOWS_MIN) {
            if is_stable(profile, &learned.counts, Some(&learned.noise), window)? {
                learned.positions.push(position);
                learned = Learned::from_positions(profile, windows, learned.positions)?;
            }
        }
        Ok(Some(learned))
    }

    fn from_positions(
        profile: &ReferenceProfile,
        windows: &[ProfileCounts],
        positions: Vec<usize>,
    ) -> Result<Learned> {
        let kept: Vec<ProfileCounts> = positions
            .iter()
            .map(|position| windows[*position].clone())
            .collect();
        let mut counts = ProfileCounts::zero(profile);
        kept.iter().try_for_each(|window| counts.merge(window))?;
        Ok(Learned {
            counts,
            noise: Noise::measure(profile, &kept, Rows::Served)?,
            positions,
        })
    }
}

fn is_stable(
    profile: &ReferenceProfile,
    reference: &ProfileCounts,
    noise: Option<&Noise>,
    window: &ProfileCounts,
) -> Result<bool> {
    let conditions = Conditions {
        noise,
        ..Conditions::default()
    };
    let thresholds = Thresholds {
        rows_min: 0,
        ..Thresholds::default()
    };
    let report = assess(
        profile,
        Reference::Served(reference),
        window,
        &thresholds,
        &conditions,
    )?;
    // Without a range, any drifted feature tells two windows apart.
    Ok(report.verdict == Verdict::Stable && (noise.is_some() || report.drifted_share == 0.0))
}

/// The position at which steady traffic changed within the first windows, if it has not returned since. That is drift, not noise.
fn lasting_change(profile: &ReferenceProfile, windows: &[ProfileCounts]) -> Result<Option<usize>> {
    let like = |position: usize| -> Result<Vec<bool>> {
        let later = windows[position..].iter();
        later
            .map(|window| is_stable(profile, &windows[position], None, window))
            .collect()
    };
    let like_first = like(0)?;
    let change = like_first.iter().take_while(|is_like| **is_like).count();
    let lasts = (1..WINDOWS_MIN).contains(&change) && !like_first[change..].contains(&true);
    // A single window does not show that the traffic is steady, so the next ones must.
    Ok((lasts && (change > 1 || !like(1)?[..WINDOWS_MIN - 1].contains(&false))).then_some(change))
}

/// The positions of the windows that remain without the largest incident: one or two windows that each have a fault compared
/// with the rest.
fn without_incidents(profile: &ReferenceProfile, windows: &[ProfileCounts]) -> Result<Vec<usize>> {
    let all = || 0..windows.len();
    let pairs = all().flat_map(|one| (0..one).map(move |other| [one, other]));
    let suspects: Vec<[usize; INCIDENT_WINDOWS_MAX]> = pairs.chain(all().map(|one| [one, one])).collect();
    for suspect in suspects {
        let rest = Learned::from_positions(
            profile,
            windows,
            all().filter(|it| !suspect.contains(it)).collect(),
        )?;
        let conditions = Conditions {
            noise: Some(&rest.noise),
            ..Conditions::default()
        };
        let has_fault = |position: usize| -> Result<bool> {
            let reference = Reference::Served(&rest.counts);
            let report = assess(
                profile,
                reference,
                &windows[position],
                &Thresholds::default(),
                &conditions,
            )?;
            Ok(report.features.iter().any(|it| it.fault.is_some()))
        };
        // An input that is constant within each window, such as a weekend flag, varies in this way.
        if has_fault(suspect[0])?
            && has_fault(suspect[1])?
            && !has_calendar_change(profile, &rest.counts, &windows[suspect[0]])
        {
            return Ok(rest.positions);
        }
    }
    Ok(all().collect())
}

/// Whether an input has a single value in the other windows, and another one in this window.
fn has_calendar_change(profile: &ReferenceProfile, rest: &ProfileCounts, window: &ProfileCounts) -> bool {
    (0..profile.features.len()).any(|position| {
        let [one, other] = [rest, window].map(|counts| Cells::at(profile, counts, position));
        one.mode() != other.mode() && [one, other].iter().all(|it| it.present[it.mode()] == it.rows())
    })
}
