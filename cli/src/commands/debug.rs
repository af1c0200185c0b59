//! `covey debug`: collects diagnostics for troubleshooting.

mod archive;

use std::fs::File;
use std::path::PathBuf;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{print_line, print_notice};
use covey_client::Client;
use covey_proto::v1;
use serde_json::{Value as Json, json};

use self::archive::Archive;
use super::doctor;
use super::node::node_listing;
use crate::access::Access;

/// Subcommands of `covey debug`.
#[derive(Debug, clap::Subcommand)]
pub enum Debug {
    /// Write a diagnostic bundle as a tar archive
    #[command(after_help = "Examples:\n  \
        covey debug bundle\n  \
        covey debug bundle --file fault-of-friday.tar\n\n\
        The bundle contains the cluster status, the findings of `covey doctor`, and each reachable node's\n\
        configuration (without secrets), metrics and recent logs. Quoted strings and numbers are redacted\n\
        from logs to exclude user data. Resource names, such as model names, are included.")]
    Bundle {
        /// Output file
        #[arg(long, default_value = "covey-debug.tar", value_name = "FILE")]
        file: PathBuf,
    },
}

impl Debug {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let Self::Bundle { file } = self;
        let client = access.connect().await?;
        let write_error = |error: std::io::Error| CliError::file(&file, &error);
        let mut archive = Archive::new(File::create(&file).map_err(write_error)?);
        for (name, content) in collect(&client).await? {
            archive.add(&name, content.as_bytes()).map_err(write_error)?;
        }
        archive.finish().map_err(write_error)?;
        print_line(&file.display().to_string());
        Ok(())
    }
}

/// Collects the bundle's files by name. Unresponsive nodes are skipped with a notice.
async fn collect(client: &Client) -> Result<Vec<(String, String)>, CliError> {
    let mut cluster = client.cluster();
    let status = cluster.get_status(v1::GetStatusRequest {}).await?.into_inner();
    let findings = cluster
        .examine(v1::ExamineRequest {})
        .await?
        .into_inner()
        .findings;
    let groups = cluster
        .list_groups(v1::ListGroupsRequest { all_nodes: true })
        .await?;
    let replicas: Vec<Json> = groups.into_inner().replicas.iter().map(replica).collect();
    let summary = json!({
        "client": env!("CARGO_PKG_VERSION"),
        "id": status.id,
        "name": status.name,
        "version": status.version,
        "groups": status.groups,
        "groups_moving": status.groups_moving,
        "groups_without_leader": status.groups_without_leader,
        "replication_factor": status.replication_factor,
        "nodes": node_listing(&status.nodes).json(),
    });
    let mut files = vec![
        ("cluster.json".to_owned(), pretty(&summary)),
        (
            "findings.json".to_owned(),
            pretty(&doctor::listing(&findings).json()),
        ),
        ("replicas.json".to_owned(), pretty(&replicas.into())),
    ];
    for node in status.nodes.iter().filter(|node| node.reachable) {
        let request = v1::GetEvidenceRequest {
            node: node.id.clone(),
        };
        match cluster.get_evidence(request).await {
            Ok(diagnostics) => files.extend(node_files(diagnostics.into_inner())),
            Err(status) => print_notice(&format!("skipping node {}: {}", node.id, status.message())),
        }
    }
    Ok(files)
}

fn replica(replica: &v1::list_groups_reply::Replica) -> Json {
    json!({
        "group": replica.group,
        "node": replica.node,
        "role": replica.role,
        "term": replica.term,
        "voters": replica.voters,
        "learners": replica.learners,
        "last_log_index": replica.last_log_index,
        "applied_index": replica.applied_index,
        "bytes": replica.bytes,
        "is_damaged": !replica.damaged.is_empty(),
        "is_stopped": !replica.fault.is_empty(),
    })
}

fn node_files(diagnostics: v1::Evidence) -> [(String, String); 3] {
    let directory = format!("nodes/{}", diagnostics.node);
    let log = diagnostics.log.join("\n") + "\n";
    let settings = format!("# covey {}\n{}", diagnostics.version, diagnostics.config);
    [
        (format!("{directory}/settings.toml"), settings),
        (format!("{directory}/metrics.txt"), diagnostics.metrics),
        (format!("{directory}/log.txt"), log),
    ]
}

fn pretty(value: &Json) -> String {
    format!("{value:#}\n")
}
