//! Finds the settings that the cluster accepts but that have no effect. A failure here never prevents a change.

use covey_client::Client;
use covey_proto::v1;
use covey_state::access::project::local_name;

use crate::{Defined as _, Kind, Object, is_unsupported};

/// The warnings about applied objects.
pub async fn check(client: &Client, objects: Vec<v1::AppliedObject>) -> v1::SettingsReport {
    if objects.is_empty() {
        return v1::SettingsReport::default();
    }
    match client
        .definitions()
        .check_settings(v1::CheckSettingsRequest { objects })
        .await
    {
        Ok(report) => report.into_inner(),
        Err(status) => v1::SettingsReport {
            warnings: Vec::new(),
            incomplete: !is_unsupported(&status),
        },
    }
}

/// Whether objects of this kind define features.
pub(crate) fn has_features(kind: &str) -> bool {
    [Kind::FeatureView, Kind::FeatureService]
        .iter()
        .any(|it| it.to_string() == kind)
}

/// Like [`check`]. Views and services are only checked for a cluster version that cannot pin their features.
pub(crate) async fn check_applied(client: &Client, objects: Vec<v1::AppliedObject>) -> v1::SettingsReport {
    let (features, mut checked): (Vec<_>, Vec<_>) =
        objects.into_iter().partition(|it| has_features(&it.kind));
    checked.extend(features.into_iter().take(1));
    let mut report = check(client, checked).await;
    report
        .warnings
        .retain(|it| !has_features(&it.kind) || it.field == "features");
    report
}

/// The warnings about deployments that lose a PII column, which only a plan can find.
pub(crate) async fn plan_readers(
    client: &Client,
    objects: Vec<&Object>,
    atomic: bool,
) -> Option<v1::SettingsReport> {
    let mut request = v1::CheckDefinitionsRequest {
        atomic,
        ..Default::default()
    };
    for object in objects.into_iter().filter(|it| it.kind().is_in_catalog()) {
        crate::plan::add(&mut request, object);
    }
    if !request.views.iter().flat_map(|it| &it.columns).any(|it| it.pii) {
        return None;
    }
    let mut report = client
        .definitions()
        .plan_definitions(request)
        .await
        .ok()?
        .into_inner()
        .settings?;
    report.warnings.retain(|it| it.field == "columns.model_readers");
    Some(report)
}

/// Removes the warnings of a dry run about datasets that the same definitions would build.
pub(crate) fn remove_awaited(report: &mut v1::SettingsReport, objects: &[&Object]) {
    // A dry run in a new project reports stored names.
    let is_defined = |name: &str| objects.iter().any(|it| it.id() == (Kind::Dataset, name));
    let awaits_dataset = |name: &str| {
        objects.iter().any(
            |it| matches!(it, Object::Pipeline(it) if it.name == local_name(name) && is_defined(&it.dataset)),
        )
    };
    report
        .warnings
        .retain(|it| it.field != "dataset" || !awaits_dataset(&it.name));
}
