//! `covey replay`: makes a deployment's logged decisions again, with a proposed change or with today's data.

pub(crate) mod display;

use std::path::PathBuf;

use covey_cli_core::error::CliError;
use covey_client::Client;
use covey_definitions::Object;
use covey_proto::v1;
use covey_state::{TimeSpan, Timestamp};

use super::job;
use crate::access::Access;
use crate::cell;

/// The number of changed decisions that are shown by default.
pub(crate) const EXAMPLES: u32 = 10;

/// Options of `covey replay`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey replay fraud --last 30d --rule 'RISK=prediction > 0.6'\n  \
    covey replay fraud --last 30d --version 4\n  \
    covey replay fraud --last 30d --file definitions\n  \
    covey replay fraud --last 2d --data now\n  \
    covey replay fraud --rule 'RISK=prediction > threshold' --thresholds 0.4,0.6,0.8\n\n\
    Nothing is deployed or logged. The deployment needs a prediction log. The replay is a job, which\n\
    continues if the command is interrupted.")]
pub struct Replay {
    /// Name of the deployment
    #[arg(required_unless_present = "show")]
    deployment: Option<String>,
    /// Replay the decisions of this much event time before now. Without a period, the whole log is replayed
    #[arg(long, value_name = "LENGTH", conflicts_with_all = ["from", "until"])]
    last: Option<TimeSpan>,
    /// Only replay decisions with an event time at or after this time
    #[arg(long, value_name = "TIME", value_parser = cell::parse_timestamp)]
    from: Option<Timestamp>,
    /// Only replay decisions with an event time before this time
    #[arg(long, value_name = "TIME", value_parser = cell::parse_timestamp)]
    until: Option<Timestamp>,
    /// YAML file or directory with the proposed deployment, and the entities, views and services of its rules
    #[arg(short, long, value_name = "FILE_OR_DIR")]
    file: Vec<PathBuf>,
    /// Proposed version of the model
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    version: Option<u64>,
    /// Rule to add or replace. Without a condition, the rule is removed
    #[arg(long, value_name = "CODE=SQL", value_parser = cell::parse_pair)]
    rule: Vec<(String, String)>,
    /// Output to add or replace. Without an expression, the output is removed
    #[arg(long, value_name = "NAME=SQL", value_parser = cell::parse_pair)]
    set: Vec<(String, String)>,
    /// The data to decide with
    #[arg(long, value_enum, default_value_t = Data::Then)]
    data: Data,
    /// Output to compare. Defaults to `decision`, or else the last string or boolean output, the reason codes, or the prediction
    #[arg(long, value_name = "OUTPUT")]
    decision: Option<String>,
    /// Cost of one decision. It can read `decision`, `label`, `prediction`, the outputs and the features
    #[arg(long, value_name = "SQL")]
    cost: Option<String>,
    /// Values for the name `threshold` in the proposed rules and outputs
    #[arg(
        long,
        value_name = "NUMBERS",
        value_delimiter = ',',
        allow_hyphen_values = true
    )]
    thresholds: Vec<f64>,
    /// Features or join keys to count the changes by. Defaults to the string and boolean features
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    segments: Vec<String>,
    /// Decision whose outcome is observed, such as an approval. Only those get the deployment's default label
    #[arg(long, value_name = "DECISION")]
    observed: Vec<String>,
    /// Also keep the decisions that do not change
    #[arg(long)]
    all_rows: bool,
    /// Number of rows to show
    #[arg(long, value_name = "NUMBER", default_value_t = EXAMPLES)]
    examples: u32,
    /// Print the job's ID instead of waiting for its result
    #[arg(long, conflicts_with = "show")]
    no_wait: bool,
    /// Show the result of this earlier replay instead
    #[arg(long, value_name = "JOB", conflicts_with = "deployment")]
    show: Option<String>,
}

/// The rows that features are computed from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Data {
    /// What was known at each decision
    Then,
    /// Also the events that have arrived late or were corrected since
    Now,
}

impl Replay {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let request = self.request(access)?;
        let client = access.connect().await?;
        let id = match self.show {
            Some(id) => id,
            None => client.training().submit_replay(request).await?.into_inner().id,
        };
        if self.no_wait {
            job::print_submitted(&id, access.output);
            return Ok(());
        }
        let result = result(&client, &id, self.examples).await?;
        display::print(&id, &result, access.output)
    }

    fn request(&self, access: &Access) -> Result<v1::SubmitReplayRequest, CliError> {
        let deployment = self.deployment.clone().unwrap_or_default();
        let objects = if self.file.is_empty() {
            Vec::new()
        } else {
            covey_definitions::load(&self.file)?
        };
        covey_definitions::reject_qualified_names(&objects, access.selected_project().unwrap_or_default())?;
        let proposed = proposal(&deployment, &objects);
        if !self.file.is_empty() && proposed.spec.is_none() {
            return Err(CliError::usage(
                format!("the files do not define deployment `{deployment}`"),
                "add its definition; a deployment keeps its features until it is applied again",
            ));
        }
        let rule = |(code, when): &(String, String)| v1::deployment_output::Rule {
            code: code.clone(),
            when: when.clone(),
        };
        let mut outputs = Vec::new();
        if !self.rule.is_empty() {
            outputs.push(v1::DeploymentOutput {
                rules: self.rule.iter().map(rule).collect(),
                ..Default::default()
            });
        }
        outputs.extend(self.set.iter().map(|(name, expression)| v1::DeploymentOutput {
            name: name.clone(),
            expression: expression.clone(),
            rules: Vec::new(),
        }));
        Ok(v1::SubmitReplayRequest {
            last_micros: self.last.map(TimeSpan::micros),
            from_micros: self.from.map(Timestamp::micros),
            until_micros: self.until.map(Timestamp::micros),
            version: self.version.unwrap_or(0),
            outputs,
            current_data: self.data == Data::Now,
            decision: self.decision.clone().unwrap_or_default(),
            cost: self.cost.clone().unwrap_or_default(),
            thresholds: self.thresholds.clone(),
            segments: self.segments.clone(),
            observed: self.observed.clone(),
            all_rows: self.all_rows,
            ..proposed
        })
    }
}

/// The replay of a deployment as these definitions declare it.
pub(crate) fn proposal(deployment: &str, objects: &[Object]) -> v1::SubmitReplayRequest {
    let mut request = v1::SubmitReplayRequest {
        deployment: deployment.to_owned(),
        ..Default::default()
    };
    for object in objects {
        match object {
            Object::Entity(entity) => request.entities.push(entity.clone()),
            Object::FeatureView(view) => request.views.push(view.clone()),
            Object::FeatureService(service) => request.services.push(service.clone()),
            Object::Deployment(spec) if spec.name == deployment => request.spec = Some(spec.clone()),
            _ => {}
        }
    }
    request
}

/// Waits for a replay, and returns its report with the pages that have its first rows.
pub(crate) async fn result(
    client: &Client,
    id: &str,
    rows: u32,
) -> Result<Vec<v1::GetReplayReply>, CliError> {
    job::check_succeeded(&job::wait_until_finished(client, id).await?)?;
    let mut pages: Vec<v1::GetReplayReply> = Vec::new();
    let mut offset = 0;
    loop {
        let request = v1::GetReplayRequest {
            id: id.to_owned(),
            offset: offset.into(),
            limit: rows - offset,
            arrow: false,
        };
        let page = client.training().get_replay(request).await?.into_inner();
        let columns = cell::columns_of(page.rows.clone().unwrap_or_default())?;
        let count = columns.first().map_or(0, |(_, values)| values.len());
        offset += u32::try_from(count).unwrap_or(rows - offset);
        let is_last = offset == rows || u64::from(offset) >= page.total_rows;
        pages.push(page);
        if is_last {
            return Ok(pages);
        }
    }
}
