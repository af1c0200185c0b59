//! The texts that stand for a missing value. Only this module decides that.
//!
//! Numbers, times and truth values are missing where a program writes so: pandas `nan`, `NaT`, `None` and `<NA>`, R `NA`, SQL
//! `NULL` and `\N`, spreadsheets `N/A` and `#N/A`, and all of them an empty cell.
//!
//! In a column of texts only an empty cell and `\N` are missing: `NA` is Namibia, and `Null` and `None` are names of people.
//! What a person has typed, such as `n/a`, `-` or `unknown`, may mean many things. It is a wrong value, and its row is refused.

use covey_state::DataType;

/// What programs write for a missing value, in columns that are not texts.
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
