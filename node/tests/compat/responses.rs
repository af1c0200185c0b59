//! Compares the CLI output of a later release with that of an earlier one.
//!
//! Outputs are compared as values: a later release may format a number differently and add fields, but must not remove or change
//! any.

use std::fmt;

use serde_json::Value;

/// The text before each query in a release's `answers.txt`.
const PROMPT: &str = "\n$ covey ";
/// Prefix of a drift window query. The deployment name follows.
const DRIFT_QUERY_PREFIX: &str = "drift list ";
/// The fields that identify a row in a list of drift windows; the other fields are measurements.
const WINDOW_KEY_FIELDS: [&str; 4] = ["window", "model", "version", "feature"];

/// Confidence intervals that were too narrow in an earlier release. Their bounds may move outwards, and nothing else may change.
pub(crate) struct Correction {
    /// The commit of the earlier release.
    pub(crate) release: &'static str,
    pub(crate) query: &'static str,
    /// The paths of the metrics within the response, for instance `[0].metrics.auc`.
    pub(crate) metrics: &'static [&'static str],
    /// Why the earlier response was wrong.
    pub(crate) reason: &'static str,
}

/// All corrected responses.
const CORRECTIONS: &[Correction] = &[Correction {
    release: "b8b6233",
    query: "drift performance watched --metric auc,log_loss,precision_at_0.2 --window 7d",
    metrics: &[
        "[0].metrics.auc",
        "[0].metrics.log_loss",
        "[0].segments[0].metrics.log_loss",
        "[0].segments[1].metrics.auc",
        "[0].segments[1].metrics.log_loss",
        "[0].segments[2].metrics.precision_at_0.2",
    ],
    reason: "errors are clustered in time: the first 3 of 48 hours have inverted labels, and the last 8 the default",
}];

/// A CLI query and its response.
#[derive(Debug, Clone)]
pub(crate) struct CliResponse {
    /// The command, without `covey`.
    pub(crate) query: String,
    /// The output as JSON, or as text if it is not JSON.
    pub(crate) output: Value,
    /// The exit status, for instance `exit 0`.
    pub(crate) exit: String,
}

/// A part of an earlier response that is missing or changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Difference {
    query: String,
    path: String,
    before: String,
    after: String,
}

impl Difference {
    fn reversed(&self) -> Self {
        Self {
            before: self.after.clone(),
            after: self.before.clone(),
            ..self.clone()
        }
    }

    /// The path of the metric, if this is one of its bounds and has moved outwards.
    fn widened_metric(&self) -> Option<&str> {
        let before = self.before.parse::<f64>().ok()?;
        let after = self.after.parse::<f64>().ok()?;
        self.path
            .strip_suffix(if after < before { ".lower" } else { ".upper" })
    }

    fn is_drift_query(&self) -> bool {
        self.query.starts_with(DRIFT_QUERY_PREFIX)
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            query,
            path,
            before,
            after,
        } = self;
        write!(formatter, "covey {query}: {path} was {before}, is {after}")
    }
}

/// Parses the output of a release's `answers.sh`.
pub(crate) fn read(text: &str) -> Vec<CliResponse> {
    let read = |block: &str| {
        let (query, rest) = block.split_once('\n').unwrap();
        let (output, exit) = rest.trim_end().rsplit_once('\n').unwrap_or(("", rest.trim_end()));
        CliResponse {
            query: query.to_owned(),
            output: serde_json::from_str(output).unwrap_or_else(|_| output.into()),
            exit: exit.to_owned(),
        }
    };
    text.split(PROMPT).skip(1).map(read).collect()
}

/// Fails the test unless the current responses contain everything from the earlier ones.
pub(crate) fn assert_compatible(
    release: &str,
    earlier: &[CliResponse],
    run_queries: impl Fn() -> Vec<CliResponse>,
) {
    assert_none_lost(release, || find_regressions(release, earlier, &run_queries()));
}

/// Like [`assert_compatible`], for responses of the built binary and then of the release, which lacks the corrections.
pub(crate) fn assert_compatible_after_rollback(
    release: &str,
    built: &[CliResponse],
    run_queries: impl Fn() -> Vec<CliResponse>,
) {
    assert_none_lost(release, || {
        let mut lost = differences(built, &run_queries());
        lost.retain(|difference| !is_corrected(release, &difference.reversed()));
        lost
    });
}

fn assert_none_lost(release: &str, find: impl Fn() -> Vec<Difference>) {
    let mut lost = find();
    if !lost.is_empty() && lost.iter().all(Difference::is_drift_query) {
        // Predictions may have been scored between two queries. A second run returns consistent responses.
        lost = find();
    }
    let lost: Vec<String> = lost.iter().map(ToString::to_string).collect();
    assert!(lost.is_empty(), "since {release}:\n{}", lost.join("\n"));
}

/// Returns the parts of the earlier responses that the later ones lack, except those corrected since that release.
fn find_regressions(release: &str, earlier: &[CliResponse], later: &[CliResponse]) -> Vec<Difference> {
    let mut lost = differences(earlier, later);
    lost.retain(|difference| !is_corrected(release, difference));
    lost
}

fn is_corrected(release: &str, difference: &Difference) -> bool {
    CORRECTIONS
        .iter()
        .any(|correction| correction.explains(release, difference))
}

impl Correction {
    fn explains(&self, release: &str, difference: &Difference) -> bool {
        let is_wider = difference
            .widened_metric()
            .is_some_and(|metric| self.metrics.contains(&metric));
        let explains = is_wider && (self.release, self.query) == (release, &*difference.query);
        if explains {
            println!("{difference}: {}", self.reason);
        }
        explains
    }
}

fn differences(earlier: &[CliResponse], later: &[CliResponse]) -> Vec<Difference> {
    let mut found = Vec::new();
    for response in earlier {
        let difference = |path: String, before: String, after: String| Difference {
            query: response.query.clone(),
            path,
            before,
            after,
        };
        let Some(current) = later.iter().find(|current| current.query == response.query) else {
            found.push(difference(String::new(), "queried".into(), "not queried".into()));
            continue;
        };
        if response.exit != current.exit {
            found.push(difference(
                "status".into(),
                response.exit.clone(),
                current.exit.clone(),
            ));
        }
        let output = if was_scored_since(&response.query, earlier, later) {
            window_keys(&response.output)
        } else {
            response.output.clone()
        };
        compare("", &output, &current.output, &mut |path: &str, before, after| {
            found.push(difference(path.to_owned(), before, after));
        });
    }
    found
}

/// Whether more predictions were scored between two drift responses. Predictions that were counted but not scored when the
/// release stopped are scored a few seconds after the next start, as are the predictions that the queries themselves cause.
fn was_scored_since(query: &str, earlier: &[CliResponse], later: &[CliResponse]) -> bool {
    let Some(arguments) = query.strip_prefix(DRIFT_QUERY_PREFIX) else {
        return false;
    };
    let deployment = arguments.split(' ').next().unwrap_or_default();
    let windows = format!("{DRIFT_QUERY_PREFIX}{deployment}");
    let rows = |responses: &[CliResponse]| -> u64 {
        let response = responses.iter().find(|response| response.query == windows);
        let listed = response.and_then(|response| response.output.as_array());
        let rows = listed
            .into_iter()
            .flatten()
            .filter_map(|window| window["rows"].as_u64());
        rows.sum()
    };
    rows(later) > rows(earlier)
}

/// Reduces the rows of a drift response to their key fields.
fn window_keys(output: &Value) -> Value {
    let mut keys = output.clone();
    for window in keys.as_array_mut().into_iter().flatten() {
        if let Some(fields) = window.as_object_mut() {
            fields.retain(|name, _| WINDOW_KEY_FIELDS.contains(&name.as_str()));
        }
    }
    keys
}

/// Calls `report` for each path at which the later value lacks part of the earlier one.
fn compare(path: &str, earlier: &Value, later: &Value, report: &mut impl FnMut(&str, String, String)) {
    match (earlier, later) {
        (Value::Object(fields), Value::Object(current)) => {
            for (name, value) in fields {
                let path = format!("{path}.{name}");
                match current.get(name) {
                    Some(current) => compare(&path, value, current, report),
                    None => report(&path, value.to_string(), "missing".to_owned()),
                }
            }
        }
        (Value::Array(items), Value::Array(current)) if items.len() == current.len() => {
            for (number, (item, current)) in items.iter().zip(current).enumerate() {
                compare(&format!("{path}[{number}]"), item, current, report);
            }
        }
        _ if is_same(earlier, later) => {}
        _ => report(path, earlier.to_string(), later.to_string()),
    }
}

/// Whether two numbers are equal: `0` equals `0.0`, but integers that a float cannot represent exactly are still distinguished.
fn is_same(earlier: &Value, later: &Value) -> bool {
    let one_is_float = earlier.is_f64() || later.is_f64();
    earlier == later || (one_is_float && earlier.is_number() && earlier.as_f64() == later.as_f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    const RELEASED: &str = "
$ covey model list
[{\"model\": \"fraud\", \"newest\": 2, \"share\": 1}]
exit 0

$ covey model show nobody
exit 1
";

    fn regressions_after_replacing(before: &str, after: &str) -> Vec<String> {
        let later = RELEASED.replace(before, after);
        assert_ne!(later, RELEASED);
        let lost = find_regressions("a", &read(RELEASED), &read(&later));
        lost.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn added_fields_and_reformatted_numbers_are_compatible() {
        assert!(regressions_after_replacing("\"newest\"", "\"owner\": null, \"newest\"").is_empty());
        assert!(regressions_after_replacing("\"share\": 1", "\"share\": 1.0").is_empty());
    }

    #[test]
    fn a_changed_value_field_row_query_or_exit_status_is_reported() {
        assert_eq!(
            regressions_after_replacing("2,", "3,"),
            ["covey model list: [0].newest was 2, is 3"]
        );
        assert_eq!(
            regressions_after_replacing("newest", "latest"),
            ["covey model list: [0].newest was 2, is missing"]
        );
        assert_eq!(
            regressions_after_replacing("exit 1", "exit 2"),
            ["covey model show nobody: status was exit 1, is exit 2"]
        );
        assert_eq!(regressions_after_replacing("}]", "}, {}]").len(), 1);
        assert_eq!(
            regressions_after_replacing("covey model list", "covey model lost").len(),
            1
        );
        assert_eq!(
            regressions_after_replacing("[{\"model\": \"fraud\"", "no JSON [{").len(),
            1
        );
    }

    #[test]
    fn integers_beyond_float_precision_are_distinguished() {
        let one = Value::from(1_u64 << 53);
        let next = Value::from((1_u64 << 53) + 1);
        assert!(is_same(&one, &one) && !is_same(&one, &next));
    }

    #[test]
    fn a_drift_window_may_gain_rows_and_new_scores_but_keeps_its_key() {
        let list = |rows: u64, psi: f64, window: &str| CliResponse {
            query: "drift list fraud".to_owned(),
            output: serde_json::json!([{"window": window, "rows": rows, "psi": psi}]),
            exit: "exit 0".to_owned(),
        };
        let lost = |later: CliResponse| differences(&[list(400, 1.5, "Monday")], &[later]).len();
        assert_eq!(lost(list(404, 1.6, "Monday")), 0);
        assert_eq!(lost(list(404, 1.6, "Tuesday")), 1);
        assert_eq!(lost(list(400, 1.6, "Monday")), 1);
        assert_eq!(lost(list(399, 1.5, "Monday")), 1);
    }

    #[test]
    fn a_correction_only_lets_its_intervals_of_one_release_widen() {
        let correction = Correction {
            release: "a",
            query: "quality",
            metrics: &[".auc"],
            reason: "rows repeat",
        };
        let explains = |release: &str, path: &str, after: &str| {
            let difference = Difference {
                query: "quality".to_owned(),
                path: path.to_owned(),
                before: "0.5".to_owned(),
                after: after.to_owned(),
            };
            correction.explains(release, &difference)
        };
        assert!(explains("a", ".auc.lower", "0.4") && explains("a", ".auc.upper", "0.6"));
        assert!(!explains("b", ".auc.lower", "0.4"));
        for (path, after) in [
            (".auc.lower", "0.6"),
            (".auc.upper", "0.4"),
            (".auc.upper", "null"),
            (".auc.value", "0.6"),
            (".mae.upper", "0.6"),
        ] {
            assert!(!explains("a", path, after), "{path} is {after}");
        }
    }
}
