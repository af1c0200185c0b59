//! `covey plan` and `covey apply --dry-run`: what applying definitions would change, and what depends on it.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output, print_json, print_line, print_notice};
use covey_client::Client;
use covey_definitions::{Defined as _, Kind, failure_status, is_unsupported};
use covey_proto::{diff, v1};
use covey_state::TimeSpan;
use serde_json::{Value as Json, json};

use super::{Definitions, local, objects, print_settings};
use crate::access::Access;
use crate::commands::replay;

const NOT_COMPARED: &str = "not compared";

/// The replays of a plan.
#[derive(Default)]
struct Replays {
    /// The position of each replayed step, its job and its result.
    results: Vec<(usize, String, Vec<v1::GetReplayReply>)>,
    /// The first failure, which is reported after the plan and the other results.
    failure: Option<CliError>,
}

/// Prints the plan, with `print_detail` for the lines after the table, and replays the period `replay`.
/// Without a cluster, lists what the files define.
pub(super) async fn run(
    options: &Definitions,
    access: &Access,
    print_detail: fn(&str),
    replay: Option<TimeSpan>,
) -> Result<(), CliError> {
    let request = options.load(access)?;
    let reply = match access.connect().await {
        Ok(client) => plan(&client, &request).await?,
        Err(error) if error.is_unavailable() && replay.is_none() => {
            let steps = objects(&request).map(|it| v1::ApplyStep {
                kind: it.kind().to_string(),
                name: it.name().to_owned(),
                change: NOT_COMPARED.to_owned(),
                ..Default::default()
            });
            let notices =
                vec!["no cluster was reached, so the definitions were only validated locally".to_owned()];
            v1::PlanApplyReply {
                steps: steps.collect(),
                notices,
                ..Default::default()
            }
        }
        Err(error) => return Err(error),
    };
    reply.notices.iter().for_each(|it| print_notice(it));
    let mut listing = Listing::new(&["kind", "name", "change"]);
    for step in &reply.steps {
        listing.row([&step.kind, &step.name, &step.change].map(|it| Json::from(it.as_str())));
    }
    let planned = reply
        .steps
        .iter()
        .enumerate()
        .filter_map(|(row, it)| Some((row, format!("{} `{}`", it.kind, it.name), it.details.as_ref()?)));
    let updates = planned.clone().filter(|(.., change)| change.action == "update");
    let is_valid = planned.clone().all(|(.., change)| change.rejection.is_empty());
    let replays = match replay {
        Some(last) if is_valid => replay_updates(options, access, &reply.steps, last).await?,
        Some(_) | None => Replays::default(),
    };
    if access.output == Output::Json {
        let mut rows = listing.json();
        updates.for_each(|(row, _, change)| add_details(&mut rows[row], change));
        for (row, id, pages) in &replays.results {
            rows[row]["replay"] = replay::display::json(id, pages)?;
        }
        print_json(&rows);
    } else {
        listing.print(access.output);
        updates.for_each(|(_, title, change)| {
            print_detail(&format!("\n{title}\n  {}", details(change).join("\n  ")))
        });
        for (_, id, pages) in &replays.results {
            print_line("");
            replay::display::print(id, pages, access.output)?;
        }
    }
    reply.settings.iter().for_each(print_settings);
    let rejected = planned.filter(|(.., change)| !change.rejection.is_empty());
    match rejected
        .map(|(_, title, it)| format!("\n  {title}: {}", it.rejection))
        .collect::<String>()
    {
        none if none.is_empty() => replays.failure.map_or(Ok(()), Err),
        details => Err(CliError::rejected(
            format!("the cluster would reject:{details}"),
            "nothing has changed; correct the definitions, beginning with the first",
        )),
    }
}

/// Replays each deployment that would be updated.
async fn replay_updates(
    options: &Definitions,
    access: &Access,
    steps: &[v1::ApplyStep],
    last: TimeSpan,
) -> Result<Replays, CliError> {
    let objects = covey_definitions::load(&options.file)?;
    let client = access.connect().await?;
    let mut replays = Replays::default();
    for (row, step) in steps.iter().enumerate() {
        let is_update = step.details.as_ref().is_some_and(|it| it.action == "update");
        if step.kind == Kind::Deployment.to_string() && is_update {
            let request = v1::SubmitReplayRequest {
                last_micros: Some(last.micros()),
                ..replay::proposal(&step.name, &objects)
            };
            let replayed = async {
                let id = client.training().submit_replay(request).await?.into_inner().id;
                let pages = replay::result(&client, &id, replay::EXAMPLES).await?;
                Ok((row, id, pages))
            };
            match replayed.await {
                Ok(result) => replays.results.push(result),
                Err(failure) => {
                    print_notice(&format!("deployment `{}` was not replayed", step.name));
                    replays.failure.get_or_insert(failure);
                }
            }
        }
    }
    if replays.results.is_empty() && replays.failure.is_none() {
        print_notice("no deployment would be updated, so nothing was replayed");
    }
    Ok(replays)
}

/// Plans on the node, or here if that has an earlier release, and compares the definitions that have local files.
pub(super) async fn plan(
    client: &Client,
    request: &v1::ApplyRequest,
) -> Result<v1::PlanApplyReply, CliError> {
    let mut reply = match client
        .in_project("")
        .definitions()
        .plan_apply(request.clone())
        .await
    {
        Err(status) if is_unsupported(&status) && !is_served(&status) => {
            covey_definitions::plan(client, request).await?
        }
        reply => reply?.into_inner(),
    };
    if let Some(denial) = reply.comparison_failure.take() {
        return Err(failure_status(denial).into());
    }
    for (step, object) in reply.steps.iter_mut().zip(objects(request)) {
        if step.change == NOT_COMPARED {
            local::change(client, object)
                .await?
                .unwrap_or(NOT_COMPARED)
                .clone_into(&mut step.change);
        }
    }
    Ok(reply)
}

/// Whether an error comes from a call that the node has made, and so the node has `PlanApply`.
fn is_served(status: &tonic::Status) -> bool {
    status.metadata().contains_key(covey_proto::metadata::DELEGATED)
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

fn add_details(row: &mut Json, change: &v1::PlannedChange) {
    let fields = change.fields.iter();
    row["fields"] = fields
        .map(|it| json!({"field": it.field, "before": it.before, "after": it.after}))
        .collect();
    row["backfills"] = json!(change.backfills);
    row["stale_datasets"] = json!(change.stale_datasets);
    row["deployments"] = json!(change.deployments);
    row["warnings"] = json!(change.warnings);
}
