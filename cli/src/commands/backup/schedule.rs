//! `covey backup schedule`: declares the backups that the cluster takes automatically.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, print_notice, timestamp_json, warn};
use covey_proto::v1;
use covey_state::TimeSpan;
use covey_state::time_span::format_time_span;

use crate::access::Access;

/// Subcommands of `covey backup schedule`.
#[derive(Debug, clap::Subcommand)]
pub enum ScheduleCommand {
    /// Create or replace a backup schedule. A new schedule takes its first backup immediately
    #[command(after_help = "Examples:\n  \
        covey backup schedule set nightly s3://backups/fraud --cron '0 3 * * *' --keep 14\n\n\
        Start every node with --allow-backup for the destination, and with the same --backup-key-file.")]
    Set(Box<Declaration>),
    /// List the backup schedules with their newest backup and any problem
    #[command(after_help = "Examples:\n  covey backup schedule list")]
    List,
    /// Request a backup from a schedule now, without waiting for it
    #[command(after_help = "Examples:\n  covey backup schedule run nightly")]
    Run {
        /// Name of the backup schedule
        name: String,
    },
    /// Remove a backup schedule. Its backups are kept
    #[command(after_help = "Examples:\n  covey backup schedule remove nightly")]
    Remove {
        /// Name of the backup schedule
        name: String,
    },
}

/// Options of `covey backup schedule set`.
#[derive(Debug, clap::Args)]
pub struct Declaration {
    /// Name of the backup schedule
    name: String,
    /// {s3,gs,abfss}://BUCKET/PREFIX, or the absolute path of a directory that all nodes share
    destination: String,
    /// When to take backups: minute, hour, day of the month, month and day of the week
    #[arg(long, value_name = "EXPRESSION")]
    cron: String,
    /// IANA time zone of the cron expression
    #[arg(long, default_value = "UTC", value_name = "ZONE")]
    time_zone: String,
    /// Number of newest backups to keep [default: 7]
    #[arg(long, value_name = "NUMBER")]
    keep: Option<u32>,
    /// Also keep all backups younger than this, such as 30d
    #[arg(long, value_name = "LENGTH")]
    keep_for: Option<TimeSpan>,
    /// Report a backup that has not completed this long after it was due [default: 1h]
    #[arg(long, value_name = "LENGTH")]
    overdue_after: Option<TimeSpan>,
    /// Do not encrypt the backups. Anyone with access to them can read all data
    #[arg(long)]
    plaintext: bool,
}

impl ScheduleCommand {
    pub(super) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        match self {
            Self::Set(declaration) => {
                if declaration.plaintext {
                    let remedy = "omit --plaintext, and start every node with --backup-key-file";
                    crate::clear_text::warn_if_encrypted(&client, "each backup", remedy).await;
                }
                let name = declaration.name.clone();
                let request = v1::PutBackupScheduleRequest {
                    schedule: Some(declaration.into_message()),
                };
                let reply = client.cluster().put_backup_schedule(request).await?;
                if let Some(warning) = covey_proto::metadata::warning(&reply) {
                    warn(&warning);
                }
                crate::residency::warn_about_copy(&client, "each backup").await;
                print_notice(&format!("backup schedule `{name}` is set"));
                print_notice("next: covey backup schedule list");
            }
            Self::List => {
                let request = v1::ListBackupSchedulesRequest {};
                let reply = client.cluster().list_backup_schedules(request).await?;
                listing(reply.into_inner().schedules).print(access.output);
            }
            Self::Run { name } => {
                let request = v1::RunBackupScheduleRequest { name };
                client.cluster().run_backup_schedule(request).await?;
                print_notice("a backup is requested");
                print_notice("next: covey backup schedule list");
            }
            Self::Remove { name } => {
                let request = v1::RemoveBackupScheduleRequest { name: name.clone() };
                client.cluster().remove_backup_schedule(request).await?;
                print_notice(&format!(
                    "backup schedule `{name}` is removed; its backups are kept"
                ));
            }
        }
        Ok(())
    }
}

impl Declaration {
    fn into_message(self) -> v1::BackupSchedule {
        v1::BackupSchedule {
            name: self.name,
            destination: self.destination,
            cron: self.cron,
            time_zone: self.time_zone,
            keep: self.keep,
            keep_for_micros: self.keep_for.map_or(0, TimeSpan::micros),
            overdue_after_micros: self.overdue_after.map(TimeSpan::micros),
            plaintext: self.plaintext,
        }
    }
}

fn listing(schedules: Vec<v1::BackupScheduleStatus>) -> Listing {
    let mut listing = Listing::new(&[
        "schedule",
        "destination",
        "cron",
        "time zone",
        "keep",
        "keep for",
        "encrypted",
        "state",
        "newest",
        "as of",
        "problem",
        "owner",
        "paused reason",
    ]);
    for status in schedules {
        let state = state(&status);
        let spec = status.schedule.unwrap_or_default();
        listing.row([
            spec.name.into(),
            spec.destination.into(),
            spec.cron.into(),
            spec.time_zone.into(),
            spec.keep.into(),
            (spec.keep_for_micros > 0)
                .then(|| format_time_span(spec.keep_for_micros))
                .into(),
            (!spec.plaintext).into(),
            state.into(),
            status.newest.into(),
            timestamp_json(status.newest_as_of_micros),
            status.problem.into(),
            status.owner.into(),
            status.paused_reason.into(),
        ]);
    }
    listing
}

fn state(status: &v1::BackupScheduleStatus) -> &'static str {
    if !status.paused_reason.is_empty() {
        "paused"
    } else if !status.running_on.is_empty() {
        "running"
    } else if !status.problem.is_empty() {
        "failed"
    } else if status.overdue {
        "overdue"
    } else if status.pending {
        "pending"
    } else {
        "ok"
    }
}
