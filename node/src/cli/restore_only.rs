//! `covey restore --only`: restores one view or project into the running cluster, under a new name.

use covey_backup::RestorePoint;
use covey_cli::access::Access;
use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output, print_json, print_notice, timestamp_json, warn};
use covey_state::access::project::{DEFAULT_PROJECT, qualify};
use serde_json::json;

use super::failure::to_cli_error;
use crate::run::partial_restore::{self, Object, Selection};
use crate::run::{Erasures, RegionCheck};

/// The options that select a part of a backup.
#[derive(Debug, clap::Args)]
pub(super) struct Part {
    /// Restore only view/NAME or project/NAME, into the running cluster
    #[arg(long, value_name = "KIND/NAME", value_parser = parse, requires = "new_name")]
    only: Option<(Kind, String)>,
    /// Name of the restored view or project, which must not exist
    #[arg(long = "as", value_name = "NAME", requires = "only")]
    new_name: Option<String>,
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    View,
    Project,
}

fn parse(text: &str) -> Result<(Kind, String), String> {
    match text.split_once('/').filter(|(_, name)| !name.is_empty()) {
        Some(("view", name)) => Ok((Kind::View, name.to_owned())),
        Some(("project", name)) => Ok((Kind::Project, name.to_owned())),
        _ => Err(format!("`{text}` is neither view/NAME nor project/NAME")),
    }
}

impl Part {
    pub(super) const fn is_set(&self) -> bool {
        self.only.is_some()
    }

    pub(super) async fn run(
        self,
        access: &Access,
        point: &RestorePoint,
        erasures: Erasures,
        regions: RegionCheck,
    ) -> Result<(), CliError> {
        let Some(((kind, name), new_name)) = self.only.zip(self.new_name) else {
            return Ok(());
        };
        let own = access.selected_project().unwrap_or(DEFAULT_PROJECT);
        let (object, project) = match kind {
            Kind::View => (Object::View(qualify(own, &name)), own),
            Kind::Project => (Object::Project(name), new_name.as_str()),
        };
        let clients = (
            access.across_projects().connect().await?,
            access.in_project(project).connect().await?,
        );
        covey_cli::residency::warn_about_copy(&clients.0, "this command's temporary copy").await;
        let selection = Selection {
            object,
            new_name,
            erasures,
            regions,
        };
        let report = partial_restore::restore(&clients.0, &clients.1, point, selection).await;
        let report = report.map_err(|error| to_cli_error(error, "fix the error and repeat the command"))?;
        let mut listing = Listing::new(&["kind", "name", "count", "erased entities", "erased events"]);
        for item in report.restored {
            listing.row([
                item.kind.into(),
                item.name.into(),
                item.count.into(),
                item.erased_entities.into(),
                item.erased_events.into(),
            ]);
        }
        report.notices.iter().for_each(|line| print_notice(line));
        let as_of = timestamp_json(point.complete_until().micros());
        if access.output == Output::Json {
            print_json(
                &json!({"backup": point.base.name, "as_of": as_of, "restored": listing.json(), "left_out": report.left_out}),
            );
            return Ok(());
        }
        listing.print(access.output);
        report
            .left_out
            .iter()
            .for_each(|line| warn(&format!("not restored: {line}")));
        print_notice(&format!(
            "restored from backup `{}`, as of {}",
            point.base.name,
            as_of.as_str().unwrap_or_default()
        ));
        Ok(())
    }
}
