//! The `FindNearest` request and its response.

use covey_proto::convert::vector_index::similarity;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::Value;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::value::vector::Vector;

use super::filter::Filter;
use super::{Found, Search, Target, search, vector_column};
use crate::consistency::Freshness;
use crate::push::entity_key;
use crate::schema;

/// The default number of entities to return.
const COUNT_DEFAULT: usize = 10;

/// Serves a request. `is_hidden` returns whether the caller may not see a column of the view.
pub async fn find(
    ctx: &Context,
    caller: &Caller,
    request: v1::FindNearestRequest,
    is_hidden: impl Fn(&str) -> bool,
) -> Result<v1::FindNearestReply, Failure> {
    // Nearest neighbors reveal as much as the vectors themselves, and a filter as much as its columns.
    check_visible(&request.column, &is_hidden)?;
    let view = schema::usable(ctx, caller, &request.view).await?;
    vector_column(&view, &request.column)?;
    for key in &view.join_keys {
        check_visible(&key.name, &is_hidden)?;
    }
    if let Some(filter) = Filter::cached(ctx, &view, &request.filter)? {
        filter
            .names()
            .try_for_each(|name| check_visible(name, &is_hidden))?;
    }
    let target = match request.entity {
        None => Target::Vector(parse_vector(&request.vector)?),
        Some(_) if !request.vector.is_empty() => {
            return Err(Failure::invalid("entity", "give a vector or an entity, not both"));
        }
        Some(entity) => Target::Entity(parse_entity(&view, &TableRows::from_wire("entity", entity)?)?),
    };
    let excluded = match request.exclude.filter(|table| !table.columns.is_empty()) {
        None => Vec::new(),
        Some(table) => parse_excluded(&view, &TableRows::from_wire("exclude", table)?)?,
    };
    let freshness = Freshness::from_wire(request.consistency, ctx.groups.cluster_tag());
    let query = Search {
        view: &view,
        column: &request.column,
        target,
        similarity: similarity(request.similarity, "similarity")?,
        count: match request.count {
            0 => COUNT_DEFAULT,
            count => count as usize,
        },
        filter: &request.filter,
        excluded,
        exact: request.exact,
        effort: request.effort as usize,
        freshness: &freshness,
    };
    let found = search(ctx, caller, query).await?;
    reply(&view, found)
}

fn check_visible(column: &str, is_hidden: &impl Fn(&str) -> bool) -> Result<(), Failure> {
    if is_hidden(column) {
        Err(Failure::Denied {
            reason: format!("column `{column}` has personal data, which you may not see"),
        })
    } else {
        Ok(())
    }
}

fn parse_vector(numbers: &[f32]) -> Result<Vector, Failure> {
    let reason = "give a vector of finite numbers, or an entity that has one";
    Vector::new(numbers).ok_or_else(|| Failure::invalid("vector", reason))
}

/// The entity in the only row of a table.
fn parse_entity(view: &InstalledView, table: &TableRows) -> Result<EntityKey, Failure> {
    let entity = if table.len() == 1 { entity_in(view, table, 0) } else { None };
    entity.ok_or_else(|| Failure::invalid("entity", format!("give one row with {}", join_keys(view))))
}

fn parse_excluded(view: &InstalledView, table: &TableRows) -> Result<Vec<EntityKey>, Failure> {
    let invalid = |row: usize| Failure::invalid("exclude", format!("row {row} needs {}", join_keys(view)));
    let entity = |row: usize| entity_in(view, table, row).ok_or_else(|| invalid(row));
    (0..table.len()).map(entity).collect()
}

fn entity_in(view: &InstalledView, table: &TableRows, row: usize) -> Option<EntityKey> {
    let values = view.join_keys.iter().map(|key| table.column(&key.name)?.get(row));
    let values: Vec<&Value> = values.collect::<Option<_>>()?;
    entity_key(values.into_iter(), view.join_keys.iter().map(|key| key.data_type))
}

/// The view's join keys with their types, for error messages.
fn join_keys(view: &InstalledView) -> String {
    let keys = view.join_keys.iter();
    let keys: Vec<String> = keys
        .map(|key| format!("`{}` ({})", key.name, key.data_type))
        .collect();
    keys.join(", ")
}

fn reply(view: &InstalledView, found: Found) -> Result<v1::FindNearestReply, Failure> {
    let names = view.join_keys.iter().map(|key| key.name.clone());
    let parts = 0..view.join_keys.len();
    let column = |part: usize| {
        let keys = found.neighbours.iter().map(|neighbour| &neighbour.entity.0);
        keys.map(|key| key.get(part).map_or(Value::Null, Value::from))
            .collect()
    };
    let entities = TableRows::new("entities", names.collect(), parts.map(column).collect())?;
    Ok(v1::FindNearestReply {
        entities: Some(entities.into_wire()),
        scores: found
            .neighbours
            .iter()
            .map(|neighbour| neighbour.similarity)
            .collect(),
        compared: found.compared,
        read_point: Some(found.read_point.into_wire()),
        approximate: found.is_approximate,
        index_state: found.index_state.into(),
    })
}

#[cfg(test)]
mod tests {
    use covey_testkit::sample;

    use super::*;

    #[test]
    fn entity_requires_all_join_keys() {
        let view = sample::weather();
        let table = |name: &str, values: Vec<Value>| {
            TableRows::new("entity", vec![name.to_owned()], vec![values]).unwrap()
        };
        let text = || Value::String("JFK".to_owned());
        let found = parse_entity(&view, &table("origin", vec![text()])).unwrap();
        assert_eq!(found, EntityKey::text("JFK"));
        for wrong in [
            table("airport", vec![text()]),
            table("origin", vec![text(), text()]),
            table("origin", vec![Value::Int64(1)]),
        ] {
            let error = parse_entity(&view, &wrong).unwrap_err().to_string();
            assert_eq!(error, "entity is invalid: give one row with `origin` (string)");
        }
    }
}
