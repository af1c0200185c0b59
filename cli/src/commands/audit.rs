//! `covey audit`: lists, exports and verifies the audit log.

use std::fs::File;
use std::io::{BufWriter, Write, stdout};
use std::path::PathBuf;

use covey_cli_core::clock::now;
use covey_cli_core::error::CliError;
use covey_cli_core::escape;
use covey_cli_core::output::{Listing, Output, print_notice, timestamp_json};
use covey_client::Client;
use covey_client::with_long_timeout;
use covey_proto::metadata::ALL_PROJECTS;
use covey_proto::v1;
use covey_state::{TimeSpan, Timestamp};
use serde_json::{Value as Json, json};

use crate::access::Access;
use crate::cell::parse_timestamp;

/// Which records.
#[derive(Debug, clap::Args)]
pub struct AuditFilter {
    /// Only include records newer than this duration, such as 7d
    #[arg(long, value_name = "LENGTH", conflicts_with = "from")]
    since: Option<TimeSpan>,
    /// Only include records at or after this time
    #[arg(long, value_name = "TIME", value_parser = parse_timestamp)]
    from: Option<Timestamp>,
    /// Only include records before this time
    #[arg(long, value_name = "TIME", value_parser = parse_timestamp)]
    until: Option<Timestamp>,
    /// Filter by user or token name. For this command, --user is equivalent
    #[arg(long = "by", value_name = "NAME")]
    by: Option<String>,
    /// Filter by resource, such as `model/fraud`, or by kind, such as `model`
    #[arg(long, value_name = "KIND/NAME")]
    object: Option<String>,
    /// Filter by operation, such as 'set alias', download, backup or login
    #[arg(long, value_name = "NAME")]
    operation: Option<String>,
}

/// Subcommands of `covey audit`.
#[derive(Debug, clap::Subcommand)]
pub enum Audit {
    /// List audit records, including denied requests
    #[command(after_help = "Examples:\n  \
        covey audit list --since 7d\n  \
        covey audit list --since 7d --by alice --object model/fraud\n  \
        covey audit list --operation 'set alias' --project risk\n\n\
        --project filters by the project that owns the resource. COVEY_PROJECT is ignored.\n\n\
        Pushes, labels, reads, denied requests and failed logins are aggregated over ten minutes.")]
    List(AuditFilter),
    /// Export audit records as JSON Lines
    #[command(after_help = "Examples:\n  \
        covey audit export --since 30d --file audit.jsonl\n  \
        covey audit export | jq 'select(.outcome == \"denied\")'")]
    Export {
        #[command(flatten)]
        which: AuditFilter,
        /// Output file [default: standard output]
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// Verify the audit log's hash chain. Reports the first invalid record and exits with code 1 if verification fails
    #[command(after_help = "Examples:\n  covey audit verify\n\n\
        Store the latest hashes (seals) outside the cluster. An attacker with write access to every node's\n\
        files could rewrite the chain, but it would no longer match the hashes you saved.")]
    Verify,
    /// Set the retention period of the audit log
    #[command(after_help = "Examples:\n  covey audit keep 730d")]
    Keep {
        /// Retention period, such as 730d
        length: TimeSpan,
    },
}

impl Audit {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        // The log also has the records of deleted projects.
        let client = access.across_projects().connect().await?;
        match self {
            Self::List(which) => list(&client, access, which).await,
            Self::Export { which, file } => export((&client, access), which, file).await,
            Self::Verify => verify(&client, access).await,
            Self::Keep { length } => {
                let current = client
                    .access()
                    .get_access_settings(v1::GetAccessSettingsRequest {})
                    .await?;
                let settings = v1::AccessSettings {
                    audit_kept_micros: length.micros(),
                    ..current.into_inner()
                };
                client.access().set_access_settings(settings).await?;
                Ok(())
            }
        }
    }
}

async fn list(client: &Client, access: &Access, which: AuditFilter) -> Result<(), CliError> {
    let mut titles = vec![
        "at",
        "by",
        "proved by",
        "from",
        "action",
        "operation",
        "object",
        "outcome",
        "times",
        "detail",
    ];
    if access.output == Output::Json {
        titles.extend(["changes", "changes truncated"]);
    }
    let mut listing = Listing::new(&titles);
    let mut records = Vec::new();
    for_each_record((client, access), which, |record| {
        records.push(record);
        Ok(())
    })
    .await?;
    // Records arrive ordered by group.
    records.sort_by_key(|record| record.at_micros);
    for mut record in records {
        let changes: Vec<Json> = match access.output {
            Output::Json => vec![changes_json(&record), record.changes_truncated.into()],
            Output::Table => {
                covey_proto::diff::add_summary(&mut record);
                Vec::new()
            }
        };
        let cells = [
            timestamp_json(record.at_micros),
            record.by.into(),
            record.method.into(),
            record.source.into(),
            record.action.into(),
            record.operation.into(),
            record.object.into(),
            record.outcome.into(),
            record.times.into(),
            record.detail.into(),
        ];
        listing.row(cells.into_iter().chain(changes));
    }
    listing.print(access.output);
    Ok(())
}

fn changes_json(record: &v1::AuditRecord) -> Json {
    record
        .changes
        .iter()
        .map(|it| json!({"field": it.field, "before": it.before, "after": it.after}))
        .collect()
}

/// Writes the records to a file, which is complete when this returns, or to standard output.
async fn export(
    client: (&Client, &Access),
    which: AuditFilter,
    file: Option<PathBuf>,
) -> Result<(), CliError> {
    let Some(path) = file else {
        let write_error =
            |error| CliError::rejected(format!("standard output: {error}"), "retry the command");
        return for_each_record(client, which, |record| {
            write(&mut stdout().lock(), record).map_err(write_error)
        })
        .await;
    };
    let write_error = |error: std::io::Error| CliError::file(&path, &error);
    let mut file = BufWriter::new(File::create(&path).map_err(write_error)?);
    for_each_record(client, which, |record| {
        write(&mut file, record).map_err(write_error)
    })
    .await?;
    let file = file
        .into_inner()
        .map_err(|error| write_error(error.into_error()))?;
    file.sync_all().map_err(write_error)
}

/// Calls `on_record` with each record, in the order in which the groups send them.
async fn for_each_record(
    (client, access): (&Client, &Access),
    which: AuditFilter,
    mut on_record: impl FnMut(v1::AuditRecord) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let since = which.since.map(|since| now().plus_micros(-since.micros()));
    let project = access.explicit_project().filter(|name| *name != ALL_PROJECTS);
    let mut unmatched = which.operation.clone();
    let request = v1::ListAuditRequest {
        from_micros: since.or(which.from).map(Timestamp::micros),
        until_micros: which.until.map(Timestamp::micros),
        by: which.by.or_else(|| access.explicit_user()).unwrap_or_default(),
        object: which.object.unwrap_or_default(),
        operation: which.operation.unwrap_or_default(),
        project: project.unwrap_or_default().to_owned(),
    };
    let mut pages = client
        .audit()
        .list_audit(with_long_timeout(request))
        .await?
        .into_inner();
    while let Some(page) = pages.message().await? {
        if !page.records.is_empty() {
            unmatched = None;
        }
        page.records.into_iter().try_for_each(&mut on_record)?;
    }
    if let Some(operation) = unmatched {
        print_notice(&format!(
            "no matching record has the operation `{operation}`; operations are lowercase words separated by spaces, \
             such as 'set alias'"
        ));
    }
    Ok(())
}

fn write(to: &mut impl Write, record: v1::AuditRecord) -> std::io::Result<()> {
    writeln!(to, "{}", escape::inline(&record_json(record).to_string()))
}

/// Converts a record to JSON. Digests and numbers are omitted while the request is still being aggregated.
fn record_json(record: v1::AuditRecord) -> Json {
    let text = |text: String| if text.is_empty() { Json::Null } else { text.into() };
    let changes = changes_json(&record);
    json!({
        "at": timestamp_json(record.at_micros),
        "by": record.by,
        "method": record.method,
        "source": text(record.source),
        "action": record.action,
        "operation": record.operation,
        "detail": text(record.detail),
        "object": record.object,
        "outcome": record.outcome,
        "times": record.times,
        "request_id": record.request_id,
        "before_sha256": text(record.before_sha256),
        "after_sha256": text(record.after_sha256),
        "group": record.group,
        "number": record.number,
        "seal_sha256": text(record.seal_sha256),
        "changes": changes,
        "changes_truncated": record.changes_truncated,
    })
}

async fn verify(client: &Client, access: &Access) -> Result<(), CliError> {
    let reply = client
        .audit()
        .verify_audit(with_long_timeout(v1::VerifyAuditRequest {}))
        .await?;
    let mut listing = Listing::new(&["group", "first", "last", "seal", "broken"]);
    let mut broken = None;
    for trail in reply.into_inner().trails {
        let at = (trail.broken > 0).then(|| format!("record {}: {}", trail.broken, trail.reason));
        if let (None, Some(at)) = (&broken, &at) {
            broken = Some(format!("group {}, {at}", trail.group));
        }
        listing.row([
            trail.group.into(),
            trail.first.into(),
            trail.last.into(),
            trail.seal_sha256.into(),
            at.into(),
        ]);
    }
    listing.print(access.output);
    let Some(broken) = broken else {
        return Ok(());
    };
    Err(CliError::rejected(
        format!("the audit log was modified: {broken}"),
        "compare the replicas with `covey verify`, and the seals with your external copies",
    ))
}
