//! Warns in a plan of the changes that would give a source other rows or values from now on, but not in the past.

use covey_client::Client;
use covey_proto::v1;
use covey_state::rows::source::Source;

use crate::Object;
use crate::compare::UPDATE;

/// The fields of a column that do not decide which values it takes.
const DESCRIPTIVE_FIELDS: [&str; 3] = [".pii", ".model_readers", ".renamed_from"];

/// Adds to the steps of these objects. It adds nothing if the caller cannot list the sources.
pub(crate) async fn describe(client: &Client, objects: &[&Object], steps: &mut [v1::ApplyStep]) {
    let is_relevant = |(object, step): &(&&Object, &mut v1::ApplyStep)| {
        step.change == UPDATE && matches!(object, Object::Source(_) | Object::FeatureView(_))
    };
    let updates: Vec<_> = objects.iter().zip(steps).filter(is_relevant).collect();
    if updates.is_empty() {
        return;
    }
    let sources = loaded_sources(client).await;
    for (object, step) in updates {
        for stored in &sources {
            let is_affected = match object {
                Object::Source(next) if next.name == stored.name => add_fields(stored, next, step),
                Object::FeatureView(view) if view.name == stored.view => takes_other_values(step),
                _ => false,
            };
            if is_affected {
                let name = &stored.name;
                step.details.get_or_insert_default().warnings.push(format!(
                    "the rows and values that this changes in source `{name}` will count from now on, so past windows and new training \
                     sets will lack them; after applying, run `covey source reread {name}`"
                ));
            }
        }
    }
}

/// The sources that have rows, and compare them with their view.
async fn loaded_sources(client: &Client) -> Vec<Source> {
    let Ok(reply) = client.sources().list_sources(v1::ListSourcesRequest {}).await else {
        return Vec::new();
    };
    let loaded = reply.into_inner().sources.into_iter().filter(|it| it.rows > 0);
    let sources = loaded.filter_map(|it| Source::try_from(it.source?).ok());
    sources.filter(Source::compares_rows).collect()
}

/// Lists the changed fields that select a source's rows, and returns whether there are any.
fn add_fields(stored: &Source, next: &v1::Source, step: &mut v1::ApplyStep) -> bool {
    let Ok(next) = Source::try_from(next.clone()) else {
        return false;
    };
    let mut is_changed = false;
    for ((field, before), (_, after)) in stored.selection().into_iter().zip(next.selection()) {
        if before != after {
            let details = step.details.get_or_insert_default();
            UPDATE.clone_into(&mut details.action);
            let field = field.to_owned();
            details.fields.push(v1::FieldChange { field, before, after });
            is_changed = true;
        }
    }
    is_changed
}

/// Whether the update of a view adds or changes a column, or the retention.
fn takes_other_values(step: &v1::ApplyStep) -> bool {
    let mut changes = step.details.iter().flat_map(|it| &it.fields);
    changes.any(|it| {
        let is_descriptive = DESCRIPTIVE_FIELDS.iter().any(|name| it.field.contains(name));
        let is_dropped = it.after.is_empty() && !it.field.contains(".rules");
        it.field.starts_with("retention") || it.field.starts_with("columns") && !is_descriptive && !is_dropped
    })
}
