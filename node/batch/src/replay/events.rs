//! Finds the request columns that a decision has not logged in its stored event.
//!
//! Only a service that was generated for a stream qualifies: its predictions have the IDs of their events.

use std::sync::Arc;

use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::rows::{TableRows, quoted};
use covey_runtime::service_plan::{FeatureSource, ServicePlan, ViewPlan};
use covey_state::access::project::local_name;
use covey_state::catalog::FeatureService;
use covey_state::catalog::InstalledView;
use covey_state::catalog::stream::Field;
use covey_state::monitoring::prediction_log::ServedRows;
use covey_state::{DataType, Value};

use super::features::Gaps;
use super::store::Store;

/// The stream of the events that these plans score.
pub(super) fn stream_of(catalog: &ControlState, plans: [&ServicePlan; 2]) -> Option<String> {
    let mut streams = plans
        .into_iter()
        .filter_map(|plan| catalog.events_of(&plan.service));
    streams.next().map(str::to_owned)
}

/// Whether a stream has a column whose value is known when its event is scored.
pub(super) fn has_column(catalog: &ControlState, stream: &InstalledView, name: &str) -> bool {
    let is_known = catalog
        .event_roles(stream)
        .is_some_and(|it| !it.late.contains_key(name));
    is_known && stream.join_keys.len() == 1 && stream.field(name).is_some()
}

/// The named columns of each row's event. A row without a stored event gets a gap and nulls.
pub(super) async fn read(
    store: &Store<'_>,
    rows: &ServedRows,
    names: &[&String],
    gaps: &mut Gaps,
) -> Result<Vec<Vec<Value>>, Failure> {
    let catalog = store.context.control.current();
    let mut columns = vec![vec![Value::Null; rows.len()]; names.len()];
    let stream = store
        .replay
        .events
        .as_ref()
        .and_then(|name| catalog.views.get(name));
    let Some(stream) = stream.filter(|it| names.iter().all(|name| has_column(&catalog, it, name))) else {
        (0..rows.len()).for_each(|row| gaps.add(row, || format!("they have not logged {}", quoted(names))));
        return Ok(columns);
    };
    let key = &stream.join_keys[0];
    let id = |id: &String| match key.data_type {
        DataType::Int64 => id.parse().map_or(Value::Null, Value::Int64),
        _ => Value::String(id.clone()),
    };
    let ids: Vec<Value> = rows.ids.iter().map(id).collect();
    let table = TableRows::new("replay", vec![key.name.clone()], vec![ids.clone()])?;
    let fields: Vec<Field> = names
        .iter()
        .filter_map(|name| Some(stream.field(name)?.0))
        .collect();
    let plan = plan_for(stream, &fields);
    // The version that was scored is visible just after the decision. An event that was stored later has only later versions.
    let scored = rows
        .at
        .iter()
        .enumerate()
        .map(|(row, at)| (at.plus_micros(1), rows.arrival(row).unwrap_or(*at)));
    let now = store.context.clock.now();
    let stored_later = rows.at.iter().map(|at| (now.max(at.plus_micros(1)), now));
    let mut missing = gaps.remaining();
    for times in [scored.collect::<Vec<_>>(), stored_later.collect()] {
        let mut skipped = Gaps(vec![Some(String::new()); rows.len()]);
        missing.iter().for_each(|row| skipped.0[*row] = None);
        let found = store
            .read(&plan, &[&plan.views[0]], &table, &times, &mut skipped)
            .await?;
        for row in missing.extract_if(.., |row| !found[&0][*row].is_null()) {
            for (index, field) in fields.iter().enumerate() {
                let values = if matches!(field, Field::Key(_)) { &ids } else { &found[&(index + 1)] };
                columns[index][row] = values[row].clone();
            }
        }
    }
    let stream = local_name(&stream.definition.name);
    for row in missing {
        gaps.add(row, || {
            format!(
                "they have not logged {}, and their event is not in `{stream}`",
                quoted(names)
            )
        });
    }
    Ok(columns)
}

/// Reads an event's time, which shows that it exists, and then these fields, whatever their age.
fn plan_for(stream: &InstalledView, fields: &[Field]) -> ServicePlan {
    let mut view = stream.clone();
    view.definition.ttl_micros = None;
    let mut sources = vec![FeatureSource::EventTime];
    let mut data_types = vec![DataType::Timestamp];
    for field in fields {
        let (source, data_type) = match *field {
            Field::Column(position) => (
                FeatureSource::Column(position),
                view.stored().columns[position].data_type,
            ),
            Field::Key(_) => (FeatureSource::EventTime, DataType::Timestamp),
        };
        sources.push(source);
        data_types.push(data_type);
    }
    // Shares are checked for the project of a plan's service.
    let service = FeatureService {
        name: stream.definition.name.clone(),
        ..FeatureService::default()
    };
    ServicePlan {
        service: Arc::new(service),
        names: (0..sources.len()).map(|it| it.to_string()).collect(),
        data_types,
        views: vec![ViewPlan {
            keys: view.join_keys.clone(),
            view: Arc::new(view),
            computed_keys: Vec::new(),
            element: None,
            sources: sources.into(),
            first: 0,
            stage: 0,
        }],
        ..ServicePlan::default()
    }
}
