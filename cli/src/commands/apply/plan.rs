//! `covey plan` and `covey apply --dry-run`: what applying definitions would change, and what depends on it.

use std::collections::BTreeMap;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output, print_json, print_notice};
use covey_client::Client;
use covey_proto::metadata::ALL_PROJECTS;
use covey_proto::{diff, v1};
use serde_json::{Value as Json, json};
use tonic::Code;

use super::compare::{self, Change};
use super::{Definitions, REMOVED, project, prune, settings};
use crate::access::Access;
use crate::definition::Object;

/// The server's analysis, by position of the object.
type Planned = BTreeMap<usize, v1::PlannedChange>;

/// Prints the plan, with `print_detail` for the lines after the table. Without a cluster, lists what the files define.
pub(super) async fn run(
    options: &Definitions,
    access: &Access,
    print_detail: fn(&str),
) -> Result<(), CliError> {
    let objects = options.load(access)?;
    let (mut undefined, mut planned) = (Vec::new(), Planned::new());
    let mut report = v1::SettingsReport::default();
    let changes = match access.connect().await {
        Ok(client) => {
            if !options.prune.is_empty() {
                undefined = prune::find_undefined(&client, &options.prune, &objects).await?;
            }
            (planned, report) = analyze(&client, &objects, options).await?;
            compare::changes(&client, &objects).await?
        }
        Err(error) if error.is_unavailable() => {
            print_notice("no cluster was reached, so the definitions were only validated locally");
            vec![Change::Unknown; objects.len()]
        }
        Err(error) => return Err(error),
    };
    let mut listing = Listing::new(&["kind", "name", "change"]);
    for (position, (object, change)) in objects.iter().zip(changes).enumerate() {
        let change = refined(change, position, object, &planned);
        listing.row([object.kind().name(), object.name(), change.text()].map(Json::from));
    }
    for object in undefined {
        listing.row([object.kind().name(), object.name(), REMOVED].map(Json::from));
    }
    let title = |position: &usize| {
        format!(
            "{} `{}`",
            objects[*position].kind().name(),
            objects[*position].name()
        )
    };
    if access.output == Output::Json {
        print_json(&with_details(listing.json(), &planned));
    } else {
        listing.print(access.output);
        for (position, change) in planned.iter().filter(|(_, change)| change.action == "update") {
            print_detail(&format!(
                "\n{}\n  {}",
                title(position),
                details(change).join("\n  ")
            ));
        }
    }
    settings::print_planned(report, &objects);
    let rejected = planned.iter().filter(|(_, change)| !change.rejection.is_empty());
    let rejected: Vec<String> = rejected
        .map(|(position, it)| format!("\n  {}: {}", title(position), it.rejection))
        .collect();
    match rejected.concat() {
        none if none.is_empty() => Ok(()),
        details => Err(CliError::rejected(
            format!("the cluster would reject:{details}"),
            "nothing has changed; correct the definitions, beginning with the first",
        )),
    }
}

/// Corrects the comparison of declarations with the server's analysis.
fn refined(change: Change, position: usize, object: &Object, planned: &Planned) -> Change {
    let is_stale = |version: u64| {
        let label = format!("{}@{version}", object.name());
        planned.values().any(|it| it.stale_datasets.contains(&label))
    };
    // The server may resolve an unchanged declaration differently after an upgrade.
    let is_redefined = matches!(object, Object::FeatureView(_) | Object::FeatureService(_))
        && planned.get(&position).is_some_and(|it| !it.fields.is_empty());
    match change {
        _ if planned.get(&position).is_some_and(|it| !it.rejection.is_empty()) => Change::Rejected,
        Change::Keep if is_redefined => Change::Update,
        Change::KeepVersion(version) if is_stale(version) => Change::Update,
        change => change,
    }
}

/// Plans the objects on the server. With an older server or fewer permissions, it only validates them.
async fn analyze(
    client: &Client,
    objects: &[Object],
    options: &Definitions,
) -> Result<(Planned, v1::SettingsReport), CliError> {
    let mut request = v1::CheckDefinitionsRequest {
        atomic: options.atomic,
        ..Default::default()
    };
    let positions: Vec<usize> = (0..objects.len())
        .filter(|it| add(&mut request, &objects[*it]))
        .collect();
    let (request, client) = match project::pending(client, objects).await? {
        Some(name) => (
            project::with_stored_names(&request, name)?,
            client.in_project(ALL_PROJECTS),
        ),
        None => (request, client.clone()),
    };
    let is_unsupported =
        |status: &tonic::Status| [Code::Unimplemented, Code::PermissionDenied].contains(&status.code());
    let cause = match client.definitions().plan_definitions(request.clone()).await {
        Err(status) if is_unsupported(&status) => status,
        reply => {
            let reply = reply?.into_inner();
            let planned = positions.into_iter().zip(reply.changes).collect();
            return Ok((planned, reply.settings.unwrap_or_default()));
        }
    };
    let rejections = match client.definitions().check_definitions(request).await {
        Err(status) if is_unsupported(&status) => {
            print_notice(&format!(
                "the cluster did not validate the definitions: {}",
                status.message()
            ));
            return Ok(Default::default());
        }
        reply => reply?.into_inner().refusals,
    };
    print_notice(&format!(
        "the cluster did not analyze the impact: {}",
        cause.message()
    ));
    let changes = rejections.into_iter().map(|rejection| v1::PlannedChange {
        rejection,
        ..Default::default()
    });
    Ok((
        positions.into_iter().zip(changes).collect(),
        v1::SettingsReport::default(),
    ))
}

fn details(change: &v1::PlannedChange) -> Vec<String> {
    let fields = change
        .fields
        .iter()
        .map(|it| diff::line(&it.field, &it.before, &it.after));
    let reordered = change.fields.is_empty().then(|| "~ order".to_owned());
    let impact = [
        ("backfills", &change.backfills),
        ("stale datasets", &change.stale_datasets),
        (
            "deployments that keep the earlier definition",
            &change.deployments,
        ),
    ];
    let impact = impact.into_iter().filter(|(_, names)| !names.is_empty());
    fields
        .chain(reordered)
        .chain(impact.map(|(label, names)| format!("{label}: {}", names.join(", "))))
        .chain(change.warnings.iter().map(|it| format!("warning: {it}")))
        .collect()
}

fn with_details(mut rows: Json, planned: &Planned) -> Json {
    for (position, change) in planned.iter().filter(|(_, change)| change.action == "update") {
        let row = &mut rows[*position];
        let fields = change.fields.iter();
        row["fields"] = fields
            .map(|it| json!({"field": it.field, "before": it.before, "after": it.after}))
            .collect();
        row["backfills"] = json!(change.backfills);
        row["stale_datasets"] = json!(change.stale_datasets);
        row["deployments"] = json!(change.deployments);
        row["warnings"] = json!(change.warnings);
    }
    rows
}

/// Adds an object to the request, and returns whether it is of a kind that can be validated without data.
pub(super) fn add(request: &mut v1::CheckDefinitionsRequest, object: &Object) -> bool {
    match object {
        Object::Namespace(namespace) => request.namespaces.push(namespace.clone()),
        Object::Project(project) => request.projects.push(project.clone()),
        Object::Share(share) => request.shares.push(share.clone()),
        Object::Entity(entity) => request.entities.push(entity.clone()),
        Object::FeatureView(view) => request.views.push(view.clone()),
        Object::FeatureService(service) => request.services.push(service.clone()),
        Object::Pipeline(pipeline) => request.pipelines.push(pipeline.clone()),
        Object::Deployment(spec) => request.deployments.push(spec.clone()),
        Object::Monitor(monitor) => request.monitors.push(monitor.clone()),
        Object::AlertRule(rule) => request.alert_rules.push(rule.clone()),
        Object::Role(role) => request.roles.push(role.clone()),
        Object::RoleBinding(binding) => request.bindings.push(binding.clone()),
        Object::Source(_)
        | Object::Model(_)
        | Object::Dataset(_)
        | Object::Training(..)
        | Object::BatchPrediction(_) => return false,
    }
    true
}
