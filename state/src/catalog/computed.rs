//! Columns and join keys that a derived view computes from each event. Since cluster version 5.
//!
//! For example, a view of a stream of orders has the columns `qty`, `price` and `total`, and computes `total` as `qty * price`. The node
//! that derives an event evaluates the expression, and the view stores the result. So windows, filters and reads treat it like any column.
//!
//! Invariant: an expression reads only the event's time and fields that the view stores itself, and never changes. So a recovery can
//! compute every value again, and the PII marks of the inputs cover the result.

use std::borrow::Cow;
use std::slice;

use serde::{Deserialize, Serialize};

use crate::catalog::joined_values::{JoinTarget, JoinedValues};
use crate::catalog::stream::Field;
use crate::catalog::transformation::{Formula, Transformation};
use crate::catalog::window::SQUARED_MAGNITUDE_MAX;
use crate::catalog::{FeatureView, InstalledView};
use crate::id::Timestamp;
use crate::value::Value;

/// Where a derived view gets a column or join key from, in a row of its stream.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Origin {
    Field(Field),
    /// A formula, with the origin of each of its inputs.
    Computed(Box<Formula>, Vec<Origin>),
    /// A lookup, with the fields that supply its keys in the order of their names.
    Joined(JoinTarget, Vec<Field>),
}

/// A version of an event in its stream.
#[derive(Debug, Clone, Copy)]
pub struct StreamRow<'a> {
    pub id: &'a [Value],
    pub values: &'a [Value],
    pub event_time: Timestamp,
    pub joined: &'a JoinedValues,
}

impl Origin {
    /// Its value for a row. A lookup that the event has not kept is null.
    #[inline]
    pub fn value<'a>(&self, row: StreamRow<'a>) -> Cow<'a, Value> {
        match self {
            Self::Field(field) => Cow::Borrowed(field.value(row.id, row.values)),
            Self::Computed(formula, origins) => {
                let values: Vec<Cow<'_, Value>> = origins.iter().map(|it| it.value(row)).collect();
                let inputs: Vec<&[Value]> = values.iter().map(|it| slice::from_ref(&**it)).collect();
                Cow::Owned(storable(formula.compute(&inputs, 0, row.event_time)))
            }
            Self::Joined(target, _) => {
                let found = row.joined.find(*target, row.id, row.values, row.event_time);
                Cow::Borrowed(found.map_or(&Value::Null, |it| &it.value))
            }
        }
    }

    /// The fields that it reads.
    pub fn fields(&self) -> Vec<Field> {
        match self {
            Self::Field(field) => vec![*field],
            Self::Computed(_, origins) => origins.iter().flat_map(Self::fields).collect(),
            Self::Joined(_, fields) => fields.clone(),
        }
    }

    /// Whether it is not a field of the stream.
    pub const fn is_computed(&self) -> bool {
        !matches!(self, Self::Field(_))
    }

    /// Whether it needs [`StreamRow::joined`].
    pub fn has_join(&self) -> bool {
        match self {
            Self::Field(_) => false,
            Self::Computed(_, origins) => origins.iter().any(Self::has_join),
            Self::Joined(..) => true,
        }
    }
}

/// A number that some aggregate would reject counts as an overflow. The view would otherwise lose the whole event.
pub fn storable(value: Value) -> Value {
    match value {
        Value::Float64(number) if number.abs() > SQUARED_MAGNITUDE_MAX => Value::Null,
        Value::Float64(number) => Value::Float64(number + 0.0),
        other => other,
    }
}

impl FeatureView {
    /// The expression of a column or join key, if it is computed.
    pub fn computation(&self, name: &str) -> Option<&Transformation> {
        self.computed.iter().find(|it| it.name == name)
    }

    /// Whether a computed column or join key reads this field.
    pub fn computes_from(&self, name: &str, input: &str) -> bool {
        let computation = self.computation(name);
        computation.is_some_and(|it| it.expression.features().contains(input))
    }
}

impl InstalledView {
    /// Where a view that is derived from this stored stream gets a declared column or a join key from; `None` if the stream lacks a field.
    pub fn origin_of(&self, view: &Self, name: &str) -> Option<Origin> {
        let definition = &view.definition;
        let field = |name: &str| {
            let found = match definition.column_position(name) {
                Some(position) => self.source_of(definition, &definition.columns[position]),
                None => self.field(name),
            };
            found.map(|(field, _)| field)
        };
        let input = |name: &str| {
            let Some(join) = definition.join(name) else {
                return field(name).map(Origin::Field);
            };
            let keys = join.keys.values().map(|it| field(it)).collect::<Option<_>>()?;
            Some(Origin::Joined((view.id, view.field(name)?.0), keys))
        };
        let Some(declared) = definition.computation(name) else {
            return input(name);
        };
        let mut rounded = declared.clone();
        // A request supplies the inputs of a key as float64, and must get the same key.
        if definition.column_position(name).is_some() {
            rounded.round_for_columns(view);
        }
        let type_of = |name: &str| view.field(name).map(|(_, data_type)| data_type);
        let formula = Formula::new(&rounded, &type_of).ok()?;
        let inputs = formula.inputs.iter().map(|it| input(it)).collect::<Option<_>>()?;
        Some(Origin::Computed(Box::new(formula), inputs))
    }

    /// Whether one of its join keys is computed or joined.
    pub fn has_computed_key(&self) -> bool {
        let mut keys = self.join_keys.iter();
        keys.any(|key| self.definition.derives(&key.name))
    }
}
