//! The single definition of which strings mean a missing value.
//!
//! Numbers, times and booleans are missing if the cell is empty or has a tool's null marker: pandas `nan`, `NaT`, `None` and
//! `<NA>`, R `NA`, SQL `NULL` and `\N`, or spreadsheet `N/A` and `#N/A`.
//!
//! In a string column only an empty cell and `\N` are missing: `NA` is Namibia, and `Null` and `None` are personal names.
//! Hand-typed markers such as `n/a`, `-` or `unknown` are ambiguous, so their rows are rejected.

use covey_values::DataType;

/// Null markers in non-string columns.
const NULL_MARKERS: [&str; 13] = [
    "NA", "N/A", "#N/A", "<NA>", "NULL", "null", "Null", "\\N", "NaN", "nan", "NAN", "None", "NaT",
];

/// Whether a cell of a column of this type is missing; without a type only an empty cell is.
pub(crate) fn is_missing(text: &str, target: Option<DataType>) -> bool {
    let Some(target) = target else {
        return text.is_empty();
    };
    if matches!(target, DataType::String | DataType::Bytes) {
        return text.is_empty() || text == "\\N";
    }
    let text = text.trim();
    text.is_empty() || NULL_MARKERS.contains(&text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unambiguous_markers_are_missing() {
        for text in NULL_MARKERS.into_iter().chain(["", " "]) {
            assert!(is_missing(text, Some(DataType::Int64)), "{text}");
        }
        for text in ["n/a", "-", "unknown", "0"] {
            assert!(!is_missing(text, Some(DataType::Int64)), "{text}");
        }
        for (text, expected) in [
            ("", true),
            ("\\N", true),
            ("NA", false),
            ("None", false),
            (" ", false),
        ] {
            assert_eq!(is_missing(text, Some(DataType::String)), expected, "{text}");
        }
    }
}
