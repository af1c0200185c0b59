//! Reads the profile that `COVEY_AWS_PROFILE` names from the AWS config and credentials files.
//!
//! `AWS_PROFILE` may be meant for other programs, on a machine where Covey uses the instance role.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::aws_process::CredentialProcess;
use super::settings::{Environment, Settings};

/// The settings of a profile whose credentials the AWS CLI must obtain.
const DELEGATED: [&str; 4] = ["role_arn", "sso_session", "sso_start_url", "login_session"];
const KEYS: [&str; 3] = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];
/// The variables that choose other credentials.
const OVERRIDES: [&str; 4] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
];

/// The settings of a section. A nested one is named like `s3.endpoint_url`.
type Section = BTreeMap<String, String>;

/// Applies the named profile.
pub(super) fn configure(settings: &mut Settings, environment: &Environment) -> Result<(), String> {
    let Some(name) = environment
        .get("COVEY_AWS_PROFILE")
        .filter(|name| !name.is_empty())
    else {
        return Ok(());
    };
    let is_true =
        |value: &String| ["1", "true", "on", "yes", "y"].contains(&value.to_ascii_lowercase().as_str());
    if environment.get("AWS_SKIP_SIGNATURE").is_some_and(is_true) {
        return Err("AWS_SKIP_SIGNATURE is set".to_owned());
    }
    if let Some(variable) = OVERRIDES.into_iter().find(|it| environment.contains_key(*it)) {
        return Err(format!("{variable} is set"));
    }
    let mut config = read(environment, "AWS_CONFIG_FILE", "config")?;
    let sections = [
        if name == "default" { config.remove("default") } else { None },
        config.remove(&format!("profile {name}")),
        read(environment, "AWS_SHARED_CREDENTIALS_FILE", "credentials")?.remove(name),
    ];
    if sections.iter().all(Option::is_none) {
        return Err(format!("`{name}` is not defined"));
    }
    let profile: Section = sections.into_iter().flatten().flatten().collect();
    let mut logins = DELEGATED.into_iter().chain([KEYS[0], "credential_process"]);
    if !logins.any(|key| profile.contains_key(key)) {
        return Err(format!("`{name}` has no credentials"));
    }
    if let Some(region) = environment.get("AWS_DEFAULT_REGION").or(profile.get("region")) {
        settings.set("region", region);
    }
    let services = profile
        .get("services")
        .and_then(|name| config.get(&format!("services {name}")));
    if let Some(url) = services
        .unwrap_or(&profile)
        .get("s3.endpoint_url")
        .or(profile.get("endpoint_url"))
    {
        settings.set_endpoint("aws_endpoint_url", url);
    }
    if DELEGATED.into_iter().any(|key| profile.contains_key(key)) {
        let arguments = [
            "configure",
            "export-credentials",
            "--format",
            "process",
            "--profile",
            name.as_str(),
        ];
        settings.process = Some(CredentialProcess::new(name, "aws", &arguments));
    } else if let Some(command) = profile.get("credential_process")
        && !profile.contains_key(KEYS[0])
    {
        settings.process = Some(CredentialProcess::new(name, "/bin/sh", &["-c", command.as_str()]));
    }
    for (key, value) in KEYS.into_iter().filter_map(|key| profile.get_key_value(key)) {
        settings.set(key, value);
    }
    Ok(())
}

/// The sections of the file in `variable`, or else of `~/.aws/NAME`. A missing file has none.
fn read(environment: &Environment, variable: &str, name: &str) -> Result<BTreeMap<String, Section>, String> {
    let default = environment
        .get("HOME")
        .map(|home| Path::new(home).join(".aws").join(name));
    let Some(path) = environment.get(variable).map(PathBuf::from).or(default) else {
        return Ok(BTreeMap::new());
    };
    match std::fs::read_to_string(&path) {
        Ok(text) => Ok(parse(&text)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeMap::new()),
        Err(error) => Err(format!("`{}` cannot be read: {error}", path.display())),
    }
}

fn parse(text: &str) -> BTreeMap<String, Section> {
    let mut sections = BTreeMap::<String, Section>::new();
    let mut current = String::new();
    // The latest setting without a value, and its indentation.
    let mut parent: Option<(String, usize)> = None;
    for line in text
        .lines()
        .filter(|line| !line.trim_start().starts_with(['#', ';']))
    {
        let indent = line.len() - line.trim_start().len();
        if let Some((header, _)) = line
            .trim_start()
            .strip_prefix('[')
            .and_then(|rest| rest.split_once(']'))
        {
            current = header
                .replace(['"', '\''], "")
                .split_whitespace()
                .collect::<Vec<_>>()
                .join(" ");
            sections.entry(current.clone()).or_default();
            parent = None;
        } else if let Some((key, value)) = line.split_once('=') {
            let mut key = key.trim().to_ascii_lowercase();
            let value = value.trim();
            match &parent {
                Some((outer, depth)) if indent > *depth => key = format!("{outer}.{key}"),
                _ => parent = value.is_empty().then(|| (key.clone(), indent)),
            }
            if !value.is_empty() {
                sections
                    .entry(current.clone())
                    .or_default()
                    .insert(key, value.to_owned());
            }
        }
    }
    sections
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_settings_and_comments_do_not_override_a_setting() {
        let text = "[profile  \"a b\"] ; note\r\nRegion = one\n# region = two\nsts =\n  region = three\ntoken=x==\n[other]\nregion=four";
        let sections = parse(text);
        let found: Vec<String> = sections["profile a b"]
            .iter()
            .map(|(key, value)| format!("{key} {value}"))
            .collect();
        assert_eq!(found, ["region one", "sts.region three", "token x=="]);
    }
}
