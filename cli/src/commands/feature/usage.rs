//! `covey feature usage`: lists each feature's consumers, and unused features.

use std::collections::{BTreeMap, BTreeSet};

use covey_cli_core::error::CliError;
use covey_cli_core::output::Listing;
use covey_client::Client;
use covey_proto::convert::try_convert_all;
use covey_proto::v1;
use covey_state::catalog::transformation::Transformation;
use covey_state::catalog::{FeatureView, ViewSelection};
use covey_state::registry::component;
use covey_state::serving::deployment::Deployment;

#[derive(Debug, Default, PartialEq)]
struct FeatureConsumers {
    services: BTreeSet<String>,
    models: BTreeSet<String>,
    deployments: BTreeSet<String>,
}

/// The consumers of all features, by view and feature.
type Usage = BTreeMap<(String, String), FeatureConsumers>;

/// The outputs and retrieval of a deployment.
struct Rules {
    spec: Deployment,
    /// The services whose features they can read.
    services: BTreeSet<String>,
}

impl Rules {
    fn of(deployment: &v1::Deployment, versions: &[v1::ModelVersion]) -> Option<Self> {
        let spec = Deployment::try_from(deployment.spec.clone()?).ok()?;
        let served = versions.iter().filter(|version| serves(deployment, version));
        let services: BTreeSet<String> = served
            .filter_map(|version| Some(version.spec.as_ref()?.service.clone()))
            .chain(spec.ensemble.as_ref().and_then(|it| it.service.clone()))
            .chain(spec.rules_service.as_ref().map(|it| it.name.clone()))
            .collect();
        Some(Self { spec, services })
    }

    /// Whether they read any of these features of a service.
    fn read(&self, service: &str, names: &BTreeSet<String>) -> bool {
        self.services.contains(service) && self.spec.rule_inputs().any(|name| names.contains(name))
    }
}

/// Fetches all models and deployments, and lists the features of one view or of all.
pub(super) async fn list(
    client: &Client,
    catalog: &v1::Catalog,
    view: Option<&str>,
    is_unused_only: bool,
) -> Result<Listing, CliError> {
    if let Some(view) = view {
        super::find_view(catalog, view)?;
    }
    let models = client.registry().list_models(v1::ListModelsRequest {}).await?;
    let request = v1::ListDeploymentsRequest::default();
    let deployments = client.serving().list_deployments(request).await?;
    let deployments = deployments.into_inner().deployments;
    let mut versions = Vec::new();
    for model in models.into_inner().models {
        let request = v1::ListVersionsRequest { model: model.name };
        let reply = client.registry().list_versions(request).await?.into_inner();
        // An older version is in use only if it has an alias or is served.
        let in_use = |version: &v1::ModelVersion| {
            version.number == model.newest_version
                || model.aliases.values().any(|number| *number == version.number)
                || deployments.iter().any(|deployment| serves(deployment, version))
        };
        versions.extend(reply.versions.into_iter().filter(in_use));
    }
    let mut listing = Listing::new(&["view", "feature", "services", "models", "deployments"]);
    for ((view_name, feature), consumers) in usage(catalog, &versions, &deployments) {
        let matches_view = view.is_none_or(|view| view == view_name);
        let is_unused = consumers.models.is_empty() && consumers.deployments.is_empty();
        if matches_view && (!is_unused_only || is_unused) {
            let text = |names: BTreeSet<String>| names.into_iter().collect::<Vec<_>>().join(", ");
            listing.row([
                view_name.into(),
                feature.into(),
                text(consumers.services).into(),
                text(consumers.models).into(),
                text(consumers.deployments).into(),
            ]);
        }
    }
    Ok(listing)
}

fn usage(catalog: &v1::Catalog, versions: &[v1::ModelVersion], deployments: &[v1::Deployment]) -> Usage {
    let mut usage = Usage::new();
    let views = catalog.views.iter().filter_map(|view| view.definition.clone());
    for view in views.filter_map(|view| FeatureView::try_from(view).ok()) {
        let features = view.feature_names().into_iter();
        usage.extend(features.map(|feature| ((view.name.clone(), feature), FeatureConsumers::default())));
    }
    let rules: Vec<Rules> = deployments
        .iter()
        .filter_map(|it| Rules::of(it, versions))
        .collect();
    for Rules { spec, .. } in &rules {
        for search in spec.retrieval.iter().flat_map(|it| it.searches()) {
            if let Some(consumers) = usage.get_mut(&(search.view.clone(), search.column.clone())) {
                consumers.deployments.insert(spec.name.clone());
            }
        }
    }
    for service in &catalog.services {
        let lookups = chained_lookups(service, &usage);
        let transformations: Vec<Transformation> =
            try_convert_all(service.transformations.clone(), "").unwrap_or_default();
        for selection in service.views.iter().cloned().map(ViewSelection::from) {
            let is_selected =
                |feature: &String| selection.features.is_empty() || selection.features.contains(feature);
            let features = usage.iter_mut();
            let features =
                features.filter(|((view, feature), _)| *view == selection.view && is_selected(feature));
            for ((_, feature), consumers) in features {
                consumers.services.insert(service.name.clone());
                let inputs = derived_names(&lookups, &transformations, selection.name_of(feature));
                let readers = rules.iter().filter(|it| it.read(&service.name, &inputs));
                consumers
                    .deployments
                    .extend(readers.map(|it| it.spec.name.clone()));
                let is_consumer = |version: &&v1::ModelVersion| {
                    inputs.iter().any(|input| reads(version, &service.name, input))
                };
                for version in versions.iter().filter(is_consumer) {
                    consumers.models.insert(version.model.clone());
                    let served = deployments
                        .iter()
                        .filter(|deployment| serves(deployment, version));
                    let names = served.filter_map(|deployment| Some(deployment.spec.as_ref()?.name.clone()));
                    consumers.deployments.extend(names);
                }
            }
        }
    }
    usage
}

/// Each mapped join key of a service with each feature that is read by it, in the order of the views.
fn chained_lookups(service: &v1::FeatureService, usage: &Usage) -> Vec<(String, String)> {
    let mut lookups = Vec::new();
    for selection in service.views.iter().cloned().map(ViewSelection::from) {
        for key in selection.keys.values() {
            let features = usage.keys().filter(|(view, _)| *view == selection.view);
            lookups.extend(features.map(|(_, feature)| (key.clone(), selection.name_of(feature))));
        }
    }
    lookups
}

/// The name of a feature, and those of the features that are looked up by it or computed from it.
fn derived_names(
    lookups: &[(String, String)],
    transformations: &[Transformation],
    feature: String,
) -> BTreeSet<String> {
    let mut names = BTreeSet::from([feature]);
    for (key, name) in lookups {
        if names.contains(key) {
            names.insert(name.clone());
        }
    }
    for Transformation { name, expression, .. } in transformations {
        if expression
            .features()
            .into_iter()
            .any(|input| names.contains(input))
        {
            names.insert(name.clone());
        }
    }
    names
}

/// Whether a version reads an input from a service.
fn reads(version: &v1::ModelVersion, service: &str, input: &str) -> bool {
    let spec = version.spec.iter().filter(|spec| spec.service == service);
    spec.flat_map(|spec| &spec.signature)
        .any(|field| component::feature(&field.name) == input)
}

/// Whether a replica of a deployment has loaded a version.
fn serves(deployment: &v1::Deployment, version: &v1::ModelVersion) -> bool {
    let mut replicas = deployment.replicas.iter();
    replicas.any(|replica| replica.model == version.model && replica.version == version.number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_traced_through_services() {
        let column = |name: &str| v1::Column {
            name: name.to_owned(),
            data_type: v1::DataType::Float64.into(),
            ..v1::Column::default()
        };
        let view = v1::FeatureView {
            name: "cards".to_owned(),
            columns: vec![column("age"), column("limit")],
            ..v1::FeatureView::default()
        };
        let service = v1::FeatureService {
            name: "fraud".to_owned(),
            views: vec![v1::ViewSelection {
                view: "cards".to_owned(),
                role: "payer".to_owned(),
                ..v1::ViewSelection::default()
            }],
            ..v1::FeatureService::default()
        };
        let catalog = v1::Catalog {
            views: vec![v1::InstalledView {
                definition: Some(view),
                ..v1::InstalledView::default()
            }],
            services: vec![service],
            ..v1::Catalog::default()
        };
        let version = v1::ModelVersion {
            model: "trees".to_owned(),
            number: 2,
            spec: Some(v1::VersionSpec {
                service: "fraud".to_owned(),
                signature: vec![v1::SignatureField {
                    name: "payer__cards__age".to_owned(),
                    ..v1::SignatureField::default()
                }],
                ..v1::VersionSpec::default()
            }),
            ..v1::ModelVersion::default()
        };
        let deployment = v1::Deployment {
            spec: Some(v1::DeploymentSpec {
                name: "shop".to_owned(),
                ..v1::DeploymentSpec::default()
            }),
            replicas: vec![v1::Replica {
                model: "trees".to_owned(),
                version: 2,
                ..v1::Replica::default()
            }],
            ..v1::Deployment::default()
        };
        let usage = usage(&catalog, &[version], &[deployment]);
        let consumers = |feature: &str| &usage[&("cards".to_owned(), feature.to_owned())];
        let names = |names: &[&str]| {
            names
                .iter()
                .map(|name| (*name).to_owned())
                .collect::<BTreeSet<_>>()
        };
        let age = FeatureConsumers {
            services: names(&["fraud"]),
            models: names(&["trees"]),
            deployments: names(&["shop"]),
        };
        assert_eq!(consumers("age"), &age);
        assert_eq!(consumers("limit").services, names(&["fraud"]));
        assert!(consumers("limit").models.is_empty());
    }
}
