//! A resolved, type-checked transformation, ready for evaluation.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::compute::{self, widened};
use super::function::Function;
use super::signature::{self, Type};
use super::{DEPTH_MAX, Expression, TEXT_BYTES_MAX, Transformation};
use crate::id::Timestamp;
use crate::value::{DataType, Value};

/// A checked transformation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Formula {
    /// The name of the output feature.
    pub name: String,
    /// The type of that feature.
    pub data_type: DataType,
    /// The distinct names of its input features.
    pub inputs: Vec<String>,
    /// The number of its constants, features and operations, which determines its cost.
    pub size: usize,
    root: Term,
}

/// A part of a formula.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Term {
    Constant(Value),
    /// The input at this position.
    Input(usize),
    Now,
    Call(Function, Vec<Term>),
}

/// The row that a formula is computed for.
pub(super) struct Row<'a> {
    inputs: &'a [&'a [Value]],
    number: usize,
    now: Timestamp,
}

impl Formula {
    /// Checks a transformation against the features before it, whose types `type_of` returns.
    ///
    /// # Errors
    /// A user-facing description of the error.
    pub fn new(
        transformation: &Transformation,
        type_of: &dyn Fn(&str) -> Option<DataType>,
    ) -> Result<Self, String> {
        let mut checker = Checker {
            type_of,
            inputs: Vec::new(),
            size: 0,
        };
        let (root, data_type) = checker.term(&transformation.expression, 0)?;
        let data_type = data_type.ok_or("it is always null")?;
        if !data_type.is_legacy() {
            return Err(format!("it gives {data_type}, which no model reads"));
        }
        Ok(Self {
            name: transformation.name.clone(),
            data_type,
            inputs: checker.inputs,
            size: checker.size,
            root,
        })
    }

    /// Evaluates one row. `inputs` holds the columns of [`Self::inputs`] in order, and `now` is the row's as-of time.
    ///
    /// # Panics
    /// If a column is missing or has no such row.
    pub fn compute(&self, inputs: &[&[Value]], row: usize, now: Timestamp) -> Value {
        let row = Row {
            inputs,
            number: row,
            now,
        };
        match self.root.value(&row) {
            value if matches!(&*value, Value::String(text) if text.len() > TEXT_BYTES_MAX) => Value::Null,
            value => value.into_owned(),
        }
    }
}

impl Term {
    pub(super) fn value<'a>(&'a self, row: &Row<'a>) -> Cow<'a, Value> {
        match self {
            Self::Constant(value) => Cow::Borrowed(value),
            Self::Input(input) => widened(Cow::Borrowed(&row.inputs[*input][row.number])),
            Self::Now => Cow::Owned(Value::Timestamp(row.now)),
            Self::Call(function, arguments) => compute::call(*function, arguments, row),
        }
    }
}

struct Checker<'a> {
    type_of: &'a dyn Fn(&str) -> Option<DataType>,
    inputs: Vec<String>,
    size: usize,
}

impl Checker<'_> {
    fn term(&mut self, expression: &Expression, depth: usize) -> Result<(Term, Type), String> {
        if depth > DEPTH_MAX {
            return Err(format!("more than {DEPTH_MAX} operations lie in each other"));
        }
        self.size += 1;
        match expression {
            Expression::Constant(value) => {
                let value = widened(Cow::Borrowed(value));
                Ok((Term::Constant(value.clone().into_owned()), value.data_type()))
            }
            Expression::Now => Ok((Term::Now, Some(DataType::Timestamp))),
            Expression::Feature(name) => self.input(name),
            Expression::Call(function, arguments) => self.call(*function, arguments, depth),
        }
    }

    fn input(&mut self, name: &str) -> Result<(Term, Type), String> {
        let data_type = (self.type_of)(name).ok_or_else(|| {
            format!(
                "`{name}` is no feature of the service; those of views are called `view__feature`, and a transformation knows those \
                 before it"
            )
        })?;
        let existing = self.inputs.iter().position(|existing| existing == name);
        let position = existing.unwrap_or_else(|| {
            self.inputs.push(name.to_owned());
            self.inputs.len() - 1
        });
        Ok((Term::Input(position), Some(signature::widened(data_type))))
    }

    fn call(
        &mut self,
        function: Function,
        arguments: &[Expression],
        depth: usize,
    ) -> Result<(Term, Type), String> {
        let checked = arguments.iter().map(|argument| self.term(argument, depth + 1));
        let (terms, actual): (Vec<Term>, Vec<Type>) = checked.collect::<Result<_, _>>()?;
        let signature = signature::resolve(function, &actual).ok_or_else(|| {
            let name = |actual: &Type| actual.map_or_else(|| "null".to_owned(), |actual| actual.to_string());
            let actual: Vec<String> = actual.iter().map(name).collect();
            format!("`{}` does not take ({})", function.word(), actual.join(", "))
        })?;
        let converted = terms
            .into_iter()
            .zip(actual.into_iter().zip(signature.parameters));
        let converted = converted.map(|(term, types)| match types {
            (Some(DataType::Int64), Some(DataType::Float64)) => Term::Call(Function::ToFloat, vec![term]),
            (_, _) => term,
        });
        Ok((Term::Call(function, converted.collect()), signature.result))
    }
}
