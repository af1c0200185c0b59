//! The locations from which a project's source may read. Its members control the symlinks and the table metadata there.

use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_sources::Address;
use covey_state::access::project::{DEFAULT_PROJECT, project_of};
use covey_state::rows::source::Source;

/// Rejects an address in the project's locations that a symlink leads out of. The link can change after the source is declared.
pub(super) fn check_symlinks(context: &Context, source: &Source, from: &Address) -> Result<(), Failure> {
    let own = of_project(context, source);
    if !own.iter().any(|root| from.is_written_within(root)) || own.iter().any(|root| from.is_within(root)) {
        return Ok(());
    }
    let project = project_of(&source.view);
    let reason = format!("a symlink leads `{from}` outside the `locations` of project `{project}`");
    Err(Failure::Denied { reason })
}

/// The node's allowlist. A project's source is also limited to its own directory and the project's locations, because a member can
/// write metadata that names another project's files.
pub(super) fn readable(context: &Context, source: &Source) -> Vec<Address> {
    let allowed = &context.config.allowed_sources;
    if project_of(&source.view) == DEFAULT_PROJECT {
        return allowed.clone();
    }
    let mut roots = of_project(context, source);
    // Only an operator can declare a directory outside the locations.
    let from = source.from.parse::<Address>().ok();
    let outside = from.filter(|from| !roots.iter().any(|root| from.is_written_within(root)));
    roots.extend(outside);
    let mut both = Vec::new();
    for root in roots {
        if allowed.iter().any(|node| root.is_within(node)) {
            both.push(root)
        } else {
            both.extend(allowed.iter().filter(|node| node.is_within(&root)).cloned())
        }
    }
    both
}

/// The locations of a source's project. The default project has none.
pub(super) fn of_project(context: &Context, source: &Source) -> Vec<Address> {
    let control = context.control.current();
    let project = control.access.rules.project(project_of(&source.view));
    let locations = project.into_iter().flat_map(|it| &it.locations);
    locations.filter_map(|text| text.parse().ok()).collect()
}
