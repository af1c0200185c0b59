//! Parses, plans and applies definitions. Nodes serve this as `ParseDocuments`, `PlanApply` and `Apply`.
//!
//! Planning and applying use only the public API, so a node runs them as its caller, with the caller's permissions, project and limits.
//! The CLI runs the same code itself against a node of an earlier release.
//!
//! Applying takes several calls, each of which continues after the definitions that are already applied. For example, for a view, a
//! model and a deployment, the first call declares the view and *delegates* the model to the client, which has its file. The second
//! call applies the deployment.

mod apply;
mod compare;
mod object;
mod plan;
mod project;
mod prune;
mod settings;
mod source_changes;
mod status;
mod topology;
mod yaml;

use covey_proto::v1;
pub use covey_proto::v1::definition::Object;
use tonic::Status;

pub use apply::apply;
pub use compare::current_dataset;
pub use object::{Defined, Kind};
pub use plan::plan;
pub use project::{reject_qualified_names, require_support as require_projects};
pub use settings::check as check_settings;
pub use status::{failure_status, is_unsupported};
pub use topology::put_namespace;
pub use yaml::{
    FOLDS, ParameterValue, SearchMethod, TRIALS, json_schema, load, normalize_rollout, parse_as_of,
    parse_documents, parse_timestamp, parse_versioned_name, regions, scaling_micros, split_parameters,
};

/// The wire form of an object.
pub fn definition(object: Object) -> v1::Definition {
    v1::Definition { object: Some(object) }
}

/// The definitions of a request with their positions, in the order in which they are applied.
fn ordered(request: &v1::ApplyRequest) -> Result<Vec<(u32, &Object)>, Status> {
    let mut objects = Vec::new();
    for (position, definition) in (0..).zip(&request.definitions) {
        let unknown = || {
            Status::invalid_argument(format!(
                "definitions[{position}] is empty, or of a kind that this node does not know"
            ))
        };
        objects.push((position, definition.object.as_ref().ok_or_else(unknown)?));
    }
    objects.sort_by_key(|(_, object)| object.kind());
    reject_qualified_names(objects.iter().map(|(_, object)| *object), &request.project)?;
    prune::kinds(request)?;
    Ok(objects)
}
