//! Classifies driver errors, and removes secrets from them.

use std::cmp::Reverse;

use adbc_core::error::{Error, Status};
use covey_sources::database::{DatabaseError, DatabaseLogin, DatabaseName, ErrorKind};
use percent_encoding::percent_decode_str;

use crate::driver::{encode, settings};

const MESSAGE_CHARS_MAX: usize = 600;
/// Shorter values, such as `true` or a port, are hidden only if their option's name marks them as secret.
const SECRET_BYTES_MIN: usize = 6;
const SECRET_WORDS: [&str; 5] = ["pass", "pwd", "secret", "token", "api_key"];
const PUBLIC_OPTIONS: [&str; 4] = ["username", "user", "sslmode", "application_name"];
/// How libpq reports a lost connection. An error in a result stream has no SQLSTATE.
const LOST: [&str; 6] = [
    "server closed the connection",
    "terminating connection",
    "no connection to the server",
    "could not receive data",
    "could not send data",
    "SSL SYSCALL",
];

/// Converts the error of a call on an open connection.
pub(crate) fn convert(error: &Error, login: &DatabaseLogin) -> DatabaseError {
    let kind = match error.status {
        Status::Timeout => ErrorKind::Timeout,
        Status::Unauthenticated => ErrorKind::Connection,
        _ if LOST.into_iter().any(|text| error.message.contains(text)) => ErrorKind::Connection,
        _ => ErrorKind::Statement,
    };
    // PostgreSQL and SQLite use secrets only to connect. Their errors quote the user's query, so hiding a match would confirm a guess.
    let may_leak = matches!(login.name, DatabaseName::Other { .. });
    let message = if may_leak {
        redact(&error.message, settings(login))
    } else {
        redact(&error.message, std::iter::empty())
    };
    DatabaseError::new(kind, message)
}

/// A message as one bounded line, without the values of these options.
pub(crate) fn redact<'a>(message: &str, options: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let mut secrets: Vec<String> = Vec::new();
    for (key, value) in options.filter(|(key, _)| !PUBLIC_OPTIONS.contains(key)) {
        for part in secret_parts(key, value) {
            let decoded = percent_decode_str(part).decode_utf8_lossy().into_owned();
            secrets.extend([part.to_owned(), encode(part), decoded]);
        }
    }
    secrets.sort_by_key(|secret| Reverse(secret.len()));
    let hidden = secrets.iter().fold(message.to_owned(), |text, secret| {
        text.replace(secret.as_str(), "***")
    });
    let line = hidden.split_whitespace().collect::<Vec<_>>().join(" ");
    line.chars().take(MESSAGE_CHARS_MAX).collect()
}

/// A value and its fields, because a driver may quote one field of a URI or a JSON key file.
fn secret_parts<'a>(key: &str, value: &'a str) -> Vec<&'a str> {
    let fields = value.split(|it: char| it.is_whitespace() || ":@/?&=;,\"\\".contains(it));
    let mut parts: Vec<&str> = fields
        .chain([value])
        .filter(|it| it.len() >= SECRET_BYTES_MIN)
        .collect();
    if SECRET_WORDS
        .into_iter()
        .any(|word| key.to_ascii_lowercase().contains(word))
    {
        parts.push(value);
    }
    let login = value
        .rsplit_once('@')
        .and_then(|(login, _)| login.rsplit_once(':'));
    parts.extend(login.map(|(_, password)| password));
    parts.retain(|it| !it.is_empty());
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_is_hidden_in_each_form_that_a_driver_quotes() {
        for (option, message, expected) in [
            (("password", "a b"), "bad a%20b,\n a b", "bad ***, ***"),
            (("uri", "ada:p%21@host/db"), "p! is wrong", "*** is wrong"),
            (
                ("credentials", r#"{"key":"hunter2"}"#),
                "near hunter2",
                "near ***",
            ),
            (("username", "analyst"), "no role analyst", "no role analyst"),
            (("password", ""), "denied", "denied"),
        ] {
            assert_eq!(redact(message, std::iter::once(option)), expected);
        }
    }
}
