//! Authorizes the use of external locations, which nodes access with their own credentials.

use covey_auth::Visibility;
use covey_files::address::Address;
use covey_runtime::error::Failure;
use covey_state::access::{Action, Object, ObjectKind};

/// Checks that all these paths and URLs are within the locations of a project, or that the caller may alter the cluster. The nodes'
/// allowlists apply in addition.
pub(crate) fn authorize<'a>(
    visibility: &Visibility,
    project: &str,
    locations: impl IntoIterator<Item = &'a str>,
) -> Result<(), Failure> {
    let cluster = Object::all(ObjectKind::Cluster);
    let Some(project) = visibility.rules().project(project) else {
        return visibility.require(Action::Alter, cluster);
    };
    let roots: Vec<Address> = project
        .locations
        .iter()
        .filter_map(|root| root.parse().ok())
        .collect();
    let is_own = |location: &str| {
        // A symlink elsewhere that leads into a location can be changed later.
        location.parse::<Address>().is_ok_and(|address| {
            roots.iter().any(|root| address.is_within(root))
                && roots.iter().any(|root| address.is_written_within(root))
        })
    };
    if locations.into_iter().all(is_own) {
        return Ok(());
    }
    // The location is not quoted, because it may hold a secret.
    visibility
        .require(Action::Alter, cluster)
        .map_err(|failure| match failure {
            Failure::Denied { reason } => Failure::Denied {
                reason: format!(
                    "a path, broker or URL is outside the `locations` of project `{}`, and {reason}",
                    project.name
                ),
            },
            other => other,
        })
}
