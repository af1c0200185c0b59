//! The locations from which a source may read the files that a table's metadata names.

use covey_runtime::context::Context;
use covey_sources::Address;
use covey_state::project::{DEFAULT_PROJECT, project_of};
use covey_state::source::Source;

/// The node's allowlist. A project's source is also limited to its own directory and the project's locations, because a member can
/// write metadata that names another project's files.
pub(super) fn readable(context: &Context, source: &Source) -> Vec<Address> {
    let (allowed, project) = (&context.config.allowed_sources, project_of(&source.view));
    if project == DEFAULT_PROJECT {
        return allowed.clone();
    }
    let control = context.control.current();
    let own = control
        .access
        .rules
        .project(project)
        .into_iter()
        .flat_map(|it| &it.locations);
    let mut both = Vec::new();
    for root in own
        .chain([&source.from])
        .filter_map(|text| text.parse::<Address>().ok())
    {
        match allowed.iter().any(|node| root.is_within(node)) {
            true => both.push(root),
            false => both.extend(allowed.iter().filter(|node| node.is_within(&root)).cloned()),
        }
    }
    both
}
