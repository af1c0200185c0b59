//! Compares float32 features with constants at float32 precision, since cluster version 3.
//!
//! Expressions compute in float64, where the float32 nearest to 0.1 is not 0.1. A comparison is therefore rewritten once, when its
//! service is declared: `x = 0.1` becomes `case x when 0.10000000149011612 then 0.1 else x end = 0.1`. Unlike rounding the constant,
//! this stays correct after the column is widened and holds values of both precisions.

use std::collections::BTreeSet;

use super::{Expression, Function, Transformation};
use crate::catalog::window::Function as Aggregation;
use crate::catalog::{InstalledView, ViewSelection};
use crate::value::{DataType, Value};

/// The features of a service whose values may have been rounded to float32.
#[derive(Debug, Default)]
pub struct Float32Features {
    numbers: BTreeSet<String>,
    lists: BTreeSet<String>,
}

impl Transformation {
    /// Rewrites the comparisons of an expression whose inputs are a view's columns, under their plain names.
    pub fn round_for_columns(&mut self, view: &InstalledView) {
        let mut features = Float32Features::default();
        for (position, column) in view.columns() {
            let names = view
                .definition
                .former_name(column)
                .into_iter()
                .chain([column.name.as_str()]);
            if view.holds_float32(position) {
                features.numbers.extend(names.map(str::to_owned));
            } else if matches!(column.data_type, DataType::List(it) if it.data_type() == DataType::Float32) {
                features.lists.extend(names.map(str::to_owned));
            }
        }
        features.resolve(self);
    }
}

impl Float32Features {
    /// The features that are declared as float32, or as lists of them.
    pub(crate) fn of_types(types: &std::collections::BTreeMap<String, DataType>) -> Self {
        let mut features = Self::default();
        for (name, data_type) in types {
            if *data_type == DataType::Float32 {
                features.numbers.insert(name.clone());
            } else if matches!(data_type, DataType::List(it) if it.data_type() == DataType::Float32) {
                features.lists.insert(name.clone());
            }
        }
        features
    }

    /// Adds the selected float32 columns, and the aggregates that return values of such a column.
    pub fn add_view(&mut self, view: &InstalledView, selection: &ViewSelection) {
        let is_selected = |name: &String| selection.features.is_empty() || selection.features.contains(name);
        for (position, column) in view.columns().filter(|(_, column)| is_selected(&column.name)) {
            if view.holds_float32(position) {
                self.numbers.insert(selection.name_of(&column.name));
            } else if matches!(column.data_type, DataType::List(it) if it.data_type() == DataType::Float32) {
                self.lists.insert(selection.name_of(&column.name));
            }
        }
        for aggregate in &view.definition.aggregates {
            let features = match aggregate.function {
                Aggregation::Min
                | Aggregation::Max
                | Aggregation::First
                | Aggregation::Last
                | Aggregation::Quantile => &mut self.numbers,
                Aggregation::TopK | Aggregation::LastN | Aggregation::FirstN | Aggregation::LastNDistinct => {
                    &mut self.lists
                }
                Aggregation::Count
                | Aggregation::Sum
                | Aggregation::Mean
                | Aggregation::Variance
                | Aggregation::Stddev
                | Aggregation::TimeSinceLast
                | Aggregation::TimeSinceFirst
                | Aggregation::TopShare
                | Aggregation::DecayedSum
                | Aggregation::DecayedMean
                | Aggregation::Trend
                | Aggregation::Skewness
                | Aggregation::Kurtosis
                | Aggregation::DistinctCount => continue,
            };
            let name = aggregate.name();
            let position = view.stored().column_position(&aggregate.column);
            if is_selected(&name) && position.is_some_and(|position| view.holds_float32(position)) {
                features.insert(selection.name_of(&name));
            }
        }
    }

    /// Rewrites the comparisons of the service's next transformation.
    pub fn resolve(&mut self, transformation: &mut Transformation) {
        let resolved = self.rewritten(&transformation.expression);
        transformation.is_rounded |= resolved != transformation.expression;
        if self.is_float32(&resolved) {
            self.numbers.insert(transformation.name.clone());
        }
        transformation.expression = resolved;
    }

    /// Whether an expression returns the values of float32 features unchanged, except for their sign.
    fn is_float32(&self, expression: &Expression) -> bool {
        match expression {
            Expression::Feature(name) => self.numbers.contains(name),
            Expression::Call(
                Function::Negate | Function::Abs | Function::Coalesce | Function::Least | Function::Greatest,
                arguments,
            ) => {
                let mut variables = arguments.iter().filter(|it| constant(it).is_none()).peekable();
                variables.peek().is_some() && variables.all(|it| self.is_float32(it))
            }
            Expression::Call(Function::ListExtract | Function::ListMin | Function::ListMax, arguments) => {
                matches!(arguments.first(), Some(Expression::Feature(name)) if self.lists.contains(name))
            }
            Expression::Call(..) | Expression::Constant(_) | Expression::Now => false,
        }
    }

    fn rewritten(&self, expression: &Expression) -> Expression {
        let Expression::Call(function, arguments) = expression else {
            return expression.clone();
        };
        if let (Function::Contains, [list @ Expression::Feature(name), needle]) =
            (*function, arguments.as_slice())
            && self.lists.contains(name)
            && let Some([rounded, _]) = rounding(needle)
        {
            let other = Expression::Call(Function::Contains, vec![list.clone(), rounded]);
            return Expression::Call(Function::Or, vec![expression.clone(), other]);
        }
        let mut arguments: Vec<Expression> = arguments.iter().map(|it| self.rewritten(it)).collect();
        let compared = compared_positions(*function, arguments.len());
        let constants = compared
            .iter()
            .filter_map(|position| rounding(&arguments[*position]));
        let cases: Vec<Expression> = constants.flatten().collect();
        let operand = compared
            .into_iter()
            .find(|position| self.is_float32(&arguments[*position]));
        if let Some(position) = operand
            && !cases.is_empty()
        {
            let mut switch = vec![arguments[position].clone()];
            switch.extend(cases);
            switch.push(arguments[position].clone());
            arguments[position] = Expression::Call(Function::Switch, switch);
        }
        Expression::Call(*function, arguments)
    }
}

/// The positions of the arguments that a function compares with each other.
fn compared_positions(function: Function, count: usize) -> Vec<usize> {
    let is_compared = |position: &usize| match function {
        Function::Equal
        | Function::Less
        | Function::AtMost
        | Function::IsDistinct
        | Function::Between
        | Function::In
        | Function::NullIf => true,
        Function::Switch => *position == 0 || (position % 2 == 1 && position + 1 < count),
        _ => false,
    };
    (0..count).filter(is_compared).collect()
}

/// The value of a numeric constant, which may be negated.
fn constant(expression: &Expression) -> Option<f64> {
    match expression {
        Expression::Constant(value) => value.as_number(),
        Expression::Call(Function::Negate, arguments) => Some(-constant(arguments.first()?)?),
        Expression::Call(..) | Expression::Feature(_) | Expression::Now => None,
    }
}

/// The nearest float32 and the exact value of a constant, if they differ.
fn rounding(expression: &Expression) -> Option<[Expression; 2]> {
    let exact = constant(expression)?;
    let rounded = f64::from(Value::Float64(exact).inexact_float32()?);
    Some([rounded, exact].map(|number| Expression::Constant(Value::Float64(number))))
}
