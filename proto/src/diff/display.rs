//! Field differences as text.

use crate::v1::AuditRecord;
use crate::v1::audit_record::Change;

/// The maximum length of a value in a summary, in bytes.
const VALUE_BYTES_MAX: usize = 120;
/// The maximum number of fields in a summary.
const FIELDS_MAX: usize = 10;

/// One difference as a line. An empty value is unset.
pub fn line(field: &str, before: &str, after: &str) -> String {
    match (before, after) {
        ("", after) => format!("+ {field}: {after}"),
        (before, "") => format!("- {field}: {before}"),
        (before, after) => format!("~ {field}: {before} -> {after}"),
    }
}

/// Appends the changed fields of an updated definition to a record's detail, unless it has them.
pub fn add_summary(record: &mut AuditRecord) {
    // The arguments of other operations, such as an alias move, already state the change.
    let declares = record.operation.starts_with("apply ") || record.operation.starts_with("put ");
    if !declares || record.before_sha256.is_empty() {
        return;
    }
    let mut parts = summary(&record.changes);
    if record.changes_truncated {
        parts.push("truncated".to_owned());
    }
    let text = parts.join("; ");
    if record.detail.is_empty() {
        record.detail = text;
    } else if !record.detail.ends_with(&text) {
        record.detail = format!("{}; {text}", record.detail);
    }
}

/// The first differences in short form, and the number of the others.
fn summary(changes: &[Change]) -> Vec<String> {
    let shown = changes.iter().take(FIELDS_MAX);
    let mut parts: Vec<String> = shown
        .map(|it| short_line(it).replace(char::is_control, " "))
        .collect();
    if changes.len() > FIELDS_MAX {
        parts.push(format!("{} more", changes.len() - FIELDS_MAX));
    }
    parts
}

/// Like [`line()`], but long values lose the words that both start and end with.
fn short_line(Change { field, before, after }: &Change) -> String {
    if before.len().max(after.len()) <= VALUE_BYTES_MAX {
        return line(field, before, after);
    }
    // The last item of a list has no comma.
    let is_same = |a: &str, b: &str| a.trim_end_matches(',') == b.trim_end_matches(',');
    let [old, new]: [Vec<&str>; 2] = [before, after].map(|value| value.split(' ').collect());
    let start = old.iter().zip(&new).take_while(|(a, b)| is_same(a, b)).count();
    let ends = old[start..].iter().rev().zip(new[start..].iter().rev());
    let end = ends.take_while(|(a, b)| is_same(a, b)).count();
    let [before, after] = [old, new].map(|words| {
        let shown = words[start..words.len() - end].join(" ");
        let cut = shown.floor_char_boundary(VALUE_BYTES_MAX);
        let head = if start > 0 { "... " } else { "" };
        let tail = if end > 0 || cut < shown.len() { " ..." } else { "" };
        format!("{head}{}{tail}", &shown[..cut]).trim().to_owned()
    });
    line(field, &before, &after)
}
