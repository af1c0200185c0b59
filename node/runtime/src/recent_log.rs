//! This node's most recent log lines, for troubleshooting (`covey debug bundle`).
//!
//! Invariant: they contain no user data. Messages quote their values, so all quoted text is redacted, as are numbers inside
//! strings. Node and group names and numeric event fields are kept verbatim.

use std::collections::VecDeque;
use std::fmt::{self, Write as _};
use std::time::{SystemTime, UNIX_EPOCH};

use covey_files::format_timestamp;
use parking_lot::Mutex;
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// The number of lines retained.
const LINES_MAX: usize = 2_000;
/// The maximum line length, in bytes.
const LINE_BYTES_MAX: usize = 2_000;
/// Fields whose values the cluster itself assigns.
const UNREDACTED_FIELDS: [&str; 5] = ["node", "group", "peer", "term", "version"];

/// Global, because a process has a single subscriber.
static LINES: Mutex<VecDeque<String>> = Mutex::new(VecDeque::new());

/// The tracing layer that retains recent lines.
pub struct RecentLog;

/// The lines, oldest first.
pub fn lines() -> Vec<String> {
    let lines = LINES.lock();
    lines.iter().cloned().collect()
}

impl<S: Subscriber> Layer<S> for RecentLog {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let line = format_event(event);
        let mut lines = LINES.lock();
        if lines.len() == LINES_MAX {
            lines.pop_front();
        }
        lines.push_back(line);
    }
}

fn format_event(event: &Event<'_>) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let now = format_timestamp(i64::try_from(now.as_micros()).unwrap_or(i64::MAX));
    let metadata = event.metadata();
    let mut line = Line(format!("{now} {} {}:", metadata.level(), metadata.target()));
    event.record(&mut line);
    let Line(mut text) = line;
    text.truncate(text.floor_char_boundary(LINE_BYTES_MAX));
    text
}

/// A visitor that appends an event's fields to a line.
struct Line(String);

impl Line {
    fn add(&mut self, field: &Field, value: impl fmt::Display) {
        // Writing to a string cannot fail.
        let _ = match field.name() {
            "message" => write!(self.0, " {value}"),
            name => write!(self.0, " {name}={value}"),
        };
    }
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if UNREDACTED_FIELDS.contains(&field.name()) {
            self.add(field, value);
        } else {
            self.add(field, redact(value));
        }
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, value);
    }
}

/// Masks numbers and quoted values. A value can itself contain quotes, so everything from the first quote to the last is removed, or to
/// the end if the quotes are unbalanced.
fn redact(text: &str) -> String {
    const QUOTES: [char; 2] = ['`', '"'];
    let Some((first, last)) = text.find(QUOTES).zip(text.rfind(QUOTES)) else {
        return mask_numbers(text);
    };
    let is_balanced = QUOTES
        .iter()
        .all(|quote| text.matches(*quote).count().is_multiple_of(2));
    let suffix = if is_balanced { &text[last + 1..] } else { "" };
    mask_numbers(&format!("{}`…`{suffix}", &text[..first]))
}

fn mask_numbers(text: &str) -> String {
    let mut masked = String::with_capacity(text.len());
    for character in text.chars() {
        if !character.is_ascii_digit() {
            masked.push(character);
        } else if !masked.ends_with('#') {
            masked.push('#');
        }
    }
    masked
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[test]
    fn quoted_text_and_numbers_are_redacted() {
        for (text, redacted) in [
            ("`4111-1111` is no e-mail", "`…` is no e-mail"),
            ("row 17: \"Ada\" and `x", "row #: `…`"),
            ("`a`secret`b` is invalid", "`…` is invalid"),
            (r#""a\"secret\"b" is invalid"#, "`…` is invalid"),
            ("the group is damaged", "the group is damaged"),
            ("3.5 is not above zero", "#.# is not above zero"),
        ] {
            assert_eq!(redact(text), redacted);
        }
    }

    #[test]
    fn recent_lines_are_retained_without_user_data() {
        let subscriber = tracing_subscriber::registry().with(RecentLog);
        tracing::subscriber::with_default(subscriber, || {
            let error = "`ada@example.org` is not a number";
            tracing::warn!(node = "n3", rows = 17, error, "kept for the test");
        });
        let lines = lines();
        let line = lines
            .iter()
            .find(|line| line.contains("kept for the test"))
            .unwrap();
        for part in ["WARN", "node=n3", "rows=17", "is not a number"] {
            assert!(line.contains(part), "{line}");
        }
        assert!(!line.contains("ada"), "{line}");
    }
}
