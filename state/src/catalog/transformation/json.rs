//! Reads fields of JSON strings.

use serde_json::Value as Json;

/// A part of a path.
enum Step<'a> {
    Field(&'a str),
    /// The first element is 0.
    Element(usize),
}

/// Whether this is a path such as `$.items[0].sku` or `$."unit price"`.
pub fn is_json_path(path: &str) -> bool {
    steps(path).is_some()
}

/// The value at a path: a string's content, or else its JSON. `None` for invalid JSON, a missing value and `null`.
pub(super) fn extract(document: &str, path: &str) -> Option<String> {
    let document: Json = serde_json::from_str(document).ok()?;
    let mut found = &document;
    for step in steps(path)? {
        found = match step {
            Step::Field(name) => found.get(name)?,
            Step::Element(index) => found.get(index)?,
        };
    }
    match found {
        Json::Null => None,
        Json::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

fn steps(path: &str) -> Option<Vec<Step<'_>>> {
    let mut rest = path.strip_prefix('$')?;
    let mut steps = Vec::new();
    while !rest.is_empty() {
        let (step, after) = first_step(rest)?;
        steps.push(step);
        rest = after;
    }
    Some(steps)
}

fn first_step(path: &str) -> Option<(Step<'_>, &str)> {
    if let Some(quoted) = path.strip_prefix(".\"") {
        let (name, rest) = quoted.split_once('"')?;
        return Some((Step::Field(name), rest));
    }
    if let Some(bracketed) = path.strip_prefix('[') {
        let (index, rest) = bracketed.split_once(']')?;
        return Some((Step::Element(index.parse().ok()?), rest));
    }
    let plain = path.strip_prefix('.')?;
    let (name, rest) = plain.split_at(plain.find(['.', '[']).unwrap_or(plain.len()));
    let is_name = !name.is_empty() && name != "*";
    is_name.then_some((Step::Field(name), rest))
}
