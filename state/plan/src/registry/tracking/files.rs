//! Handles a run's files. A path is either a file or a directory, never both.

use std::ops::ControlFlow;

use covey_state::key::Key;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{abbreviate, ensure, wrong_state};
use covey_state::registry::Artifact;
use covey_state::registry::tracking::{FILES_MAX, PATH_BYTES_MAX, RunFile};

use crate::draft::PlanError;
use crate::registry::check_artifact;
use crate::registry::tracking::edit::RunEditor;
use crate::registry::tracking::log::check_total;

impl RunEditor<'_, '_> {
    /// Stores a file under a path.
    pub(super) fn put_file(&mut self, path: &str, content: &Artifact) -> Result<(), PlanError> {
        check_path(path)?;
        check_artifact("content", content)?;
        let file = |path: &str| Key::RunFile(self.run.id.clone(), path.to_owned());
        let directories: Vec<&str> = path.match_indices('/').map(|(end, _)| &path[..end]).collect();
        let keys: Vec<Key> = directories.iter().copied().chain([path]).map(file).collect();
        let mut existing = self.draft.view().get_many(&keys)?;
        let exists = existing.pop().flatten().is_some();
        if let Some((directory, _)) = directories
            .iter()
            .zip(&existing)
            .find(|(_, existing)| existing.is_some())
        {
            return Err(wrong_state("path", directory, "a file", "store the new file beside it").into());
        }
        if !exists {
            if !self.files_in(path)?.is_empty() {
                return Err(wrong_state("path", path, "a folder", "store the file in it").into());
            }
            self.run.counts.files += 1;
            check_total(self.run.counts.files, FILES_MAX, "files of a run")?;
        }
        let content = content.clone();
        let at = self.draft.now;
        self.draft.put(
            Key::RunFile(self.run.id.clone(), path.to_owned()),
            RunFile { content, at },
        );
        Ok(())
    }

    /// Removes the file at a path, or a directory recursively.
    pub(super) fn remove_file(&mut self, path: &str) -> Result<(), PlanError> {
        let file_key = Key::RunFile(self.run.id.clone(), path.to_owned());
        let removed = match self.draft.view().get(&file_key)? {
            Some(_) => vec![file_key],
            None => self.files_in(path)?,
        };
        if removed.is_empty() {
            return Err(Rejection::NotFound {
                kind: "file".to_owned(),
                name: path.to_owned(),
            }
            .into());
        }
        self.run.counts.files -= removed.len() as u64;
        removed.into_iter().for_each(|key| self.draft.delete(key));
        Ok(())
    }

    /// The keys of all files under a directory.
    fn files_in(&self, directory: &str) -> Result<Vec<Key>, PlanError> {
        let start = format!("{directory}/");
        let mut found = Vec::new();
        let from = Key::RunFile(self.run.id.clone(), start.clone());
        self.draft.scan(&from, &mut |key, _| {
            let is_inside =
                matches!(&key, Key::RunFile(run_id, path) if *run_id == self.run.id && path.starts_with(&start));
            if !is_inside {
                return ControlFlow::Break(());
            }
            found.push(key);
            ControlFlow::Continue(())
        })?;
        Ok(found)
    }
}

/// Checks that a path is relative to the run's root and cannot escape a destination directory.
fn check_path(path: &str) -> Result<(), Rejection> {
    let is_name = |name: &str| {
        !matches!(name, "" | "." | "..") && !name.contains(|c: char| c == '\\' || c.is_control())
    };
    ensure(
        path.len() <= PATH_BYTES_MAX && path.split('/').all(is_name),
        "path",
        || {
            let path = abbreviate(path);
            format!(
                "`{}` must be names joined by `/`, without `.`, `..` and `\\`, and have at most {PATH_BYTES_MAX} bytes",
                path.escape_debug()
            )
        },
    )
}
