//! Reads the records that the edges of a pipeline or deployment lead to.

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::jobs::dataset::{DatasetManifest, DatasetSpec};
use covey_state::jobs::pipeline::Pipeline;
use covey_state::registry::VersionSpec;
use covey_state::serving::deployment::Target;
use covey_state::{Key, Record};

/// The versions of a pipeline's template dataset, oldest first.
pub(super) async fn template_versions(
    context: &Context,
    caller: &Caller,
    pipeline: &Pipeline,
) -> Result<Vec<DatasetManifest>, Failure> {
    let Some(name) = pipeline.template().filter(|name| !name.is_empty()) else {
        return Ok(Vec::new());
    };
    let records = context
        .groups
        .list(caller, Key::Dataset(name.to_owned(), 0))
        .await?;
    let records = records.into_iter();
    Ok(records
        .filter_map(|(_, it)| DatasetManifest::try_from(it).ok())
        .collect())
}

/// The specification that a pipeline's next run computes; `None` if it has none yet.
pub(super) async fn template(
    context: &Context,
    caller: &Caller,
    pipeline: &Pipeline,
) -> Result<Option<DatasetSpec>, Failure> {
    let newest = template_versions(context, caller, pipeline).await?.pop();
    Ok(newest.map(|manifest| manifest.spec))
}

/// The version that a target selects now, if any.
pub(super) async fn version(
    context: &Context,
    caller: &Caller,
    model: &str,
    target: &Target,
) -> Result<Option<VersionSpec>, Failure> {
    let groups = &context.groups;
    let group = context.groups.group_of_name(model);
    let number = match target {
        Target::Version(number) => Some(*number),
        Target::Alias(alias) => {
            let key = Key::Alias(model.to_owned(), alias.clone());
            match groups.get(caller, group, key, Consistency::Linearizable).await? {
                Some(Record::AliasMove(last)) => last.version,
                _ => None,
            }
        }
    };
    let Some(number) = number else { return Ok(None) };
    let key = Key::ModelVersion(model.to_owned(), number);
    Ok(
        match groups.get(caller, group, key, Consistency::Linearizable).await? {
            Some(Record::ModelVersion(version)) => Some(version.spec),
            _ => None,
        },
    )
}
