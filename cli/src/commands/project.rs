//! `covey project`: lists, shows and deletes projects.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, print_line, print_notice, timestamp_json};
use covey_client::Client;
use covey_proto::metadata::ALL_PROJECTS;
use covey_proto::v1;
use covey_state::access::project::Quota;

use crate::access::Access;

/// Subcommands of `covey project`.
#[derive(Debug, clap::Subcommand)]
pub enum Project {
    /// List the projects that you are a member of or may describe
    #[command(
        after_help = "Examples:\n  covey project list\n\nCreate projects with `kind: Project` and `covey apply`."
    )]
    List,
    /// Show a project, its quota and usage, and the views that it shares and receives
    #[command(after_help = "Examples:\n  covey project show risk")]
    Show {
        /// Name of the project
        name: String,
    },
    /// Delete a project that has no objects, role bindings, valid tokens or shares
    #[command(after_help = "Examples:\n  covey project delete risk")]
    Delete {
        /// Name of the project
        name: String,
    },
}

impl Project {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        match self {
            Self::List => {
                let mut listing = Listing::new(&["project", "namespace", "created", "description"]);
                for project in list(&client).await? {
                    listing.row([
                        project.name.into(),
                        project.namespace.into(),
                        timestamp_json(project.created_at_micros),
                        project.description.into(),
                    ]);
                }
                listing.print(access.output);
            }
            Self::Show { name } => show(&client, &name, access.output).await?,
            Self::Delete { name } => {
                delete(&client, &name).await?;
                print_notice(&format!("deleted `{name}`"));
            }
        }
        Ok(())
    }
}

/// The projects that the caller may know of. The client's own project need not exist.
pub(crate) async fn list(client: &Client) -> Result<Vec<v1::Project>, CliError> {
    let mut projects = client.in_project(ALL_PROJECTS).projects();
    let reply = projects.list_projects(v1::ListProjectsRequest::default()).await?;
    Ok(reply.into_inner().projects)
}

/// Deletes an empty project.
pub(crate) async fn delete(client: &Client, name: &str) -> Result<(), tonic::Status> {
    let mut projects = client.in_project(ALL_PROJECTS).projects();
    let name = name.to_owned();
    projects.delete_project(v1::DeleteProjectRequest { name }).await?;
    Ok(())
}

/// The views that the client's project shares and receives.
pub(crate) async fn shares(client: &Client) -> Result<Vec<v1::Share>, CliError> {
    let reply = client
        .projects()
        .list_shares(v1::ListSharesRequest::default())
        .await?;
    Ok(reply.into_inner().shares)
}

async fn show(client: &Client, name: &str, output: Output) -> Result<(), CliError> {
    let mut projects = client.in_project(ALL_PROJECTS).projects();
    let usage_of = name.to_owned();
    let reply = projects
        .list_projects(v1::ListProjectsRequest { usage_of })
        .await?
        .into_inner();
    let found = reply.projects.into_iter().find(|it| it.name == name);
    let project = found.ok_or_else(|| {
        let message = format!("project `{name}` does not exist, or you may not describe it");
        CliError::rejected(message, "see `covey project list`")
    })?;
    let mut listing = Listing::new(&["view", "shared with", "dependents"]);
    let request = v1::ListSharesRequest {
        count_dependents: true,
    };
    let listed = client.in_project(name).projects().list_shares(request).await?;
    for share in listed.into_inner().shares {
        listing.row([share.view.into(), share.projects.into(), share.dependents.into()]);
    }
    let quota = quota_listing(project.quota.unwrap_or_default(), reply.usage);
    let card = Card::default()
        .with("project", project.name)
        .with("description", project.description)
        .with("namespace", project.namespace)
        .with("locations", project.locations)
        .with("created", timestamp_json(project.created_at_micros));
    match output {
        Output::Table => {
            card.print(output);
            for table in [quota, listing].into_iter().filter(|it| !it.is_empty()) {
                print_line("");
                table.print(output);
            }
        }
        Output::Json => card
            .with("quota", quota.json())
            .with("shares", listing.json())
            .print(output),
    }
    Ok(())
}

/// The limits that are set or whose usage is known. Request rates are counted per node, and not reported.
fn quota_listing(quota: v1::Quota, usage: Option<v1::QuotaUsage>) -> Listing {
    let mut listing = Listing::new(&["quota", "used", "limit"]);
    for (name, limit) in Quota::from(quota).named() {
        let used = match name {
            "stored_rows" => usage.map(|it| it.stored_rows),
            "running_jobs" => usage.map(|it| it.running_jobs),
            _ => None,
        };
        if used.is_some() || limit.is_some() {
            listing.row([name.into(), used.into(), limit.into()]);
        }
    }
    listing
}
