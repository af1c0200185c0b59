//! `kind: FeatureService`: the YAML definition of a model's features.

use std::collections::BTreeMap;

use covey_proto::convert::expression::parse;
use covey_proto::v1;
use covey_state::catalog::RequestFeature;
use covey_state::{DataType, TimeSpan};
use schemars::JsonSchema;
use serde::Deserialize;

use super::catalog::{data_type, tolerance_micros};
use super::document::empty_is_default;

use crate::Kind;

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct SelectionDefinition {
    view: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    features: Vec<String>,
    #[serde(rename = "as", default, deserialize_with = "empty_is_default")]
    role: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    keys: BTreeMap<String, String>,
    /// Columns are null if their row is older than this.
    tolerance: Option<TimeSpan>,
    /// If a list feature supplies the join key, the position of the element, from 1.
    element: Option<u32>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RequestDefinition {
    name: String,
    #[serde(rename = "type", deserialize_with = "data_type")]
    #[schemars(schema_with = "super::schema::data_type")]
    data_type: DataType,
    #[serde(default, deserialize_with = "empty_is_default")]
    pii: bool,
}

/// `kind: FeatureService`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ServiceDefinition {
    #[serde(rename = "kind")]
    _kind: Kind,
    name: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    description: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    owner: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    tags: Vec<String>,
    #[serde(default, deserialize_with = "empty_is_default")]
    views: Vec<SelectionDefinition>,
    #[serde(default, deserialize_with = "empty_is_default")]
    request: Vec<RequestDefinition>,
    #[serde(default, deserialize_with = "empty_is_default")]
    transformations: Vec<TransformationDefinition>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TransformationDefinition {
    name: String,
    expression: String,
}

impl TransformationDefinition {
    /// `subject` says what it is, in an error.
    pub(super) fn into_wire(self, subject: &str) -> Result<v1::Transformation, String> {
        let Self { name, expression } = self;
        match parse(&expression) {
            Ok(_) => Ok(v1::Transformation { name, expression }),
            Err(reason) => Err(format!("{subject} `{name}`: {reason}")),
        }
    }
}

impl TryFrom<ServiceDefinition> for v1::FeatureService {
    type Error = String;

    fn try_from(service: ServiceDefinition) -> Result<Self, String> {
        if service.views.is_empty() && service.request.is_empty() {
            return Err(
                "fields `views` and `request` are both empty; a service needs at least one feature"
                    .to_owned(),
            );
        }
        let view = |each: SelectionDefinition| {
            if each.element == Some(0) {
                return Err(format!(
                    "field `element` of view `{}` is 0, but the first position is 1",
                    each.view
                ));
            }
            Ok(v1::ViewSelection {
                view: each.view,
                features: each.features,
                role: each.role,
                keys: each.keys,
                tolerance_micros: tolerance_micros(each.tolerance)?,
                element: each.element.unwrap_or(0),
            })
        };
        let request = |each: RequestDefinition| {
            v1::RequestFeature::from(RequestFeature {
                name: each.name,
                data_type: each.data_type,
                pii: each.pii,
            })
        };
        let transformations = service.transformations.into_iter();
        let transformations = transformations.map(|it| it.into_wire("transformation"));
        Ok(Self {
            transformations: transformations.collect::<Result<_, _>>()?,
            name: service.name,
            description: service.description,
            owner: service.owner,
            tags: service.tags,
            views: service
                .views
                .into_iter()
                .map(view)
                .collect::<Result<_, String>>()?,
            request: service.request.into_iter().map(request).collect(),
        })
    }
}
