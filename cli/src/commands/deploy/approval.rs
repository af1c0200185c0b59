//! Approves changes of a protected deployment, and shows the pending approval.

use std::path::Path;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, print_notice};
use covey_client::Client;
use covey_definitions::Object;
use covey_proto::v1;
use covey_state::serving::approval::DeploymentChange;

/// Approves one change, for another user to make. `replay` is the job of a replay to link to.
pub(crate) async fn approve(
    client: &Client,
    name: String,
    change: v1::DeploymentChange,
    replay: Option<String>,
) -> Result<(), CliError> {
    let notice = format!("the change of deployment `{name}` is approved; another user can now make it");
    let request = v1::ApproveDeploymentRequest {
        name,
        change: Some(change),
        replay: replay.unwrap_or_default(),
    };
    client.serving().approve_deployment(request).await?;
    print_notice(&notice);
    Ok(())
}

/// Approves a declaration.
pub(super) async fn approve_spec(
    client: &Client,
    spec: v1::DeploymentSpec,
    replay: Option<String>,
) -> Result<(), CliError> {
    let name = spec.name.clone();
    let change = v1::DeploymentChange {
        spec: Some(spec),
        ..Default::default()
    };
    approve(client, name, change, replay).await
}

/// The declaration of a deployment in a YAML file or directory.
pub(super) fn declared_in(path: &Path, name: &str) -> Result<v1::DeploymentSpec, CliError> {
    let found = covey_definitions::load(&[path.to_owned()])?
        .into_iter()
        .find_map(|object| match object {
            Object::Deployment(spec) if spec.name == name => Some(spec),
            _ => None,
        });
    found.ok_or_else(|| {
        CliError::usage(
            format!("`{}` does not define deployment `{name}`", path.display()),
            "give --approve the name of a Deployment in it",
        )
    })
}

/// Adds the pending approval, if there is one.
pub(super) fn add_to_card(card: Card, approval: Option<&v1::DeploymentApproval>) -> Card {
    let Some(approval) = approval else {
        return card;
    };
    // A newer node may accept a change that this binary does not know.
    let change = DeploymentChange::try_from(approval.change.clone().unwrap_or_default());
    let summary = change.ok().map(|change| change.summary());
    let card = card
        .with("approved by", approval.by.clone())
        .with("approved change", summary);
    if approval.replay.is_empty() {
        card
    } else {
        card.with("approved replay", approval.replay.clone())
    }
}
