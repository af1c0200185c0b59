//! Compares the CLI output of a later release with that of an earlier one.
//!
//! Outputs are compared as values: a later release may format a number differently and add fields, but must not remove or change
//! any.

use std::fmt;

use serde_json::Value;

/// The text before each query in a release's `answers.txt`.
const PROMPT: &str = "\n$ covey ";
/// Prefix of a drift window query. The deployment name follows.
const WINDOWS: &str = "drift list ";
/// The fields that identify a row in a list of drift windows; the other fields are measurements.
const NAMES_A_WINDOW: [&str; 4] = ["window", "model", "version", "feature"];

/// A response that was wrong in an earlier release and has been corrected.
pub(crate) struct Correction {
    /// The commit of the earlier release.
    pub(crate) release: &'static str,
    pub(crate) question: &'static str,
    /// The path within the response, for instance `[0].columns`.
    pub(crate) place: &'static str,
    /// Why the earlier response was wrong.
    pub(crate) reason: &'static str,
}

/// All corrected responses.
const CORRECTIONS: &[Correction] = &[];

/// A CLI query and its response.
#[derive(Debug, Clone)]
pub(crate) struct Answer {
    /// The command, without `covey`.
    pub(crate) question: String,
    /// The output as JSON, or as text if it is not JSON.
    pub(crate) said: Value,
    /// The exit status, for instance `exit 0`.
    pub(crate) exit: String,
}

/// A part of an earlier response that is missing or changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Difference {
    question: String,
    place: String,
    was: String,
    is: String,
}

impl Difference {
    fn is_about_windows(&self) -> bool {
        self.question.starts_with(WINDOWS)
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            question,
            place,
            was,
            is,
        } = self;
        write!(formatter, "covey {question}: {place} was {was}, is {is}")
    }
}

/// Parses the output of a release's `answers.sh`.
pub(crate) fn read(text: &str) -> Vec<Answer> {
    let read = |block: &str| {
        let (question, rest) = block.split_once('\n').unwrap();
        let (said, exit) = rest.trim_end().rsplit_once('\n').unwrap_or(("", rest.trim_end()));
        Answer {
            question: question.to_owned(),
            said: serde_json::from_str(said).unwrap_or_else(|_| said.into()),
            exit: exit.to_owned(),
        }
    };
    text.split(PROMPT).skip(1).map(read).collect()
}

/// Fails the test unless the current responses contain everything from the earlier ones.
pub(crate) fn assert_kept(release: &str, earlier: &[Answer], ask: impl Fn() -> Vec<Answer>) {
    let mut lost = lost(release, earlier, &ask());
    if !lost.is_empty() && lost.iter().all(Difference::is_about_windows) {
        // Predictions may have been scored between two queries. A second run returns consistent responses.
        lost = self::lost(release, earlier, &ask());
    }
    let lost: Vec<String> = lost.iter().map(ToString::to_string).collect();
    assert!(lost.is_empty(), "since {release}:\n{}", lost.join("\n"));
}

/// Returns the parts of the earlier responses that the later ones lack, except those corrected since that release.
fn lost(release: &str, earlier: &[Answer], later: &[Answer]) -> Vec<Difference> {
    let is_corrected = |difference: &Difference| {
        CORRECTIONS
            .iter()
            .any(|correction| correction.explains(release, difference))
    };
    let mut lost = differences(earlier, later);
    lost.retain(|difference| !is_corrected(difference));
    lost
}

impl Correction {
    fn explains(&self, release: &str, difference: &Difference) -> bool {
        let explains =
            (self.release, self.question, self.place) == (release, &*difference.question, &*difference.place);
        if explains {
            println!("{difference}: {}", self.reason);
        }
        explains
    }
}

fn differences(earlier: &[Answer], later: &[Answer]) -> Vec<Difference> {
    let mut found = Vec::new();
    for answer in earlier {
        let of_question = |place: String, was: String, is: String| Difference {
            question: answer.question.clone(),
            place,
            was,
            is,
        };
        let Some(now) = later.iter().find(|now| now.question == answer.question) else {
            found.push(of_question(String::new(), "queried".into(), "not queried".into()));
            continue;
        };
        if answer.exit != now.exit {
            found.push(of_question(
                "status".into(),
                answer.exit.clone(),
                now.exit.clone(),
            ));
        }
        let said = if was_scored_since(&answer.question, earlier, later) {
            names_of_windows(&answer.said)
        } else {
            answer.said.clone()
        };
        compare("", &said, &now.said, &mut |place: &str, was, is| {
            found.push(of_question(place.to_owned(), was, is));
        });
    }
    found
}

/// Whether more predictions were scored between two drift responses. Predictions that were counted but not scored when the
/// release stopped are scored a few seconds after the next start, as are the predictions that the queries themselves cause.
fn was_scored_since(question: &str, earlier: &[Answer], later: &[Answer]) -> bool {
    let Some(asked) = question.strip_prefix(WINDOWS) else {
        return false;
    };
    let deployment = asked.split(' ').next().unwrap_or_default();
    let windows = format!("{WINDOWS}{deployment}");
    let rows = |answers: &[Answer]| -> u64 {
        let answer = answers.iter().find(|answer| answer.question == windows);
        let listed = answer.and_then(|answer| answer.said.as_array());
        let rows = listed
            .into_iter()
            .flatten()
            .filter_map(|window| window["rows"].as_u64());
        rows.sum()
    };
    rows(later) > rows(earlier)
}

/// Reduces the rows of a drift response to their key fields.
fn names_of_windows(said: &Value) -> Value {
    let mut named = said.clone();
    for window in named.as_array_mut().into_iter().flatten() {
        if let Some(fields) = window.as_object_mut() {
            fields.retain(|name, _| NAMES_A_WINDOW.contains(&name.as_str()));
        }
    }
    named
}

/// Calls `tell` for each path at which the later value lacks part of the earlier one.
fn compare(place: &str, earlier: &Value, later: &Value, tell: &mut impl FnMut(&str, String, String)) {
    match (earlier, later) {
        (Value::Object(fields), Value::Object(now)) => {
            for (name, value) in fields {
                let place = format!("{place}.{name}");
                match now.get(name) {
                    Some(now) => compare(&place, value, now, tell),
                    None => tell(&place, value.to_string(), "missing".to_owned()),
                }
            }
        }
        (Value::Array(items), Value::Array(now)) if items.len() == now.len() => {
            for (number, (item, now)) in items.iter().zip(now).enumerate() {
                compare(&format!("{place}[{number}]"), item, now, tell);
            }
        }
        _ if is_same(earlier, later) => {}
        _ => tell(place, earlier.to_string(), later.to_string()),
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

    fn lost_with(was: &str, is: &str) -> Vec<String> {
        let later = RELEASED.replace(was, is);
        assert_ne!(later, RELEASED);
        let lost = lost("a", &read(RELEASED), &read(&later));
        lost.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn fields_may_come_and_numbers_may_be_written_otherwise() {
        assert!(lost_with("\"newest\"", "\"owner\": null, \"newest\"").is_empty());
        assert!(lost_with("\"share\": 1", "\"share\": 1.0").is_empty());
    }

    #[test]
    fn a_value_a_field_a_row_a_question_or_an_end_that_is_not_as_it_was_is_named() {
        assert_eq!(
            lost_with("2,", "3,"),
            ["covey model list: [0].newest was 2, is 3"]
        );
        assert_eq!(
            lost_with("newest", "latest"),
            ["covey model list: [0].newest was 2, is missing"]
        );
        assert_eq!(
            lost_with("exit 1", "exit 2"),
            ["covey model show nobody: status was exit 1, is exit 2"]
        );
        assert_eq!(lost_with("}]", "}, {}]").len(), 1);
        assert_eq!(lost_with("covey model list", "covey model lost").len(), 1);
        assert_eq!(lost_with("[{\"model\": \"fraud\"", "no JSON [{").len(), 1);
    }

    #[test]
    fn whole_numbers_that_a_float_cannot_hold_are_told_apart() {
        let (one, next) = (Value::from(1_u64 << 53), Value::from((1_u64 << 53) + 1));
        assert!(is_same(&one, &one) && !is_same(&one, &next));
    }

    #[test]
    fn a_drift_window_may_gain_rows_and_then_new_figures_but_keeps_its_name() {
        let list = |rows: u64, psi: f64, window: &str| Answer {
            question: "drift list fraud".to_owned(),
            said: serde_json::json!([{"window": window, "rows": rows, "psi": psi}]),
            exit: "exit 0".to_owned(),
        };
        let lost = |later: Answer| differences(&[list(400, 1.5, "Monday")], &[later]).len();
        assert_eq!(lost(list(404, 1.6, "Monday")), 0);
        assert_eq!(lost(list(404, 1.6, "Tuesday")), 1);
        assert_eq!(lost(list(400, 1.6, "Monday")), 1);
        assert_eq!(lost(list(399, 1.5, "Monday")), 1);
    }

    #[test]
    fn a_correction_explains_one_place_of_one_release() {
        let correction = Correction {
            release: "a",
            question: "model list",
            place: "[0].newest",
            reason: "it counted versions that were never finished",
        };
        let later = RELEASED.replace("2,", "3,");
        let difference = &differences(&read(RELEASED), &read(&later))[0];
        assert!(correction.explains("a", difference));
        assert!(!correction.explains("b", difference));
        assert!(
            !Correction {
                place: "[0]",
                ..correction
            }
            .explains("a", difference)
        );
    }
}
