//! The single definition of which strings mean a missing value.
//!
//! Numbers, times and booleans are missing if the cell is empty or has a tool's null marker: pandas `nan`, `NaT`, `None` and
//! `<NA>`, R `NA`, SQL `NULL` and `\N`, or spreadsheet `N/A` and `#N/A`.
//!
//! In a string column only an empty cell and `\N` are missing: `NA` is Namibia, and `Null` and `None` are personal names.
//! Hand-typed markers such as `n/a`, `-` or `unknown` are ambiguous, so their rows are rejected.

use covey_state::DataType;

/// Null markers in non-string columns.
const WRITTEN: [&str; 13] = [
    "NA", "N/A", "#N/A", "<NA>", "NULL", "null", "Null", "\\N", "NaN", "nan", "NAN", "None", "NaT",
];

/// Whether a cell of a column of this type is missing; without a type only an empty cell is.
pub(super) fn is_missing(text: &str, wanted: Option<DataType>) -> bool {
    let Some(wanted) = wanted else {
        return text.is_empty();
    };
    if matches!(wanted, DataType::String | DataType::Bytes) {
        return text.is_empty() || text == "\\N";
    }
    let text = text.trim();
    text.is_empty() || WRITTEN.contains(&text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_missing_only_where_nothing_else_could_be_meant() {
        for text in WRITTEN.into_iter().chain(["", " "]) {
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
