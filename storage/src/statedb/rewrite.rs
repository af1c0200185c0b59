//! Rewrites the state database to get rid of a corrupt block. Each group is exported, which verifies it, and installed into a new
//! database. A corrupt group is skipped, leaving a log with no state, which its host detects.

use std::path::Path;
use std::sync::Arc;

use super::export::Export;
use super::layout::{self, Marker};
use super::{Shared, StateDbConfig, install, open_database, split};
use crate::error::Error;
use crate::files;
use crate::rewrite::Rewrite;

/// Builds the new database from all intact groups. `staging` is the directory of interrupted installs.
pub(super) fn build(rewrite: &Rewrite, config: &StateDbConfig, staging: &Path) -> Result<(), Error> {
    let open = |database: &Path, staging: &Path| {
        files::create_dir(staging)?;
        let expired = Arc::default();
        let db = open_database(database, config, &expired)?;
        Ok(Shared::new(db, expired, config.clone(), staging.to_owned()))
    };
    let old = open(&rewrite.current, staging)?;
    install::finish_interrupted(&old)?;
    let new = open(&rewrite.new, &rewrite.work.join("installing"))?;
    for (group, _) in layout::markers(&old.db, Marker::Applied)? {
        split::keep_settled(&old, &new, group)?;
        let exported = rewrite.work.join("exported");
        files::remove_dir(&exported)?;
        let view = old.view(group);
        let exporting = Export::begin(&old, view, &exported);
        match exporting.and_then(|mut export| export.finish()) {
            Ok(manifest) => install::install(&new, group, new.erasures(group), &manifest, &exported)?,
            Err(error @ Error::Corrupt { .. }) => {
                tracing::error!(%group, %error, "skipping a group with corrupt state");
            }
            Err(error) => return Err(error),
        }
    }
    new.db.flush_wal(true).map_err(Error::database("sync the state"))
}
