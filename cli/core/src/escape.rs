//! Escapes the characters with which stored text could control a terminal: C0, DEL, C1 and bidirectional formatting.
//!
//! Invariant: the escapes are those of JSON, so escaping serialized JSON does not change its value.

use std::borrow::Cow;

/// Escapes all control characters, so that the text stays on one line.
pub fn inline(text: &str) -> Cow<'_, str> {
    escape(text, is_control)
}

/// Escapes all control characters except line feeds and tabs.
pub fn multiline(text: &str) -> Cow<'_, str> {
    escape(text, |character| {
        is_control(character) && !matches!(character, '\n' | '\t')
    })
}

fn is_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn escape(text: &str, is_escaped: fn(char) -> bool) -> Cow<'_, str> {
    if !text.chars().any(is_escaped) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            _ if !is_escaped(character) => escaped.push(character),
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\t' => escaped.push_str("\\t"),
            _ => escaped.push_str(&format!("\\u{:04x}", u32::from(character))),
        }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTILE: &str = "\x1b[31m\r\n\t\x7f\u{9b}\u{202e}\u{2066}é";

    #[test]
    fn control_characters_are_shown_as_text() {
        assert_eq!(inline(HOSTILE), r"\u001b[31m\r\n\t\u007f\u009b\u202e\u2066é");
        assert_eq!(multiline("a\r\n\tb"), "a\\r\n\tb");
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let value = serde_json::json!({ "text": HOSTILE });
        let printed = multiline(&serde_json::to_string_pretty(&value).unwrap()).into_owned();
        assert!(!printed.contains(['\x7f', '\u{9b}', '\u{202e}']), "{printed}");
        assert_eq!(
            serde_json::from_str::<serde_json::Value>(&printed).unwrap(),
            value
        );
    }
}
