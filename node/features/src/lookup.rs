//! Splits a table of join keys into one request for each group, and assembles the replies into feature vectors. Pure.
//!
//! Online reads and training sets both use this module, with the same plan and the same steps.

mod keys;

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::{ServicePlan, ViewPlan};
use covey_state::catalog::RequestFeature;
use covey_state::entity::EntityKey;
use covey_state::rows::read::{Cutoff, ReadTime};
use covey_state::topology::split::SlotTable;
use covey_state::{DataType, GroupId, Timestamp, Value};

use crate::group::{FeatureStatus, ViewRead, ViewValues};
use keys::{KeyColumns, LookedUp, RowKey, key_columns};

/// The maximum number of keys to preallocate for.
const PREALLOCATED_KEYS_MAX: usize = 1_024;

/// The times as of which the rows of a table are read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadTimes {
    pub times: Times,
    /// Whether rows from exactly these times, and rows that became known later, are visible.
    pub cutoff: Cutoff,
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
    /// The event time and the arrival time of each row. Since cluster version 4.
    Arrivals(Vec<(Timestamp, Timestamp)>),
}

impl ReadTimes {
    fn for_row(&self, row: usize) -> ReadTime {
        match &self.times {
            Times::Now(at) => self.cutoff.now(*at),
            Times::One(at) => self.cutoff.as_of(*at),
            Times::Each(each) => self.cutoff.as_of(each[row]),
            Times::Arrivals(each) => self.cutoff.as_of(each[row].0).arriving_at(each[row].1),
        }
    }

    /// The time as of which a row is read.
    pub fn at(&self, row: usize) -> Timestamp {
        self.for_row(row).at()
    }
}

/// The request to one group, and the destinations of its results.
#[derive(Debug, Clone, PartialEq)]
pub struct GroupReads {
    pub group: GroupId,
    /// The reads, at most one for each view.
    pub reads: Vec<ViewRead>,
    /// For each read the destination of its values.
    pub destinations: Vec<ReadDestination>,
}

/// The destination of the values of one read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadDestination {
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

/// Splits the rows of a table into the first stage's reads for the groups. `read_times` must have a time for each row of the
/// whole table.
pub fn split_by_group(
    plan: &ServicePlan,
    table: &TableRows,
    range: Range<usize>,
    read_times: &ReadTimes,
    slots: &SlotTable,
) -> Result<Vec<GroupReads>, Failure> {
    split(plan, 0, table, (&[], &[]), range, read_times, slots)
}

/// One read of a first-stage view for all rows, whatever their groups; `None` if a key is missing, null or invalid. A row shares its
/// entity with an earlier one if that is among the last `lookback` entities.
pub(crate) fn unsplit(
    view: &ViewPlan,
    table: &TableRows,
    read_times: &ReadTimes,
    lookback: usize,
) -> Option<ViewRead> {
    let keys = key_columns(view, table, (&[], &[]), Some(&(0..table.len(), read_times))).ok()?;
    let mut entities: Vec<EntityKey> = Vec::with_capacity(table.len());
    let mut rows = Vec::with_capacity(table.len());
    for row in 0..table.len() {
        let entity = keys.entity(row).ok()??;
        let known = (entities.len().saturating_sub(lookback)..entities.len())
            .find(|index| entities[*index] == entity);
        rows.push((known.unwrap_or(entities.len()), read_times.for_row(row)));
        if known.is_none() {
            entities.push(entity);
        }
    }
    Some(ViewRead {
        view: Arc::clone(&view.view),
        sources: Arc::clone(&view.sources),
        entities,
        rows,
    })
}

/// Like [`split_by_group`], for any stage and all rows. `vectors` has the results of the earlier stages.
pub(crate) fn split_stage(
    plan: &ServicePlan,
    stage: usize,
    table: &TableRows,
    vectors: &Vectors,
    read_times: &ReadTimes,
    slots: &SlotTable,
) -> Result<Vec<GroupReads>, Failure> {
    let looked_up = (plan.names.as_slice(), vectors.columns.as_slice());
    split(plan, stage, table, looked_up, 0..table.len(), read_times, slots)
}

/// The groups of the entities for which one of a plan's views was read into `vectors`. With a computed key, those may be all.
pub(crate) fn groups_read(
    plan: &ServicePlan,
    view: &ViewPlan,
    table: &TableRows,
    vectors: &Vectors,
    slots: &SlotTable,
) -> Result<BTreeSet<GroupId>, Failure> {
    if !view.computed_keys.is_empty() {
        return Ok(slots.groups(view.view.span).into_iter().collect());
    }
    let keys = key_columns(view, table, (&plan.names, &vectors.columns), None)?;
    let mut groups = BTreeSet::new();
    for row in 0..table.len() {
        if let Some(entity) = keys.entity(row)? {
            groups.insert(slots.group_of_entity(view.view.span, &entity));
        }
    }
    Ok(groups)
}

fn split(
    plan: &ServicePlan,
    stage: usize,
    table: &TableRows,
    looked_up: LookedUp<'_>,
    range: Range<usize>,
    read_times: &ReadTimes,
    slots: &SlotTable,
) -> Result<Vec<GroupReads>, Failure> {
    let mut group_reads: Vec<GroupReads> = Vec::new();
    let mut position_of_group: Vec<Option<usize>> = Vec::new();
    for view in plan.views_in(stage) {
        let keys = key_columns(view, table, looked_up, Some(&(range.clone(), read_times)))?;
        // For each key seen so far: the position of its group and its entity index there.
        let mut seen: HashMap<RowKey<'_>, (usize, usize)> =
            HashMap::with_capacity(range.len().min(PREALLOCATED_KEYS_MAX));
        for row in range.clone() {
            let (position, entity) = match seen.entry(keys.key(row)) {
                Entry::Occupied(seen) => *seen.get(),
                Entry::Vacant(new) => {
                    let Some(entity) = keys.entity(row)? else { continue };
                    let group = slots.group_of_entity(view.view.span, &entity);
                    let number = usize::try_from(group.get()).unwrap_or(0);
                    if position_of_group.len() <= number {
                        position_of_group.resize((number + 1).next_power_of_two(), None);
                    }
                    let position = *position_of_group[number].get_or_insert_with(|| {
                        group_reads.push(GroupReads::new(group));
                        group_reads.len() - 1
                    });
                    *new.insert((position, group_reads[position].add_entity(view, entity)))
                }
            };
            group_reads[position].add_row((entity, read_times.for_row(row)), row - range.start);
        }
    }
    group_reads.sort_by_key(|reads| reads.group);
    Ok(group_reads)
}

impl GroupReads {
    const fn new(group: GroupId) -> Self {
        Self {
            group,
            reads: Vec::new(),
            destinations: Vec::new(),
        }
    }

    /// Adds an entity of a view, and returns its index in the read.
    fn add_entity(&mut self, plan: &ViewPlan, entity: EntityKey) -> usize {
        // Views are processed sequentially, so this view's read is either the group's last one or does not exist yet.
        if self
            .destinations
            .last()
            .is_none_or(|destinations| destinations.first != plan.first)
        {
            let view = Arc::clone(&plan.view);
            let sources = Arc::clone(&plan.sources);
            self.reads.push(ViewRead::from_rows(view, sources, Vec::new()));
            self.destinations.push(ReadDestination {
                first: plan.first,
                rows: Vec::new(),
            });
        }
        let read = self.reads.last_mut().expect("the read for this view exists");
        read.entities.push(entity);
        read.entities.len() - 1
    }

    /// Adds a row of the table to the last read.
    fn add_row(&mut self, entity_at: (usize, ReadTime), row: usize) {
        let last = self.reads.last_mut().zip(self.destinations.last_mut());
        let (read, destinations) = last.expect("its entity has been added");
        read.rows.push(entity_at);
        destinations.rows.push(row);
    }
}

impl Vectors {
    /// Vectors for the rows in `range`. Request features are filled in, stored features are not found, and computed ones are
    /// absent.
    pub fn new(plan: &ServicePlan, table: &TableRows, range: Range<usize>) -> Result<Self, Failure> {
        let mut vectors = Self::unfilled(plan, table, range.clone())?;
        vectors.pad(0..plan.stored_count(), range.len());
        Ok(vectors)
    }

    /// Like [`Self::new`], but the stored features have no rows until [`Self::fill_all`].
    pub(crate) fn unfilled(
        plan: &ServicePlan,
        table: &TableRows,
        range: Range<usize>,
    ) -> Result<Self, Failure> {
        let mut columns: Vec<Vec<Value>> = Vec::with_capacity(plan.names.len());
        let mut statuses: Vec<Vec<FeatureStatus>> = Vec::with_capacity(plan.names.len());
        columns.resize_with(plan.stored_count(), Vec::new);
        statuses.resize_with(plan.stored_count(), Vec::new);
        for feature in &plan.request {
            let column = request_column(feature, table, range.clone())?;
            statuses.push(column.iter().map(status_of).collect());
            columns.push(column);
        }
        Ok(Self { columns, statuses })
    }

    /// Fills in the results of a group.
    pub fn fill(&mut self, destinations: Vec<ReadDestination>, results: Vec<ViewValues>) {
        for (destination, values) in destinations.into_iter().zip(results) {
            self.scatter(&destination, values);
        }
    }

    /// Fills in the results of all groups. If one group has all `rows` rows of a view, its columns are moved instead of copied.
    pub(crate) fn fill_all(&mut self, rows: usize, results: Vec<(ReadDestination, ViewValues)>) {
        for (destination, values) in results {
            if destination.rows.len() < rows {
                self.pad(destination.first..destination.first + values.columns.len(), rows);
                self.scatter(&destination, values);
                continue;
            }
            self.set_view(destination.first, values);
        }
        self.pad(0..self.columns.len(), rows);
    }

    /// Sets all rows of the view whose features begin at position `first`.
    pub(crate) fn set_view(&mut self, first: usize, mut values: ViewValues) {
        let positions = first..first + values.columns.len();
        self.columns[positions.clone()].swap_with_slice(&mut values.columns);
        self.statuses[positions].swap_with_slice(&mut values.statuses);
    }

    fn scatter(&mut self, destination: &ReadDestination, values: ViewValues) {
        let features = values.columns.into_iter().zip(values.statuses);
        for (position, (column, statuses)) in (destination.first..).zip(features) {
            let all_values = &mut self.columns[position][..];
            let all_statuses = &mut self.statuses[position][..];
            for ((row, value), status) in destination.rows.iter().zip(column).zip(statuses) {
                all_values[*row] = value;
                all_statuses[*row] = status;
            }
        }
    }

    /// Extends the features at these positions to `rows` rows, with values that are not found.
    fn pad(&mut self, positions: Range<usize>, rows: usize) {
        for position in positions {
            self.columns[position].resize_with(rows, || Value::Null);
            self.statuses[position].resize(rows, FeatureStatus::NotFound);
        }
    }
}

/// The values of a request feature, converted to the declared type.
fn request_column(
    feature: &RequestFeature,
    table: &TableRows,
    range: Range<usize>,
) -> Result<Vec<Value>, Failure> {
    let RequestFeature { name, data_type, .. } = feature;
    let column = table.column(name).ok_or_else(|| {
        let reason = format!(
            "request feature `{name}` ({data_type}) is missing; given: {}",
            table.quoted_names()
        );
        Failure::invalid("entities", reason)
    })?;
    range
        .map(|row| coerce(name, *data_type, row, &column[row]))
        .collect()
}

/// The validation error of each row, if any. A missing column fails the whole request.
pub fn row_errors(plan: &ServicePlan, table: &TableRows) -> Result<Vec<Option<Failure>>, Failure> {
    // Looked-up and computed keys are not known yet, and always have the right type.
    let unknown = plan.views.iter().flat_map(ViewPlan::lookup_keys);
    let unknown = unknown.map(|key| (key.name.clone(), vec![Value::Null; table.len()]));
    let (names, nulls): (Vec<String>, Vec<Vec<Value>>) = unknown.unzip();
    let looked_up = (names.as_slice(), nulls.as_slice());
    let keys = plan
        .views
        .iter()
        .map(|view| key_columns(view, table, looked_up, None));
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

fn coerce(name: &str, data_type: DataType, row: usize, value: &Value) -> Result<Value, Failure> {
    value.provided_as(data_type).map_err(|found| {
        let reason = format!("request feature `{name}` of row {row} must be {data_type} and is {found}");
        Failure::invalid("entities", reason)
    })
}

pub(super) fn status_of(value: &Value) -> FeatureStatus {
    if value.is_null() { FeatureStatus::Null } else { FeatureStatus::Present }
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
                pii: false,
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

    fn now() -> ReadTimes {
        ReadTimes {
            times: Times::Now(Timestamp::from_micros(1)),
            cutoff: Cutoff::Before,
        }
    }

    #[test]
    fn results_are_mapped_back_to_their_rows() {
        let plan = plan();
        let now = now();
        let airports = ["JFK", "LGA", "JFK", "BOS", "LGA"];
        let origins: Vec<Value> = airports
            .iter()
            .map(|name| text(name))
            .chain([Value::Null])
            .collect();
        let table = table(origins, vec![Value::Int64(7); 6]);
        let mut vectors = Vectors::new(&plan, &table, 0..6).unwrap();
        for reads in split_by_group(&plan, &table, 0..6, &now, &SlotTable::default()).unwrap() {
            let found = |row| text(&reads.reads[0].entity(row).to_string());
            let column: Vec<Value> = (0..reads.reads[0].rows.len()).map(found).collect();
            let statuses = vec![FeatureStatus::Present; column.len()];
            vectors.fill(
                reads.destinations,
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
    fn moving_whole_columns_gives_the_same_vectors_as_copying() {
        let plan = plan();
        let now = now();
        for origins in [
            vec![text("JFK")],
            vec![Value::Null],
            vec![text("JFK"), text("JFK")],
            vec![Value::Null, text("JFK")],
            vec![text("JFK"), text("LGA"), text("BOS"), text("JFK")],
        ] {
            let rows = origins.len();
            let table = table(origins, vec![Value::Int64(7); rows]);
            let mut copied = Vectors::new(&plan, &table, 0..rows).unwrap();
            let mut results = Vec::new();
            for reads in split_by_group(&plan, &table, 0..rows, &now, &SlotTable::default()).unwrap() {
                let destination = reads.destinations[0].clone();
                let column: Vec<Value> = destination
                    .rows
                    .iter()
                    .map(|row| text(&row.to_string()))
                    .collect();
                let values = ViewValues {
                    statuses: vec![vec![FeatureStatus::Present; column.len()]],
                    columns: vec![column],
                };
                copied.fill(reads.destinations, vec![values.clone()]);
                results.push((destination, values));
            }
            let mut moved = Vectors::unfilled(&plan, &table, 0..rows).unwrap();
            moved.fill_all(rows, results);
            assert_eq!(moved, copied);
        }
    }

    #[test]
    fn row_indexes_are_relative_to_the_range() {
        let plan = plan();
        let now = now();
        let table = table(vec![text("JFK"); 3], vec![Value::Null; 3]);
        let reads = split_by_group(&plan, &table, 2..3, &now, &SlotTable::default()).unwrap();
        assert_eq!(reads[0].destinations[0].rows, [0]);
    }

    #[test]
    fn errors_are_reported_per_row() {
        let origins = vec![text("JFK"), Value::Int64(3), text("LGA"), Value::Null];
        let hours = vec![Value::Int64(7), Value::Int64(7), text("seven"), Value::Null];
        let faults = row_errors(&plan(), &table(origins, hours)).unwrap();
        let is_invalid: Vec<bool> = faults.iter().map(Option::is_some).collect();
        assert_eq!(is_invalid, [false, true, true, false]);
    }

    #[test]
    fn errors_name_missing_and_mistyped_columns() {
        let plan = plan();
        let now = now();
        let wrong = table(vec![Value::Int64(3)], vec![text("seven")]);
        assert_eq!(
            split_by_group(&plan, &wrong, 0..1, &now, &SlotTable::default())
                .unwrap_err()
                .to_string(),
            "entities is invalid: join key `origin` of row 0 must be string and is int64"
        );
        assert_eq!(
            Vectors::new(&plan, &wrong, 0..1).unwrap_err().to_string(),
            "entities is invalid: request feature `hour` of row 0 must be float64 and is string"
        );
        let unrelated = TableRows::new("entities", vec!["x".to_owned()], vec![vec![Value::Null]]).unwrap();
        assert_eq!(
            split_by_group(&plan, &unrelated, 0..1, &now, &SlotTable::default())
                .unwrap_err()
                .to_string(),
            "entities is invalid: join key `origin` (string) of view `weather` is missing; given: `x`"
        );
        assert_eq!(
            Vectors::new(&plan, &unrelated, 0..1).unwrap_err().to_string(),
            "entities is invalid: request feature `hour` (float64) is missing; given: `x`"
        );
    }
}
