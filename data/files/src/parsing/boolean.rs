//! Parses booleans as pandas, R, SQL and spreadsheets in several languages write them.

const TRUE: [&str; 10] = [
    "true",
    "t",
    "yes",
    "y",
    "on",
    "1",
    "wahr",
    "vrai",
    "verdadero",
    "vero",
];
const FALSE: [&str; 10] = [
    "false", "f", "no", "n", "off", "0", "falsch", "faux", "falso", "-0",
];

/// Parses a boolean, ignoring case.
pub(crate) fn parse(text: &str) -> Result<bool, String> {
    let text = text.trim();
    // pandas writes a boolean column with missing values as 1.0 and 0.0.
    let text = match text.split_once('.') {
        Some((integer, zeros)) if !zeros.is_empty() && zeros.bytes().all(|digit| digit == b'0') => integer,
        _ => text,
    };
    let is_in = |words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    match (is_in(&TRUE), is_in(&FALSE)) {
        (true, _) => Ok(true),
        (_, true) => Ok(false),
        (false, false) => {
            Err("is neither true nor false; write one of the two, or leave it empty".to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_boolean_spellings_are_accepted() {
        for text in [
            "true", "True", "TRUE", "T", "t", "yes", "Y", "1", "1.0", "1.000", "WAHR", "VRAI",
        ] {
            assert_eq!(parse(text), Ok(true), "{text}");
        }
        for text in [
            "false", "False", "FALSE", "F", "f", "no", "N", "0", "0.0", "FALSCH", "FAUX",
        ] {
            assert_eq!(parse(text), Ok(false), "{text}");
        }
        for text in ["2", "-1", "1.5", "maybe", "tr", "t.0.0", "1."] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
