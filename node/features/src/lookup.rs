//! Splits a table of join keys into one request for each group, and assembles the replies into feature vectors. Pure.
//!
//! Online reads and training sets both use this module, with the same plan and the same steps.

mod keys;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::ops::Range;
use std::sync::Arc;

use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::{ServicePlan, ViewPlan};
use covey_state::catalog::RequestFeature;
use covey_state::entity::EntityKey;
use covey_state::read::{Cutoff, Moment};
use covey_state::{DataType, GroupId, Timestamp, Value};

use crate::group::{FeatureStatus, ViewRead, ViewValues};
use keys::{KeyColumns, RowKey, key_columns};

/// The maximum number of keys to preallocate for.
const KEYS_EXPECTED: usize = 1_024;

/// The times as of which the rows of a table are read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Moments {
    /// The times.
    pub times: Times,
    /// Whether rows from exactly these times, and rows that became known later, are visible.
    pub(crate) cutoff: Cutoff,
}

/// The time as of which each row is read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Times {
    /// The current time for all rows.
    Now(Timestamp),
    /// The same event time for all rows.
    One(Timestamp),
    /// A separate event time for each row.
    Each(Vec<Timestamp>),
}

impl Moments {
    fn of(&self, row: usize) -> Moment {
        match &self.times {
            Times::Now(at) => self.cutoff.now(*at),
            Times::One(at) => self.cutoff.as_of(*at),
            Times::Each(each) => self.cutoff.as_of(each[row]),
        }
    }

    /// The time as of which a row is read.
    pub fn at(&self, row: usize) -> Timestamp {
        self.of(row).at()
    }
}

/// The request to one group, and the destinations of its results.
#[derive(Debug, Clone, PartialEq)]
pub struct GroupReads {
    /// The group.
    pub group: GroupId,
    /// The reads, at most one for each view.
    pub reads: Vec<ViewRead>,
    /// For each read the destination of its values.
    pub places: Vec<Places>,
}

/// The destination of the values of one read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Places {
    /// The position of the view's first feature in the vector.
    first: usize,
    /// For each row of the read the number of its row in the table.
    rows: Vec<usize>,
}

/// Feature vectors as columns in vector order, with a status for each value.
#[derive(Debug, Clone, PartialEq)]
pub struct Vectors {
    /// The values.
    pub columns: Vec<Vec<Value>>,
    /// The status of each value.
    pub statuses: Vec<Vec<FeatureStatus>>,
}

/// Splits the rows of a table into reads for the groups. `moments` must have a time for each row of the whole table.
pub fn cut(
    plan: &ServicePlan,
    table: &TableRows,
    range: Range<usize>,
    moments: &Moments,
) -> Result<Vec<GroupReads>, Failure> {
    let mut cut: Vec<GroupReads> = Vec::new();
    let end = plan
        .views
        .iter()
        .map(|view| view.view.span.end())
        .max()
        .unwrap_or(0);
    let mut position_of_group: Vec<Option<usize>> = vec![None; usize::try_from(end).unwrap_or(0)];
    for view in &plan.views {
        let keys = key_columns(view, table)?;
        // For each key seen so far: the position of its group and its entity index there.
        let mut known: HashMap<RowKey<'_>, (usize, usize)> =
            HashMap::with_capacity(range.len().min(KEYS_EXPECTED));
        for row in range.clone() {
            let (position, entity) = match known.entry(keys.key(row)) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(new) => {
                    let Some(entity) = keys.entity(row)? else { continue };
                    let group = view.view.span.group_of_entity(&entity);
                    let slot = &mut position_of_group[usize::try_from(group.get()).unwrap_or(0)];
                    let position = *slot.get_or_insert_with(|| {
                        cut.push(GroupReads::new(group));
                        cut.len() - 1
                    });
                    *new.insert((position, cut[position].add_entity(view, entity)))
                }
            };
            cut[position].add_row((entity, moments.of(row)), row - range.start);
        }
    }
    cut.sort_by_key(|reads| reads.group);
    Ok(cut)
}

impl GroupReads {
    const fn new(group: GroupId) -> Self {
        Self {
            group,
            reads: Vec::new(),
            places: Vec::new(),
        }
    }

    /// Adds an entity of a view, and returns its index in the read.
    fn add_entity(&mut self, plan: &ViewPlan, entity: EntityKey) -> usize {
        // Views are processed sequentially, so this view's read is either the group's last one or does not exist yet.
        if self.places.last().is_none_or(|places| places.first != plan.first) {
            let (view, sources) = (Arc::clone(&plan.view), Arc::clone(&plan.sources));
            self.reads.push(ViewRead::of_rows(view, sources, Vec::new()));
            self.places.push(Places {
                first: plan.first,
                rows: Vec::new(),
            });
        }
        let read = self.reads.last_mut().expect("the read for this view exists");
        read.entities.push(entity);
        read.entities.len() - 1
    }

    /// Adds a row of the table to the last read.
    fn add_row(&mut self, wanted: (usize, Moment), row: usize) {
        let last = self.reads.last_mut().zip(self.places.last_mut());
        let (read, places) = last.expect("its entity has been added");
        read.rows.push(wanted);
        places.rows.push(row);
    }
}

impl Vectors {
    /// Vectors for the rows in `range`. Request features are filled in, stored features are not found, and computed ones are
    /// absent.
    pub fn new(plan: &ServicePlan, table: &TableRows, range: Range<usize>) -> Result<Self, Failure> {
        let ViewValues {
            mut columns,
            mut statuses,
        } = ViewValues::not_found(plan.stored(), range.len());
        for feature in &plan.request {
            let column = request_column(feature, table, range.clone())?;
            statuses.push(column.iter().map(status_of).collect());
            columns.push(column);
        }
        Ok(Self { columns, statuses })
    }

    /// Fills in the results of a group.
    pub fn place(&mut self, places: Vec<Places>, answers: Vec<ViewValues>) {
        for (places, values) in places.into_iter().zip(answers) {
            let features = values.columns.into_iter().zip(values.statuses);
            for (feature, (column, statuses)) in features.enumerate() {
                let position = places.first + feature;
                let (all_values, all_statuses) =
                    (&mut self.columns[position][..], &mut self.statuses[position][..]);
                for ((row, value), status) in places.rows.iter().zip(column).zip(statuses) {
                    all_values[*row] = value;
                    all_statuses[*row] = status;
                }
            }
        }
    }
}

/// The values of a request feature, converted to the declared type.
fn request_column(
    feature: &RequestFeature,
    table: &TableRows,
    range: Range<usize>,
) -> Result<Vec<Value>, Failure> {
    let RequestFeature { name, data_type } = feature;
    let column = table.column(name).ok_or_else(|| {
        let reason = format!(
            "request feature `{name}` ({data_type}) is missing; given: {}",
            table.names_text()
        );
        Failure::invalid("entities", reason)
    })?;
    range
        .map(|row| typed(name, *data_type, row, &column[row]))
        .collect()
}

/// The validation error of each row, if any. A missing column fails the whole request.
pub fn faults(plan: &ServicePlan, table: &TableRows) -> Result<Vec<Option<Failure>>, Failure> {
    let keys = plan.views.iter().map(|view| key_columns(view, table));
    let keys: Vec<KeyColumns<'_>> = keys.collect::<Result<_, _>>()?;
    for feature in &plan.request {
        request_column(feature, table, 0..0)?;
    }
    let check = |row: usize| {
        keys.iter().try_for_each(|keys| keys.entity(row).map(drop))?;
        let mut request = plan.request.iter();
        request.try_for_each(|feature| request_column(feature, table, row..row + 1).map(drop))
    };
    Ok((0..table.len()).map(|row| check(row).err()).collect())
}

fn typed(name: &str, data_type: DataType, row: usize, value: &Value) -> Result<Value, Failure> {
    let value = value.widened(data_type);
    match value.data_type().filter(|found| *found != data_type) {
        None => Ok(value),
        Some(found) => {
            let reason = format!("request feature `{name}` of row {row} must be {data_type} and is {found}");
            Err(Failure::invalid("entities", reason))
        }
    }
}

pub(super) fn status_of(value: &Value) -> FeatureStatus {
    if value.is_null() {
        FeatureStatus::Null
    } else {
        FeatureStatus::Present
    }
}

#[cfg(test)]
mod tests {
    use covey_runtime::service_plan::Schemas;
    use covey_state::catalog::{FeatureService, ViewSelection};
    use covey_testkit::sample;

    use super::*;

    fn plan() -> ServicePlan {
        let service = FeatureService {
            name: "delays".to_owned(),
            description: String::new(),
            views: vec![ViewSelection {
                view: "weather".to_owned(),
                features: vec!["wind".to_owned()],
                ..ViewSelection::default()
            }],
            request: vec![RequestFeature {
                name: "hour".to_owned(),
                data_type: DataType::Float64,
            }],
            annotations: Default::default(),
            transformations: Vec::new(),
        };
        let schemas = Schemas::from([("weather".to_owned(), Arc::new(sample::weather()))]);
        ServicePlan::resolve(&service, &schemas).unwrap()
    }

    fn table(origins: Vec<Value>, hours: Vec<Value>) -> TableRows {
        TableRows::new(
            "entities",
            vec!["origin".to_owned(), "hour".to_owned()],
            vec![origins, hours],
        )
        .unwrap()
    }

    fn text(text: &str) -> Value {
        Value::String(text.to_owned())
    }

    fn now() -> Moments {
        Moments {
            times: Times::Now(Timestamp::from_micros(1)),
            cutoff: Cutoff::Before,
        }
    }

    #[test]
    fn answers_go_back_to_the_rows_that_they_belong_to() {
        let (plan, now) = (plan(), now());
        let airports = ["JFK", "LGA", "JFK", "BOS", "LGA"];
        let origins: Vec<Value> = airports
            .iter()
            .map(|name| text(name))
            .chain([Value::Null])
            .collect();
        let table = table(origins, vec![Value::Int64(7); 6]);
        let mut vectors = Vectors::new(&plan, &table, 0..6).unwrap();
        for reads in cut(&plan, &table, 0..6, &now).unwrap() {
            let found = |row| text(&reads.reads[0].entity(row).to_string());
            let column: Vec<Value> = (0..reads.reads[0].rows.len()).map(found).collect();
            let statuses = vec![FeatureStatus::Present; column.len()];
            vectors.place(
                reads.places,
                vec![ViewValues {
                    columns: vec![column],
                    statuses: vec![statuses],
                }],
            );
        }
        assert_eq!(vectors.columns[0][..5], airports.map(text));
        assert_eq!(
            (&vectors.columns[0][5], vectors.statuses[0][5]),
            (&Value::Null, FeatureStatus::NotFound)
        );
        assert_eq!(vectors.columns[1], vec![Value::Float64(7.0); 6]);
    }

    #[test]
    fn a_range_is_placed_from_its_own_start() {
        let (plan, now) = (plan(), now());
        let table = table(vec![text("JFK"); 3], vec![Value::Null; 3]);
        let reads = cut(&plan, &table, 2..3, &now).unwrap();
        assert_eq!(reads[0].places[0].rows, [0]);
    }

    #[test]
    fn each_row_has_its_own_faults() {
        let origins = vec![text("JFK"), Value::Int64(3), text("LGA"), Value::Null];
        let hours = vec![Value::Int64(7), Value::Int64(7), text("seven"), Value::Null];
        let faults = faults(&plan(), &table(origins, hours)).unwrap();
        let is_faulty: Vec<bool> = faults.iter().map(Option::is_some).collect();
        assert_eq!(is_faulty, [false, true, true, false]);
    }

    #[test]
    fn what_is_missing_or_of_the_wrong_type_is_named() {
        let (plan, now) = (plan(), now());
        let wrong = table(vec![Value::Int64(3)], vec![text("seven")]);
        assert_eq!(
            cut(&plan, &wrong, 0..1, &now).unwrap_err().to_string(),
            "entities is invalid: join key `origin` of row 0 must be string and is int64"
        );
        assert_eq!(
            Vectors::new(&plan, &wrong, 0..1).unwrap_err().to_string(),
            "entities is invalid: request feature `hour` of row 0 must be float64 and is string"
        );
        let nothing = TableRows::new("entities", vec!["x".to_owned()], vec![vec![Value::Null]]).unwrap();
        assert_eq!(
            cut(&plan, &nothing, 0..1, &now).unwrap_err().to_string(),
            "entities is invalid: join key `origin` (string) of view `weather` is missing; given: `x`"
        );
        assert_eq!(
            Vectors::new(&plan, &nothing, 0..1).unwrap_err().to_string(),
            "entities is invalid: request feature `hour` (float64) is missing; given: `x`"
        );
    }
}
