//! Search filters: boolean SQL expressions over the join keys and columns of a view's current rows.

use std::cell::RefCell;
use std::sync::Arc;

use covey_proto::convert::expression;
use covey_state::catalog::InstalledView;
use covey_state::catalog::transformation::{Expression, Formula, Transformation};
use covey_state::entity::EntityKey;
use covey_state::{DataType, Row, Timestamp, Value};
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::error::Failure;

/// An estimate of a parsed filter's memory per byte of its text.
const BYTES_PER_TEXT_BYTE: usize = 32;

/// Where a filter's input is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// The join key at this position.
    Key(usize),
    /// The column at this position in stored rows.
    Column(usize),
}

/// A validated filter with resolved names.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Filter {
    /// Identifies the view's schema version and the filter's text.
    id: String,
    expression: Expression,
    /// In the order of [`Formula::inputs`].
    inputs: Vec<(String, Source, DataType)>,
    /// The value of `now()`.
    now: Timestamp,
}

/// A filter that is ready for evaluation. A row passes if the result is true, and not if it is null.
pub struct Predicate<'a> {
    filter: &'a Filter,
    formula: Formula,
}

impl Source {
    /// The value in a row. A row that predates the column has null.
    pub fn value(self, entity: &EntityKey, row: &Row) -> Value {
        match self {
            Self::Key(position) => entity.0.get(position).map_or(Value::Null, Value::from),
            Self::Column(position) => row.value(position).clone(),
        }
    }

    /// The event time of the value, which is earlier than its row's if a partial update has kept it.
    pub fn time(self, row: &Row) -> Timestamp {
        match self {
            Self::Key(_) => row.event_time,
            Self::Column(position) => row.time_of(position),
        }
    }
}

impl Filter {
    /// Parses a filter and checks it against the view.
    pub fn new(view: &InstalledView, text: &str) -> Result<Self, Failure> {
        let invalid = |reason: String| Failure::invalid("filter", reason);
        let mut transformation = transformation(expression::parse(text).map_err(invalid)?);
        transformation.round_for_columns(view);
        let unknown = RefCell::new(None);
        let type_of = |name: &str| {
            let found = find_input(view, name);
            if found.is_none() {
                unknown.replace(Some(format!(
                    "view `{}` has no column `{name}`",
                    view.definition.name
                )));
            }
            found.map(|(_, data_type)| data_type)
        };
        let formula = Formula::new(&transformation, &type_of);
        let formula = formula.map_err(|reason| invalid(unknown.take().unwrap_or(reason)))?;
        if formula.data_type != DataType::Bool {
            return Err(invalid(format!(
                "`{text}` is {}, but must be bool",
                formula.data_type
            )));
        }
        let input =
            |name: String| find_input(view, &name).map(|(source, data_type)| (name, source, data_type));
        Ok(Self {
            id: id(view, text),
            expression: transformation.expression,
            inputs: formula.inputs.into_iter().filter_map(input).collect(),
            now: Timestamp::MIN,
        })
    }

    /// Like [`Self::new`], for the current time and without parsing the same text again. `None` if the text is empty.
    pub fn cached(ctx: &Context, view: &InstalledView, text: &str) -> Result<Option<Self>, Failure> {
        if text.trim().is_empty() {
            return Ok(None);
        }
        let id = id(view, text);
        let filter = match ctx.results.get::<Self>(&id) {
            Some(filter) => filter,
            None => {
                let filter = Arc::new(Self::new(view, text)?);
                ctx.results
                    .insert(id, Arc::clone(&filter), text.len() * BYTES_PER_TEXT_BYTE);
                filter
            }
        };
        Ok(Some(Self {
            now: ctx.clock.now(),
            ..Self::clone(&filter)
        }))
    }

    /// The names of the join keys and columns that it reads.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.inputs.iter().map(|(name, ..)| name.as_str())
    }

    /// Compiles the filter.
    pub fn predicate(&self) -> Result<Predicate<'_>, Failure> {
        let type_of = |name: &str| {
            self.inputs
                .iter()
                .find(|input| input.0 == name)
                .map(|input| input.2)
        };
        let formula = Formula::new(&transformation(self.expression.clone()), &type_of);
        let formula = formula.map_err(|reason| Failure::invalid("filter", reason))?;
        Ok(Predicate {
            filter: self,
            formula,
        })
    }
}

impl Predicate<'_> {
    /// Where its inputs are stored.
    pub fn sources(&self) -> impl Iterator<Item = Source> {
        self.filter.inputs.iter().map(|input| input.1)
    }

    /// A key under which its results can be cached; `None` if they depend on the time.
    pub fn cache_key(&self) -> Option<&str> {
        (!reads_time(&self.filter.expression)).then_some(self.filter.id.as_str())
    }

    /// Evaluates one row of the columns of [`Self::sources`].
    pub fn passes(&self, columns: &[&[Value]], row: usize) -> bool {
        matches!(
            self.formula.compute(columns, row, self.filter.now),
            Value::Bool(true)
        )
    }

    /// Evaluates one row, given the value and event time of each source. Values from before `since` have expired.
    pub fn passes_row(&self, since: Option<Timestamp>, read: impl Fn(Source) -> (Value, Timestamp)) -> bool {
        let current = |(value, time)| if since <= Some(time) { value } else { Value::Null };
        let values: Vec<Value> = self.sources().map(read).map(current).collect();
        let columns: Vec<&[Value]> = values.iter().map(std::slice::from_ref).collect();
        self.passes(&columns, 0)
    }
}

fn id(view: &InstalledView, text: &str) -> String {
    format!("filter/{}/{}/{text}", view.id, view.schema_version)
}

fn transformation(expression: Expression) -> Transformation {
    Transformation {
        name: String::new(),
        text: String::new(),
        expression,
        is_rounded: false,
    }
}

fn find_input(view: &InstalledView, name: &str) -> Option<(Source, DataType)> {
    if let Some(position) = view.join_keys.iter().position(|key| key.name == name) {
        return Some((Source::Key(position), view.join_keys[position].data_type));
    }
    let (position, column) = view.column(name)?;
    Some((Source::Column(position), column.data_type))
}

fn reads_time(expression: &Expression) -> bool {
    match expression {
        Expression::Now => true,
        Expression::Call(_, arguments) => arguments.iter().any(reads_time),
        Expression::Constant(_) | Expression::Feature(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use covey_testkit::sample;

    use super::*;

    #[test]
    fn a_row_passes_only_if_the_filter_is_true() {
        let view = sample::weather();
        let filter = Filter::new(&view, "wind > 1 and origin = 'JFK'").unwrap();
        let passes = |origin: &str, wind: Value| {
            let row = Row {
                values: vec![wind; view.definition.columns.len()],
                ..Row::default()
            };
            filter.predicate().unwrap().passes_row(None, |source| {
                (source.value(&EntityKey::text(origin), &row), row.event_time)
            })
        };
        assert!(passes("JFK", Value::Float64(2.0)));
        assert!(!passes("LGA", Value::Float64(2.0)));
        assert!(!passes("JFK", Value::Float64(1.0)));
        assert!(!passes("JFK", Value::Null));
    }

    #[test]
    fn unknown_columns_and_other_types_are_rejected() {
        let error = |text| Filter::new(&sample::weather(), text).unwrap_err().to_string();
        assert!(error("rain > 1").ends_with("has no column `rain`"));
        assert_eq!(
            error("wind + 1"),
            "filter is invalid: `wind + 1` is float64, but must be bool"
        );
    }
}
