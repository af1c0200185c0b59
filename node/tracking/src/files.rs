//! Run files. Like registered models, their content is in the artifact store.

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::registry::Artifact;
use covey_state::registry::tracking::{FileEntry, RunChange, RunFile, RunPart};
use covey_state::{Key, Record};

use super::{change, group};

/// Records a run's file under its path, such as `model/MLmodel`. Its content was uploaded with `artifacts::Upload`.
pub async fn put_file(
    context: &Context,
    caller: &Caller,
    run: &str,
    path: &str,
    content: Artifact,
) -> Result<(), Failure> {
    context.artifacts.check_uploaded("content", &content).await?;
    change(context, caller, run, RunChange::PutFile(path.to_owned(), content)).await
}

/// The file at a path. Its content is read with `context.artifacts.chunks`.
pub async fn file(context: &Context, caller: &Caller, run: &str, path: &str) -> Result<RunFile, Failure> {
    let group = context.groups.group_of_run(run);
    let key = Key::RunFile(run.to_owned(), path.to_owned());
    match context
        .groups
        .get(caller, group, key, Consistency::Linearizable)
        .await?
    {
        Some(Record::RunFile(file)) => Ok(file),
        _ => Err(Failure::not_found("file", path)),
    }
}

/// The files and directories directly under a directory, by path; an empty `directory` is the root. A file has no children.
pub async fn files(
    context: &Context,
    caller: &Caller,
    run: &str,
    directory: &str,
) -> Result<Vec<FileEntry>, Failure> {
    let run_id = run.to_owned();
    let directory = directory.to_owned();
    let query = move |view: &dyn covey_state::StateReader| {
        let head = view.get(&Key::Run(run_id.clone(), RunPart::Head))?;
        match head {
            Some(_) => covey_state::registry::tracking::files(view, &run_id, &directory).map(Some),
            None => Ok(None),
        }
    };
    let found = group::read(context, caller, context.groups.group_of_run(run), query).await?;
    found.ok_or_else(|| Failure::not_found("run", run))
}

/// Removes the file at a path, or everything in a directory.
pub async fn remove_file(context: &Context, caller: &Caller, run: &str, path: &str) -> Result<(), Failure> {
    change(context, caller, run, RunChange::RemoveFile(path.to_owned())).await
}
