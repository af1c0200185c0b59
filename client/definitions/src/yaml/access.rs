//! YAML definitions of roles and bindings.
//!
//! They use the cluster's own conversion, so that an invalid value is reported with its location and a definition compares equal
//! to the stored object.

use std::num::NonZeroU64;

use covey_proto::v1;
use covey_state::access::{Role, RoleBinding};
use schemars::JsonSchema;
use serde::Deserialize;

use super::document::empty_is_default;

use crate::Kind;

/// `kind: Role`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RoleDefinition {
    #[serde(rename = "kind")]
    _kind: Kind,
    name: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    description: String,
    grants: Vec<GrantDefinition>,
    #[serde(default, deserialize_with = "empty_is_default")]
    limits: LimitsDefinition,
}

/// An omitted field means no limit.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct LimitsDefinition {
    requests_per_second: Option<NonZeroU64>,
    bytes_per_second: Option<NonZeroU64>,
    in_flight: Option<NonZeroU64>,
    stored_rows: Option<NonZeroU64>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct GrantDefinition {
    #[schemars(schema_with = "super::schema::actions")]
    actions: Vec<String>,
    #[schemars(schema_with = "super::schema::kinds")]
    kinds: Vec<String>,
    #[serde(default = "all_names")]
    names: Vec<String>,
}

fn all_names() -> Vec<String> {
    vec!["*".to_owned()]
}

/// `kind: RoleBinding`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct BindingDefinition {
    #[serde(rename = "kind")]
    _kind: Kind,
    name: String,
    role: String,
    subjects: Vec<String>,
    #[serde(default, deserialize_with = "empty_is_default")]
    project: String,
}

impl TryFrom<RoleDefinition> for v1::Role {
    type Error = String;

    fn try_from(role: RoleDefinition) -> Result<Self, String> {
        let grants = role.grants.into_iter().map(|grant| v1::Grant {
            actions: grant.actions,
            kinds: grant.kinds,
            names: grant.names,
        });
        let wire = Self {
            name: role.name,
            description: role.description,
            grants: grants.collect(),
            built_in: false,
            limits: Some(v1::Limits {
                requests_per_second: limit(role.limits.requests_per_second),
                bytes_per_second: limit(role.limits.bytes_per_second),
                in_flight: limit(role.limits.in_flight),
                stored_rows: limit(role.limits.stored_rows),
            }),
        };
        Role::try_from(wire)
            .map(Self::from)
            .map_err(|error| error.to_string())
    }
}

/// A limit in the API, where 0 means none.
pub(super) fn limit(max: Option<NonZeroU64>) -> u64 {
    max.map_or(0, NonZeroU64::get)
}

impl TryFrom<BindingDefinition> for v1::RoleBinding {
    type Error = String;

    fn try_from(binding: BindingDefinition) -> Result<Self, String> {
        let BindingDefinition {
            name,
            role,
            subjects,
            project,
            ..
        } = binding;
        let binding = RoleBinding::try_from(Self {
            name,
            role,
            subjects,
            project,
        });
        binding.map(Self::from).map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Object, parse_text};

    #[test]
    fn role_is_normalized_like_the_stored_one() {
        let text = "kind: Role\nname: fraud\ngrants:\n  - {actions: [write, read], kinds: [view]}\n";
        let objects = parse_text(text).unwrap();
        let Object::Role(role) = &objects[0] else {
            panic!("{objects:?}")
        };
        assert_eq!(role.grants[0].actions, ["read", "write"]);
        assert_eq!(role.grants[0].names, ["*"]);
        assert_eq!(role.limits, None);
    }

    #[test]
    fn limits_are_parsed_and_zero_is_rejected() {
        let role = |limit: &str| {
            let text = format!("kind: Role\nname: fraud\ngrants: []\nlimits: {{in_flight: {limit}}}\n");
            parse_text(&text)
        };
        let Object::Role(read) = &role("20").unwrap()[0] else {
            panic!("expected a role")
        };
        assert_eq!(read.limits.as_ref().unwrap().in_flight, 20);
        assert!(role("0").is_err());
    }

    #[test]
    fn invalid_action_or_subject_error_lists_valid_values() {
        let role = "kind: Role\nname: fraud\ngrants:\n  - {actions: [fly], kinds: [view]}\n";
        let binding = "kind: RoleBinding\nname: fraud\nrole: fraud\nsubjects: [ada]\n";
        for (text, parts) in [
            (role, ["grants[0].actions[0]", "predict"]),
            (binding, ["subjects[0]", "user:NAME"]),
        ] {
            let error = parse_text(text).unwrap_err().to_string();
            for part in parts {
                assert!(error.contains(part), "no `{part}` in {error}");
            }
        }
    }
}
