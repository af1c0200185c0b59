//! Finds the entities whose vectors are nearest to a given one, over all groups of a view.

use covey_cluster::Consistency;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::value::vector::{Similarity, Vector};
use covey_state::{DataType, Key, Record, Rejection, Value};

use super::consistency::{Freshness, ReadPoints};
use super::group::{self, Bounds, Nearest, Neighbours, Query, Reply, SCANNED_ROWS_MAX};
use super::push::entity_key;
use super::schema;

/// The default and maximum number of entities to return.
const COUNT_DEFAULT: usize = 10;
const COUNT_MAX: usize = 1_000;

/// Compares the vectors of all current rows with the request's vector, or that of its entity.
pub async fn find(
    ctx: &Context,
    caller: &Caller,
    request: v1::FindNearestRequest,
) -> Result<v1::FindNearestReply, Failure> {
    let view = schema::usable(ctx, caller, &request.view).await?;
    let (column, dimension) = vector_column(&view, &request.column)?;
    let count = match request.count as usize {
        0 => COUNT_DEFAULT,
        count if count <= COUNT_MAX => count,
        count => {
            let reason = format!("{count} entities requested, the limit is {COUNT_MAX}");
            return Err(Failure::invalid("count", reason));
        }
    };
    let similarity = similarity(request.similarity)?;
    let freshness = Freshness::from_wire(request.consistency);
    let (vector, but) = match request.entity {
        None => (parse_vector(&request.vector)?, None),
        Some(_) if !request.vector.is_empty() => {
            return Err(Failure::invalid("entity", "give a vector or an entity, not both"));
        }
        Some(entity) => {
            let entity = parse_entity(&view, &TableRows::from_wire("entity", entity)?)?;
            let vector = read_stored_vector(ctx, caller, (&view, column), (&entity, &freshness)).await?;
            (vector, Some(entity))
        }
    };
    if vector.dimension() != dimension {
        let (found, name) = (vector.dimension(), &request.column);
        let reason = format!("it has {found} numbers, the vectors of `{name}` have {dimension}");
        return Err(Failure::invalid("vector", reason));
    }
    let ttl = view.definition.ttl_micros;
    let query = Nearest {
        view: view.id,
        column,
        vector,
        similarity,
        count,
        since: ttl.map(|ttl| ctx.clock.now().plus_micros(-ttl)),
        but,
    };
    let (nearest, read_point) = search(ctx, caller, (&view, &freshness), &query).await?;
    reply(&view, nearest, read_point)
}

/// The position and the dimension of a column with vectors.
fn vector_column(view: &InstalledView, name: &str) -> Result<(usize, u16), Failure> {
    let definition = &view.definition;
    let found = view
        .columns()
        .find(|(_, column)| column.name == name)
        .map(|(position, column)| (position, column.data_type));
    match found {
        Some((position, DataType::Vector(dimension))) => Ok((position, dimension)),
        Some((_, other)) => {
            let reason = format!("`{name}` is {other}; only a column of vectors can be searched");
            Err(Failure::invalid("column", reason))
        }
        None => {
            let reason = format!("view `{}` has no column `{name}`", definition.name);
            Err(Failure::invalid("column", reason))
        }
    }
}

fn similarity(number: i32) -> Result<Similarity, Failure> {
    match v1::Similarity::try_from(number) {
        Ok(v1::Similarity::Unspecified | v1::Similarity::Cosine) => Ok(Similarity::Cosine),
        Ok(v1::Similarity::DotProduct) => Ok(Similarity::DotProduct),
        Ok(v1::Similarity::Euclidean) => Ok(Similarity::Euclidean),
        Err(_) => Err(Failure::invalid(
            "similarity",
            format!("unknown value `{number}`"),
        )),
    }
}

fn parse_vector(numbers: &[f32]) -> Result<Vector, Failure> {
    let reason = "give a vector of finite numbers, or an entity that has one";
    Vector::new(numbers).ok_or_else(|| Failure::invalid("vector", reason))
}

/// The entity in the only row of a table.
fn parse_entity(view: &InstalledView, table: &TableRows) -> Result<EntityKey, Failure> {
    let columns = view.join_keys.iter().filter_map(|key| table.column(&key.name));
    let values: Vec<&Value> = columns.filter_map(<[Value]>::first).collect();
    let types = view.join_keys.iter().map(|key| key.data_type);
    let is_complete = table.len() == 1 && values.len() == view.join_keys.len();
    let entity = entity_key(values.into_iter(), types).filter(|_| is_complete);
    entity.ok_or_else(|| {
        let keys = view.join_keys.iter();
        let keys: Vec<String> = keys
            .map(|key| format!("`{}` ({})", key.name, key.data_type))
            .collect();
        Failure::invalid("entity", format!("give one row with {}", keys.join(", ")))
    })
}

/// The vector in the current row of an entity.
async fn read_stored_vector(
    ctx: &Context,
    caller: &Caller,
    (view, column): (&InstalledView, usize),
    (entity, freshness): (&EntityKey, &Freshness),
) -> Result<Vector, Failure> {
    let group = view.span.group_of_entity(entity);
    let key = Key::Latest(entity.clone(), view.id);
    // Only the leader is guaranteed to have all rows of a bulk load.
    let consistency = match view.loads.since_version {
        0 => freshness.for_group(group),
        _ => Consistency::Linearizable,
    };
    let found = ctx.groups.get(caller, group, key, consistency).await?;
    let value = match found {
        Some(Record::Row(row)) => row.values.into_iter().nth(column),
        _ => None,
    };
    match value {
        Some(Value::Vector(vector)) => Ok(vector),
        _ => Err(Failure::not_found("vector of", entity.to_string())),
    }
}

async fn search(
    ctx: &Context,
    caller: &Caller,
    (view, freshness): (&InstalledView, &Freshness),
    query: &Nearest,
) -> Result<(Neighbours, ReadPoints), Failure> {
    let query_for = |group| {
        let bounds = Bounds::fresh(freshness.for_group(group)).with_load_of(view, group);
        (group, bounds, Query::Nearest(query.clone()))
    };
    let replies = group::run_queries(ctx, caller, view.span.iter().map(query_for).collect()).await?;
    let (mut nearest, mut read_point) = (Neighbours::default(), ReadPoints::default());
    for (reply, point) in replies {
        let Reply::Nearest(neighbours) = reply else {
            return Err(Failure::internal(
                "searching vectors",
                "unexpected reply type from a group",
            ));
        };
        if neighbours.is_cut {
            let what = format!(
                "rows scanned by a search in group {} (move the view's entity to its own namespace with more groups)",
                point.group
            );
            let limit = SCANNED_ROWS_MAX;
            return Err(Failure::Rejected(Rejection::Limit { what, limit }));
        }
        nearest.compared += neighbours.compared;
        nearest.found.extend(neighbours.found);
        read_point.add(&point);
    }
    query.keep_top_k(&mut nearest.found);
    Ok((nearest, read_point))
}

fn reply(
    view: &InstalledView,
    nearest: Neighbours,
    read_point: ReadPoints,
) -> Result<v1::FindNearestReply, Failure> {
    let names = view.join_keys.iter().map(|key| key.name.clone());
    let parts = 0..view.join_keys.len();
    let column = |part: usize| {
        let keys = nearest.found.iter().map(|neighbour| &neighbour.entity.0);
        keys.map(|key| key.get(part).map_or(Value::Null, Value::from))
            .collect()
    };
    let entities = TableRows::new("entities", names.collect(), parts.map(column).collect())?;
    Ok(v1::FindNearestReply {
        entities: Some(entities.into_wire()),
        scores: nearest
            .found
            .iter()
            .map(|neighbour| neighbour.similarity)
            .collect(),
        compared: nearest.compared,
        read_point: Some(read_point.into_wire()),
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

    #[test]
    fn only_columns_of_vectors_are_searched() {
        let error = vector_column(&sample::weather(), "wind").unwrap_err().to_string();
        assert_eq!(
            error,
            "column is invalid: `wind` is float64; only a column of vectors can be searched"
        );
        assert!(vector_column(&sample::weather(), "map").is_err());
    }
}
