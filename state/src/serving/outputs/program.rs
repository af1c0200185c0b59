//! Type-checks and evaluates the outputs of a deployment.

use std::collections::{BTreeMap, BTreeSet};

use super::{IS_FALLBACK, Output};
use crate::catalog::transformation::{Expression, Float32Features, Formula, Transformation};
use crate::id::Timestamp;
use crate::value::list::{Element, List};
use crate::value::{DataType, Value};

/// The element type of a list of reason codes.
const CODE: Element = Element::new(DataType::String).expect("a list can hold strings");
/// The maximum number of known names in an error.
const LISTED_NAMES_MAX: usize = 30;

/// What outputs can read.
#[derive(Debug, Clone, Default)]
pub struct Scope {
    /// The results of the model, such as `prediction`.
    pub scores: BTreeMap<String, DataType>,
    /// Features and step outputs.
    pub features: BTreeMap<String, DataType>,
    /// Whether other names are allowed, because a fallback does not have all features. An output that reads one is null, unless it
    /// also reads [`IS_FALLBACK`]; then only that name is null.
    pub is_partial: bool,
}

/// The name and type of an output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutputColumn {
    pub name: String,
    /// The type of its values.
    pub data_type: DataType,
    /// The features that it reads, directly or through other outputs.
    pub sources: Vec<String>,
}

/// Checked outputs.
#[derive(Debug, Clone, PartialEq)]
pub struct Program {
    /// See [`super::version`].
    pub version: String,
    /// The names and types of the scores and features that the outputs read.
    pub inputs: Vec<(String, DataType)>,
    /// The outputs, in order.
    pub columns: Vec<OutputColumn>,
    computations: Vec<Computation>,
}

#[derive(Debug, Clone, PartialEq)]
enum Computation {
    Value(Formula),
    Codes(Vec<Formula>),
    /// An expression that has no type in a partial scope.
    Null,
    /// An output that has a type, but needs a name that a partial scope lacks.
    Unavailable,
}

impl Program {
    /// Checks outputs against what they can read.
    ///
    /// # Errors
    /// The position of the first invalid output, and a user-facing reason.
    pub fn new(outputs: &[Output], scope: &Scope) -> Result<Self, (usize, String)> {
        let mut program = Self {
            version: super::version(outputs),
            inputs: Vec::new(),
            columns: Vec::new(),
            computations: Vec::new(),
        };
        let mut float32 = Float32Features::of_types(&scope.features);
        for (position, output) in outputs.iter().enumerate() {
            let added = program.add(output, scope, &mut float32);
            added.map_err(|reason| (position, format!("`{}`: {reason}", output.name())))?;
        }
        Ok(program)
    }

    /// The columns of the outputs. `inputs` holds the columns of [`Self::inputs`] in order, and `times` the as-of time of each row,
    /// or one for all rows.
    ///
    /// # Panics
    /// If a column or a time is missing.
    pub fn evaluate(&self, inputs: &[&[Value]], times: &[Timestamp], rows: usize) -> Vec<Vec<Value>> {
        let mut results: Vec<Vec<Value>> = Vec::with_capacity(self.computations.len());
        for computation in &self.computations {
            let compute = |formula: &Formula| -> Vec<Value> {
                let columns = formula.inputs.iter().map(|name| match self.position(name) {
                    Some(earlier) => results[earlier].as_slice(),
                    None => {
                        let position = self.inputs.iter().position(|(input, _)| input == name);
                        inputs[position.expect("a checked formula reads inputs and earlier outputs")]
                    }
                });
                let columns: Vec<&[Value]> = columns.collect();
                let value = |row: usize| formula.compute(&columns, row, times[row.min(times.len() - 1)]);
                (0..rows).map(value).collect()
            };
            let column = match computation {
                Computation::Value(formula) => compute(formula),
                Computation::Codes(rules) => codes(rules.iter().map(|it| (&it.name, compute(it))), rows),
                Computation::Null | Computation::Unavailable => vec![Value::Null; rows],
            };
            results.push(column);
        }
        results
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.name == name)
    }

    /// Whether the name has no value in this scope.
    fn lacks(&self, scope: &Scope, name: &str) -> bool {
        match self.position(name) {
            Some(at) => matches!(
                self.computations[at],
                Computation::Null | Computation::Unavailable
            ),
            None => scope.type_of(name).is_none(),
        }
    }

    fn add(&mut self, output: &Output, scope: &Scope, float32: &mut Float32Features) -> Result<(), String> {
        let name = output.name();
        if scope.type_of(name).is_some() {
            return Err("a feature, step or score has the same name; rename the output".to_owned());
        }
        let mut formulas = Vec::new();
        for expression in output.expressions() {
            let formula = match output {
                Output::Expression(_) => self.check(expression, scope, float32),
                Output::Rules { .. } => (self.check(expression, scope, float32))
                    .and_then(require_condition)
                    .map_err(|reason| format!("rule `{}`: {reason}", expression.name)),
            };
            formulas.extend(formula?);
        }
        let mut sources = BTreeSet::new();
        for input in formulas.iter().flat_map(|formula| &formula.inputs) {
            if let Some(earlier) = self.position(input) {
                sources.extend(self.columns[earlier].sources.iter().cloned());
            } else if let Some(data_type) = scope.type_of(input) {
                if scope.features.contains_key(input) {
                    sources.insert(input.clone());
                }
                if self.inputs.iter().all(|(known, _)| known != input) {
                    self.inputs.push((input.clone(), data_type));
                }
            }
        }
        let (data_type, computation) = match output {
            Output::Rules { .. } => (DataType::List(CODE), Computation::Codes(formulas)),
            Output::Expression(_) => match formulas.pop() {
                Some(formula) => (formula.data_type, Computation::Value(formula)),
                None => (DataType::Float64, Computation::Null),
            },
        };
        // Otherwise `case when frozen then 'decline' else 'approve' end` would approve everything.
        let is_guess = output.inputs().any(|name| self.lacks(scope, name))
            && output.inputs().all(|name| name != IS_FALLBACK);
        let computation = match computation {
            Computation::Value(_) | Computation::Codes(_) if is_guess => Computation::Unavailable,
            other => other,
        };
        self.columns.push(OutputColumn {
            name: name.to_owned(),
            data_type,
            sources: sources.into_iter().collect(),
        });
        self.computations.push(computation);
        Ok(())
    }

    /// Checks one expression. `None` if it has no type without the features that a partial scope lacks.
    fn check(
        &self,
        declared: &Transformation,
        scope: &Scope,
        float32: &mut Float32Features,
    ) -> Result<Option<Formula>, String> {
        let type_of = |name: &str| match self.position(name) {
            Some(earlier) if self.computations[earlier] == Computation::Null => None,
            Some(earlier) => Some(self.columns[earlier].data_type),
            None => scope.type_of(name),
        };
        let mut unknown = declared.expression.features();
        let is_ambiguous =
            |name: &&&str| scope.scores.contains_key(**name) && scope.features.contains_key(**name);
        if let Some(name) = unknown.iter().find(is_ambiguous) {
            return Err(format!("`{name}` is both a feature and a result of the model"));
        }
        unknown.retain(|name| type_of(name).is_none());
        if let Some(name) = unknown.first()
            && !scope.is_partial
        {
            return Err(format!(
                "`{name}` is not a score, feature, step or earlier output; known: {}",
                scope.listing()
            ));
        }
        let mut resolved = Transformation {
            expression: with_nulls(&declared.expression, &unknown),
            ..declared.clone()
        };
        float32.resolve(&mut resolved);
        match Formula::new(&resolved, &type_of) {
            Err(_) if !unknown.is_empty() => Ok(None),
            formula => formula.map(Some),
        }
    }
}

impl Scope {
    fn type_of(&self, name: &str) -> Option<DataType> {
        self.scores.get(name).or_else(|| self.features.get(name)).copied()
    }

    fn listing(&self) -> String {
        let names = self.scores.keys().chain(self.features.keys());
        let mut names: Vec<String> = names.map(|name| format!("`{name}`")).collect();
        if names.len() > LISTED_NAMES_MAX {
            let more = names.split_off(LISTED_NAMES_MAX).len();
            names.push(format!("and {more} more"));
        }
        names.join(", ")
    }
}

fn require_condition(formula: Option<Formula>) -> Result<Option<Formula>, String> {
    match formula.as_ref().map(|formula| formula.data_type) {
        None | Some(DataType::Bool) => Ok(formula),
        Some(other) => Err(format!("its condition is {other}, and must be a boolean")),
    }
}

/// The expression with null in place of these names.
fn with_nulls(expression: &Expression, names: &BTreeSet<&str>) -> Expression {
    match expression {
        Expression::Feature(name) if names.contains(name.as_str()) => Expression::Constant(Value::Null),
        Expression::Call(function, arguments) => {
            let arguments = arguments.iter().map(|argument| with_nulls(argument, names));
            Expression::Call(*function, arguments.collect())
        }
        Expression::Feature(_) | Expression::Constant(_) | Expression::Now => expression.clone(),
    }
}

/// For each row, the list of the codes whose condition is true.
fn codes<'a>(rules: impl Iterator<Item = (&'a String, Vec<Value>)>, rows: usize) -> Vec<Value> {
    let mut fired: Vec<Vec<Value>> = vec![Vec::new(); rows];
    for (code, conditions) in rules {
        for (codes, condition) in fired.iter_mut().zip(conditions) {
            if condition == Value::Bool(true) {
                codes.push(Value::String(code.clone()));
            }
        }
    }
    let list = |codes: &Vec<Value>| List::new(CODE, codes).map_or(Value::Null, Value::List);
    fired.iter().map(list).collect()
}
