//! Explains drift results in words: why a monitor cannot work as it is defined, and what has drifted.

use covey_cluster::Consistency;
use covey_ml::ReferenceProfile;
use covey_ml::drift::noise::WINDOWS_MIN;
use covey_ml::profile::FeatureShape;
use covey_ml::profile::segments::Segmenter;
use covey_registry::registry::reference::training_set;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::Timestamp;
use covey_state::monitoring::monitor::{DriftReference, DriftReport, Monitor, segment_column};
use covey_state::registry::VersionId;

use super::cached_references;
use super::first_windows::{is_replaced, reference_rows_min};
use super::references::{BaselineQuery, merge_period};
use super::windows::Windows;

/// The maximum number of features, and of segments, that a description names.
const NAMED_MAX: usize = 10;

/// A setting without effect: its field, the problem and the fix.
type Ineffective = (&'static str, String, &'static str);

/// The drift settings of a monitor that have no effect while its deployment serves `version`, each as field, problem and fix.
/// Names that are not inputs of the version are left to the caller.
pub async fn ineffective_drift_settings(
    context: &Context,
    caller: &Caller,
    monitor: &Monitor,
    version: &VersionId,
) -> Result<Vec<Ineffective>, Failure> {
    let references = cached_references(context).await?;
    let Some(profiled) = references.version(context, caller, version).await? else {
        let problem = format!("{version} has no reference profile, so its drift is not measured");
        return Ok(vec![("reference", problem, "import it with reference rows")]);
    };
    let profile = &profiled.profile;
    let mut found = profile_warnings(monitor, version, profile);
    match monitor.reference {
        None => {
            let mut columns: Vec<&String> = monitor.segments.iter().collect();
            columns.retain(|column| {
                let is_stored = profile
                    .segments
                    .keys()
                    .any(|it| segment_column(it) == column.as_str());
                !is_stored && Segmenter::new(profile, column).is_some()
            });
            if !columns.is_empty()
                && training_set(context, caller, &profiled.version, profile)
                    .await?
                    .is_none()
            {
                found.extend(columns.into_iter().map(|column| {
                    let problem = format!("the reference rows of {version} are not available by `{column}`");
                    let fix = "register a new version, or set `reference` to a period or a previous window";
                    ("segments", problem, fix)
                }));
            }
        }
        Some(DriftReference::Period { from, until }) => {
            let query = BaselineQuery {
                deployment: &monitor.deployment,
                start: Timestamp::MAX,
                window_micros: monitor.window_micros,
                period: Some((from, until)),
                columns: &[],
                windows: Windows::Stored(Consistency::Linearizable),
            };
            let window = merge_period(context, caller, version, (from, until), query).await?;
            let rows = window.counts.rows;
            let needed = monitor.rows_min.max(1);
            if rows < needed {
                let problem = format!("{version} served {rows} rows in the period, fewer than {needed}");
                found.push(("reference", problem, "replay the period or choose another"));
            }
        }
        Some(DriftReference::Previous { .. }) => {}
    }
    Ok(found)
}

/// What has drifted in a window, for a notification. The segments of a hidden column are merged, and their values left out.
pub fn describe_drift(report: &DriftReport, is_hidden: impl Fn(&str) -> bool) -> String {
    let mut parts: Vec<(String, Vec<String>)> = vec![(String::new(), report.drifted_features())];
    for (segment, part) in report.segments().iter().filter(|(_, part)| part.drifted) {
        let place = match segment_column(segment) {
            column if is_hidden(column) => format!(" for one or more values of {column}"),
            _ => format!(" for {segment}"),
        };
        let mut features = part.drifted_features();
        match parts.iter_mut().find(|(known, _)| *known == place) {
            Some((_, merged)) => {
                features.retain(|feature| !merged.contains(feature));
                merged.extend(features);
            }
            None => parts.push((place, features)),
        }
    }
    parts.retain(|(place, features)| !place.is_empty() || !features.is_empty());
    let described = parts
        .into_iter()
        .map(|(place, features)| format!("{}{place}", abbreviate(features, ", ")));
    let described = abbreviate(described.collect(), "; ");
    match report.faults() {
        [] => described,
        faults => format!(
            "{described} (broken inputs: {})",
            abbreviate(faults.to_vec(), ", ")
        ),
    }
}

fn profile_warnings(monitor: &Monitor, version: &VersionId, profile: &ReferenceProfile) -> Vec<Ineffective> {
    let mut found = Vec::new();
    let rows = profile.reference.rows;
    let needed = reference_rows_min(monitor.rows_min);
    if monitor.reference.is_none() && rows < needed {
        let effect = if is_replaced(Some(monitor), rows) {
            format!("its first {WINDOWS_MIN} windows show at most gross changes and become its baseline")
        } else {
            "small changes go undetected".to_owned()
        };
        let problem = format!("the reference of {version} has {rows} rows, fewer than {needed}, so {effect}");
        found.push((
            "reference",
            problem,
            "register a version with more reference rows",
        ));
    }
    for column in &monitor.segments {
        if profile.position(column).is_some() && Segmenter::new(profile, column).is_none() {
            let problem = format!("`{column}` has no frequent values in the profile of {version}");
            found.push(("segments", problem, "use a categorical input"));
        }
    }
    for feature in &profile.features {
        if matches!(&feature.shape, FeatureShape::Categorical(shape) if shape.cut && shape.tail.is_none()) {
            let name = &feature.name;
            let problem =
                format!("{version} predates release 0.3 and cannot detect new categories of `{name}`");
            found.push(("reference", problem, "train or import it again"));
        }
    }
    found
}

fn abbreviate(mut items: Vec<String>, separator: &str) -> String {
    let omitted = items.len().saturating_sub(NAMED_MAX);
    items.truncate(NAMED_MAX);
    if omitted > 0 {
        items.push(format!("{omitted} more"));
    }
    items.join(separator)
}
