//! Removes secrets from definitions before an audit record stores them.
//!
//! Invariant: a record shows whether a secret has changed, but holds nothing against which a guess could be tested.

use std::collections::BTreeMap;

use super::Definition;
use crate::jobs::custom_job::Program;

const HIDDEN: &str = "(hidden)";
const CHANGED: &str = "(hidden, changed)";

/// The part of a string that can be secret.
#[derive(Clone, Copy)]
enum Secret {
    /// All of it.
    Value,
    /// The user information, query and fragment of a URL.
    Credentials,
    /// Also the path of an HTTP URL, which authorizes the callers of a webhook.
    Webhook,
}

/// The strings of a definition that can hold secrets, each with a key that identifies it in both versions.
type Sensitive<'a> = Vec<(String, Secret, &'a mut String)>;

/// Replaces the secrets in both versions of a definition.
pub(super) fn redact([before, after]: &mut [Option<Definition>; 2]) {
    let mut earlier = BTreeMap::new();
    for (key, secret, value) in before.iter_mut().flat_map(sensitive) {
        let hidden = secret.replace(value, HIDDEN);
        earlier.insert(key, std::mem::replace(value, hidden));
    }
    for (key, secret, value) in after.iter_mut().flat_map(sensitive) {
        let is_changed = earlier.get(&key).is_some_and(|old| {
            old.as_str() != value.as_str() && secret.replace(old, HIDDEN) == secret.replace(value, HIDDEN)
        });
        *value = secret.replace(value, if is_changed { CHANGED } else { HIDDEN });
    }
}

fn sensitive(definition: &mut Definition) -> Sensitive<'_> {
    match definition {
        Definition::Pipeline(it) => it.run.as_deref_mut().map(of_program).unwrap_or_default(),
        Definition::Job(it) => it.run.as_deref_mut().map(of_program).unwrap_or_default(),
        Definition::Project(it) => numbered("locations", Secret::Webhook, &mut it.locations),
        Definition::BackupSchedule(it) => numbered("destination", Secret::Credentials, [&mut it.destination]),
        Definition::AlertRule(it) => named("labels", Secret::Webhook, &mut it.labels),
        Definition::Source(it) => {
            let mut found = numbered("from", Secret::Credentials, [&mut it.from]);
            found.extend(numbered(
                "registry",
                Secret::Credentials,
                &mut it.options.schema_registry,
            ));
            if let Some(catalog) = &mut it.options.catalog {
                let urls = std::iter::once(&mut catalog.url).chain(&mut catalog.warehouse);
                found.extend(numbered("catalog", Secret::Credentials, urls));
            }
            found
        }
        Definition::Namespace(_)
        | Definition::Share(_)
        | Definition::Entity(_)
        | Definition::View(_)
        | Definition::Service(_)
        | Definition::Dataset(_)
        | Definition::Deployment(_)
        | Definition::Monitor(_)
        | Definition::Role(_)
        | Definition::RoleBinding(_)
        | Definition::AccessSettings(_)
        | Definition::Alias(..) => Vec::new(),
    }
}

/// Environment values, file contents, and the arguments other than the names of those files.
fn of_program(program: &mut Program) -> Sensitive<'_> {
    let mut arguments = program.command.iter_mut();
    // Skips the executable, which a container's command does not have.
    if program.image.is_none() {
        arguments.next();
    }
    let mut found = numbered("command", Secret::Value, arguments);
    found.retain(|(_, _, argument)| !program.files.contains_key(argument.as_str()));
    found.extend(named("environment", Secret::Value, &mut program.environment));
    found.extend(named("files", Secret::Value, &mut program.files));
    found
}

fn numbered<'a>(
    field: &str,
    secret: Secret,
    values: impl IntoIterator<Item = &'a mut String>,
) -> Sensitive<'a> {
    let values = values.into_iter().enumerate();
    values
        .map(|(position, value)| (format!("{field}[{position}]"), secret, value))
        .collect()
}

fn named<'a>(field: &str, secret: Secret, values: &'a mut BTreeMap<String, String>) -> Sensitive<'a> {
    let values = values.iter_mut();
    values
        .map(|(name, value)| (format!("{field}[{name}]"), secret, value))
        .collect()
}

impl Secret {
    fn replace(self, value: &str, mask: &str) -> String {
        let (scheme, rest) = match (self, value.split_once("://")) {
            (Self::Value, _) => return mask.to_owned(),
            (_, None) => return value.to_owned(),
            (_, Some(parts)) => parts,
        };
        let is_webhook = matches!(self, Self::Webhook) && scheme.to_ascii_lowercase().starts_with("http");
        let delimiters: &[char] = if is_webhook { &['/', '?', '#'] } else { &['?', '#'] };
        // Azure names the container where other URLs have a user.
        let is_container = |user: &str| {
            matches!(scheme, "abfss" | "abfs" | "wasbs" | "wasb")
                && user
                    .bytes()
                    .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        };
        let user_end = rest.rfind('@').filter(|at| !is_container(&rest[..*at]));
        let start = user_end.map_or(0, |at| at + 1);
        let end = rest.find(delimiters).map_or(rest.len(), |at| at + 1);
        // A delimiter before an `@` can be part of a password, or precede a secret that has an `@`.
        let Some(public) = rest.get(start..end) else {
            return format!("{scheme}://{mask}");
        };
        let user = if start > 0 { format!("{mask}@") } else { String::new() };
        let tail = if end < rest.len() { mask } else { "" };
        format!("{scheme}://{user}{public}{tail}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_keep_only_their_public_parts() {
        for (secret, url, expected) in [
            (Secret::Credentials, "/lake/cards", "/lake/cards"),
            (
                Secret::Credentials,
                "kafka://a:1,b:2/cards",
                "kafka://a:1,b:2/cards",
            ),
            (
                Secret::Credentials,
                "https://user:p/w@host/v1?key=k",
                "https://*@host/v1?*",
            ),
            (Secret::Credentials, "https://user:p?w@host/v1", "https://*"),
            (Secret::Webhook, "HTTPS://host/services/key", "HTTPS://host/*"),
            (Secret::Webhook, "https://host/id@key/more", "https://*"),
            (Secret::Webhook, "s3://lake/risk", "s3://lake/risk"),
            (
                Secret::Credentials,
                "abfss://lake@host/a?sig=k",
                "abfss://lake@host/a?*",
            ),
            (Secret::Credentials, "abfss://me:key@host/a", "abfss://*@host/a"),
        ] {
            assert_eq!(secret.replace(url, "*"), expected);
        }
    }
}
