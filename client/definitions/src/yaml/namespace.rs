//! YAML definitions of namespaces.

use covey_proto::v1;
use schemars::JsonSchema;
use serde::Deserialize;

use super::document::empty_is_default;

use crate::Kind;

/// The kind of failure that the namespace must survive.
#[derive(Debug, Clone, Copy, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Survive {
    Zone,
    Region,
}

/// `kind: Namespace`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NamespaceDefinition {
    #[serde(rename = "kind")]
    _kind: Kind,
    name: String,
    home: Option<String>,
    survive: Option<Survive>,
    #[serde(default, deserialize_with = "empty_is_default")]
    groups: u64,
    regions: Option<Vec<String>>,
}

impl TryFrom<NamespaceDefinition> for v1::PutNamespaceRequest {
    type Error = String;

    fn try_from(namespace: NamespaceDefinition) -> Result<Self, String> {
        if namespace.home.is_some() != namespace.survive.is_some() {
            return Err("fields `home` and `survive` must be set together; set both or neither".to_owned());
        }
        let survive = match namespace.survive {
            None => v1::Survival::Unspecified,
            Some(Survive::Zone) => v1::Survival::Zone,
            Some(Survive::Region) => v1::Survival::Region,
        };
        Ok(Self {
            name: namespace.name,
            home: namespace.home.unwrap_or_default(),
            survive: survive.into(),
            groups: namespace.groups,
            regions: namespace.regions.map(regions),
        })
    }
}

/// The regions of a request, sorted as the cluster lists them.
pub fn regions(mut names: Vec<String>) -> v1::Regions {
    names.sort_unstable();
    names.dedup();
    v1::Regions { names }
}
