//! Keeps the examples of a view spine for which its filter is true. Features are read from all rows regardless.
//!
//! Invariant: a filter reads nothing that becomes known after an example's time. A model would otherwise be trained and measured on a
//! subset that cannot be recognized when it predicts.

use arrow_array::{BooleanArray, RecordBatch};
use arrow_select::filter::filter_record_batch;
use covey_features::arrays::{self, WireBatch};
use covey_features::group::bulk::{ExampleOutput, ExamplePage};
use covey_runtime::control::{ControlState, KnownAt};
use covey_runtime::error::Failure;
use covey_state::catalog::InstalledView;
use covey_state::catalog::transformation::{Formula, Transformation};
use covey_state::entity::EntityKey;
use covey_state::example_hash::ExampleHash;
use covey_state::jobs::dataset::{DatasetSpec, ExampleFilter, ViewPosition};
use covey_state::{ClusterFeature, DataType, Timestamp, Value};

use super::examples::ExampleSchema;

const FIELD: &str = "spine.filter";

/// A filter whose inputs are resolved to columns of the examples.
pub(super) struct RowFilter {
    formula: Formula,
    /// The position in a batch and the type of each input.
    inputs: Vec<(usize, DataType)>,
    /// The same for the view's join keys.
    keys: Vec<(usize, DataType)>,
}

/// Validates the filter of a new build, if it has one.
pub(super) fn check(catalog: &ControlState, spec: &DatasetSpec, view: &InstalledView) -> Result<(), Failure> {
    let Some(filter) = &spec.filter else {
        return Ok(());
    };
    if catalog.version().lacks(ClusterFeature::ExampleFilters) {
        let reason = "it needs cluster version 5: finalize the upgrade first";
        return Err(Failure::invalid(FIELD, reason));
    }
    let position = |name: &str| view.column(name).map(|(position, _)| position);
    let mut unknown_yet: Vec<&str> = spec.label.as_deref().into_iter().collect();
    if let Some(roles) = catalog.event_roles(view) {
        for (name, known) in &roles.late {
            unknown_yet.push(name);
            if let KnownAt::Column(time) = known {
                unknown_yet.push(time);
            }
        }
    }
    let unknown_yet: Vec<usize> = unknown_yet.into_iter().filter_map(position).collect();
    for name in compile(filter, view)?.inputs {
        if position(&name).is_some_and(|it| unknown_yet.contains(&it)) {
            let reason = format!(
                "`{name}` is not known at the time of an example, so selecting by it would leak the label; use other columns"
            );
            return Err(Failure::invalid(FIELD, reason));
        }
    }
    Ok(())
}

/// Checks the names and types of a filter against the view.
pub(super) fn compile(filter: &ExampleFilter, view: &InstalledView) -> Result<Formula, Failure> {
    let type_of = |name: &str| match view.join_keys.iter().find(|key| key.name == name) {
        Some(key) => Some(key.data_type),
        None => view.column(name).map(|(_, column)| column.data_type),
    };
    let names = filter.expression.features();
    if let Some(name) = names.into_iter().find(|name| type_of(name).is_none()) {
        let view = &view.definition.name;
        let reason = format!("view `{view}` has no column `{name}`; the time of an example is `now()`");
        return Err(Failure::invalid(FIELD, reason));
    }
    let mut transformation = Transformation {
        name: String::new(),
        text: filter.text.clone(),
        expression: filter.expression.clone(),
        is_rounded: false,
    };
    transformation.round_for_columns(view);
    let formula =
        Formula::new(&transformation, &type_of).map_err(|reason| Failure::invalid(FIELD, reason))?;
    if formula.data_type != DataType::Bool {
        let reason = format!("`{}` is {}, but must be bool", filter.text, formula.data_type);
        return Err(Failure::invalid(FIELD, reason));
    }
    Ok(formula)
}

impl RowFilter {
    /// The examples must have the formula's inputs.
    pub(super) fn new(formula: Formula, schema: &ExampleSchema) -> Result<Self, Failure> {
        let find = |names: &[String]| -> Result<Vec<(usize, DataType)>, Failure> {
            names.iter().map(|name| schema.find(name)).collect()
        };
        Ok(Self {
            inputs: find(&formula.inputs)?,
            keys: find(&schema.keys)?,
            formula,
        })
    }

    /// Reduces a page with rows to the matching examples, with this output. Blocks.
    pub(super) fn apply(&self, mut page: ExamplePage, output: ExampleOutput) -> Result<ExamplePage, Failure> {
        let Some(WireBatch(all)) = page.rows.take() else {
            return Ok(page);
        };
        let matches = self.matches(&all)?;
        let ranges = page.ranges.iter().zip(&matches);
        let ranges = ranges.filter(|(_, is_match)| **is_match);
        page.ranges = ranges.map(|(range, _)| *range).collect();
        let kept = filter_record_batch(&all, &BooleanArray::from(matches)).map_err(arrays::failed)?;
        page.count = kept.num_rows() as u64;
        match output {
            ExampleOutput::Positions(one_of) => page.positions = self.sample(&kept, one_of)?,
            ExampleOutput::Rows if kept.num_rows() > 0 => page.rows = Some(WireBatch(kept)),
            ExampleOutput::Rows | ExampleOutput::Count => {}
        }
        Ok(page)
    }

    fn matches(&self, examples: &RecordBatch) -> Result<Vec<bool>, Failure> {
        let inputs = values(examples, &self.inputs)?;
        let inputs: Vec<&[Value]> = inputs.iter().map(Vec::as_slice).collect();
        let is_match = |(row, at): (usize, &i64)| {
            self.formula.compute(&inputs, row, Timestamp::from_micros(*at)) == Value::Bool(true)
        };
        let times = arrays::micros(examples.column(0));
        Ok(times.iter().enumerate().map(is_match).collect())
    }

    /// The positions of about one in `one_of` examples. Ties share the position of the newest.
    fn sample(&self, examples: &RecordBatch, one_of: u64) -> Result<Vec<ViewPosition>, Failure> {
        let keys = values(examples, &self.keys)?;
        let times = arrays::micros(examples.column(0));
        let event_times = arrays::micros(examples.column(examples.num_columns() - 1));
        let mut positions = Vec::new();
        for (row, (at, event_time)) in times.iter().zip(event_times).enumerate() {
            let entity = EntityKey(keys.iter().filter_map(|key| key[row].key_part()).collect());
            let hash = ExampleHash::of_entity(&entity).with(event_time.cast_unsigned());
            if hash.get().is_multiple_of(one_of) {
                positions.push(ViewPosition {
                    at: Timestamp::from_micros(*at),
                    entity,
                    event_time: Timestamp::from_micros(*event_time),
                    tie: 0,
                });
            }
        }
        Ok(positions)
    }
}

fn values(examples: &RecordBatch, columns: &[(usize, DataType)]) -> Result<Vec<Vec<Value>>, Failure> {
    let read =
        |(position, data_type): &(usize, DataType)| arrays::values(examples.column(*position), *data_type);
    columns.iter().map(read).collect()
}
