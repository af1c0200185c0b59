//! Removes the final semicolon of a query, so that it can be a subquery. Pure.

use covey_sources::database::Dialect;

/// The query up to the semicolon that only comments and other semicolons follow.
pub(super) fn strip(dialect: Dialect, query: &str) -> &str {
    let mut rest = query;
    let mut end = query.len();
    while let Some(first) = rest.chars().next() {
        rest = if let Some(after) = rest.strip_prefix(';') {
            end = end.min(query.len() - rest.len());
            after
        } else if first.is_whitespace() {
            rest.trim_start()
        } else if let Some(comment) = rest.strip_prefix("--") {
            comment.trim_start_matches(|it: char| !matches!(it, '\n' | '\r'))
        } else if let Some(comment) = rest.strip_prefix("/*") {
            skip_past(comment, "*/")
        } else {
            end = query.len();
            skip_token(dialect, first, &rest[first.len_utf8()..])
        };
    }
    // For quoting that is not known here.
    query[..end].trim().trim_end_matches(';')
}

/// Skips the rest of the word, literal or quoted name that starts with `first`.
fn skip_token(dialect: Dialect, first: char, rest: &str) -> &str {
    let is_word = |it: char| it.is_alphanumeric() || it == '_';
    match (first, dialect) {
        ('\'' | '"', Dialect::Backticks) => skip_escaped(rest, first),
        ('\'' | '"' | '`', _) => skip_past(rest, &first.to_string()),
        ('[', Dialect::Sqlite) => skip_past(rest, "]"),
        ('E' | 'e', Dialect::Postgres) if rest.starts_with('\'') => skip_escaped(&rest[1..], '\''),
        ('$', Dialect::Postgres | Dialect::Standard) => match rest.split_once('$') {
            Some((tag, body)) if tag.chars().all(is_word) => skip_past(body, &format!("${tag}$")),
            _ => rest,
        },
        _ if is_word(first) => rest.trim_start_matches(|it: char| is_word(it) || it == '$'),
        _ => rest,
    }
}

fn skip_past<'a>(text: &'a str, end: &str) -> &'a str {
    text.split_once(end).map_or("", |(_, rest)| rest)
}

/// Skips the rest of a literal with backslash escapes.
fn skip_escaped(text: &str, quote: char) -> &str {
    let mut chars = text.chars();
    while let Some(next) = chars.next() {
        if next == '\\' || next == quote && chars.as_str().starts_with(quote) {
            chars.next();
        } else if next == quote {
            break;
        }
    }
    chars.as_str()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_final_semicolon_is_removed() {
        for (dialect, query) in [
            (Dialect::Postgres, "SELECT 'é''; -- a' AS \"; -- b\""),
            (Dialect::Postgres, r"SELECT E'''\'; -- a', name'\'"),
            (Dialect::Postgres, "SELECT a$b$, $x$ $$; -- a$x$"),
            (Dialect::Postgres, "SELECT -- it's;\n 1 /* ; -- */"),
            (Dialect::Postgres, "SELECT 1; -- a\nSELECT 2"),
            (Dialect::Sqlite, "SELECT [; -- a], `; -- b`"),
            (Dialect::Backticks, r"SELECT '\'; -- a'"),
        ] {
            for end in ["", ";", " ; ;\n", "; -- it's; done", ";\n/* a */ -- b\n"] {
                assert_eq!(strip(dialect, &format!("{query}{end}")), query, "{end}");
            }
        }
    }
}
