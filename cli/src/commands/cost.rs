//! `covey cost`: resource usage by model, view, training set, team and project, and idle resources.

mod prices;

use std::path::PathBuf;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output, metric_json, number, print_json, print_line, print_notice};
use covey_proto::v1;
use covey_proto::v1::get_costs_reply::Node;
use covey_state::access::project::DEFAULT_PROJECT;
use indicatif::HumanBytes;
use serde_json::{Value as Json, json};

use self::prices::Prices;
use crate::access::Access;

/// Options of `covey cost`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey cost\n  \
    covey cost --project risk\n  \
    covey cost --prices prices.yaml\n\n\
    Reports the selected project, or else all projects that you may describe. Usage is counted since each\n\
    object was created. Storage figures are current.")]
pub struct Cost {
    /// YAML price list for estimating the monthly cost, with the keys `cpu_hour`, `stored_gib_month`,
    /// `moved_gib` and `million_requests`
    #[arg(long, value_name = "FILE")]
    prices: Option<PathBuf>,
}

impl Cost {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let prices = self.prices.as_deref().map(Prices::read).transpose()?;
        let client = access.connect().await?;
        let reply = client.cluster().get_costs(v1::GetCostsRequest {}).await?;
        let reply = reply.into_inner();
        let output = access.output;
        let with_rest = |costs: &[v1::Cost]| [costs, reply.rest.as_slice()].concat();
        let objects = with_rest(&reply.objects);
        let teams = with_rest(&reply.teams);
        let total: Option<f64> = prices.map(|prices| teams.iter().map(|team| prices.per_month(team)).sum());
        let objects = listing(&objects, &["kind", "name", "team"], prices, output);
        let teams = listing(&teams, &["kind", "name"], prices, output);
        // A cluster without projects needs no table for them.
        let has_projects = reply.projects.iter().any(|it| it.name != DEFAULT_PROJECT);
        let projects = if has_projects || output == Output::Json {
            with_rest(&reply.projects)
        } else {
            Vec::new()
        };
        let projects = listing(&projects, &["kind", "name"], prices, output);
        let mut idle = Listing::new(&["idle", "why"]);
        for each in &reply.idle {
            idle.row([each.object.as_str().into(), each.why.as_str().into()]);
        }
        let nodes = nodes(&reply.nodes);
        if output == Output::Json {
            print_json(&json!({
                "objects": objects.json(),
                "teams": teams.json(),
                "projects": projects.json(),
                "per_month": total,
                "idle": idle.json(),
                "nodes": nodes.json(),
            }));
        } else {
            let listings = [objects, teams, projects, idle, nodes].into_iter();
            let tables: Vec<String> = listings
                .filter(|each| !each.is_empty())
                .map(|each| each.table())
                .collect();
            print_line(&tables.join("\n\n"));
            if let Some(total) = total {
                print_line(&format!("\nestimate per month: {total:.2}"));
            }
        }
        reply
            .nodes
            .iter()
            .filter_map(missing_data_notice)
            .for_each(|gap| print_notice(&gap));
        Ok(())
    }
}

/// Builds a cost table. `key_columns` is a prefix of the columns kind, name and team.
fn listing(costs: &[v1::Cost], key_columns: &[&str], prices: Option<Prices>, output: Output) -> Listing {
    let mut titles = [
        key_columns,
        &["cpu seconds", "requests", "bytes moved", "bytes stored"],
    ]
    .concat();
    titles.extend(prices.map(|_| "per month"));
    // JSON also keeps the released name of `cpu_seconds`.
    let is_json = output == Output::Json;
    if is_json {
        titles.extend(["processor seconds", "lifetime"]);
    }
    let bytes = |bytes: u64| match output {
        Output::Table => Json::from(HumanBytes(bytes).to_string()),
        Output::Json => Json::from(bytes),
    };
    let mut listing = Listing::new(&titles);
    for cost in costs {
        let total = cost.total.or(cost.counted).unwrap_or_default();
        // Released scripts divide the JSON fields by the nodes' `counted_seconds`.
        let usage = if is_json { cost.counted.unwrap_or_default() } else { total };
        let names = [&cost.kind, &cost.name, &cost.team].map(|name| Json::from(name.as_str()));
        let values = [
            metric_json(usage.processor_seconds, output),
            usage.requests.into(),
            bytes(usage.moved_bytes),
            bytes(cost.stored_bytes),
        ];
        let price = prices.map(|prices| metric_json(prices.per_month(cost), output));
        let json_only = is_json.then(|| {
            let lifetime = json!({
                "cpu_seconds": number(total.processor_seconds),
                "requests": total.requests,
                "bytes_moved": total.moved_bytes,
            });
            [number(usage.processor_seconds), lifetime]
        });
        listing.row(
            names
                .into_iter()
                .take(key_columns.len())
                .chain(values)
                .chain(price)
                .chain(json_only.into_iter().flatten()),
        );
    }
    listing
}

fn nodes(nodes: &[Node]) -> Listing {
    let mut listing = Listing::new(&["node", "answered", "counted seconds", "state read"]);
    for node in nodes {
        let read = match node.weighing() {
            v1::Weighing::Unspecified => Json::Null,
            v1::Weighing::Whole => "whole".into(),
            v1::Weighing::Sampled => "samples".into(),
        };
        let seconds = number(node.counted_seconds.round());
        listing.row([node.node.as_str().into(), node.answered.into(), seconds, read]);
    }
    listing
}

/// Describes which of a node's usage data is missing, if any.
fn missing_data_notice(node: &Node) -> Option<String> {
    let name = &node.node;
    if !node.answered {
        return Some(format!(
            "node {name} is unreachable or runs an earlier release: its storage and latest usage are missing, and nothing is reported as idle"
        ));
    }
    (node.weighing() == v1::Weighing::Unspecified)
        .then(|| format!("node {name} could not read its state in time: the rows that it stores are missing"))
}
