//! The grammar of MLflow filter and order-by strings:
//!
//! ```text
//! filter := clause (AND clause)*                       nothing else joins clauses, and there are no parentheses around them
//! clause := name (= | != | < | <= | > | >=) number     for metrics and attributes that are numbers
//!         | name (= | != | LIKE | ILIKE) 'text'        for all others
//!         | name [NOT] IN ('text', …)                  for attributes and datasets
//!         | name IS [NOT] NULL                         for parameters and tags
//! name   := [metrics. | params. | tags. | attributes. | datasets.] key
//! key    := bare | `quoted` | "quoted"
//! order  := name [ASC | DESC]
//! ```
//!
//! A name without an entity is an attribute. Every error reports its character position.

mod parser;
mod token;
mod vocabulary;

#[cfg(test)]
mod tests;

pub use self::vocabulary::{EXPERIMENTS, Entity, Kind, MODELS, RUNS, VERSIONS, Vocabulary};

use self::parser::Parser;
use super::{Attribute, Column, Condition, DatasetField, Order, ValuePredicate};

/// Maximum number of filter clauses, and of order-by columns.
pub const CLAUSES_MAX: usize = 100;

/// A resolved name in a filter or order-by clause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Name {
    /// The entity type.
    pub entity: Entity,
    /// The key; for an attribute, its canonical name.
    pub key: String,
}

/// Parses a filter with the given vocabulary. An empty filter has no clauses.
///
/// # Errors
/// Describes the problem and its position.
pub fn parse_clauses(filter: &str, vocabulary: &Vocabulary) -> Result<Vec<(Name, ValuePredicate)>, String> {
    Parser::new(filter, vocabulary)?.filter()
}

/// Parses order-by clauses with the given vocabulary, returning each column and whether it is descending.
///
/// # Errors
/// Describes the invalid clause, the problem and its position.
pub fn parse_columns(order: &[String], vocabulary: &Vocabulary) -> Result<Vec<(Name, bool)>, String> {
    if order.len() > CLAUSES_MAX {
        return Err(format!("Invalid order_by: more than {CLAUSES_MAX} columns"));
    }
    let column = |text: &String| {
        let column = Parser::new(text, vocabulary).and_then(Parser::column);
        column.map_err(|reason| format!("Invalid order_by clause '{text}'. {reason}"))
    };
    order.iter().map(column).collect()
}

/// Parses a filter on runs or logged models. Times are microseconds since 1970.
///
/// # Errors
/// Describes the problem and its position.
pub fn parse_run_filter(filter: &str) -> Result<Vec<Condition>, String> {
    let clauses = parse_clauses(filter, &RUNS)?.into_iter();
    let condition = |(name, test)| Condition {
        column: column(name),
        test,
    };
    Ok(clauses.map(condition).collect())
}

/// Parses the sort order for runs or logged models.
///
/// # Errors
/// Describes the invalid clause, the problem and its position.
pub fn parse_run_order(order: &[String]) -> Result<Vec<Order>, String> {
    let columns = parse_columns(order, &RUNS)?.into_iter();
    let order = |(name, descending)| Order {
        column: column(name),
        descending,
    };
    Ok(columns.map(order).collect())
}

/// Maps a name in the run vocabulary to its column.
fn column(Name { entity, key }: Name) -> Column {
    match entity {
        Entity::Metric => Column::Metric(key),
        Entity::Param => Column::Param(key),
        Entity::Tag => Column::Tag(key),
        Entity::Dataset => Column::Dataset(match key.as_str() {
            "name" => DatasetField::Name,
            "digest" => DatasetField::Digest,
            _ => DatasetField::Context,
        }),
        Entity::Attribute => Column::Attribute(match key.as_str() {
            "run_id" => Attribute::Id,
            "run_name" => Attribute::Name,
            "user_id" => Attribute::User,
            "status" => Attribute::Status,
            "source_run_id" => Attribute::Source,
            "model_type" => Attribute::ModelType,
            "start_time" => Attribute::Started,
            "end_time" => Attribute::Ended,
            "creation_time" => Attribute::Created,
            _ => Attribute::Updated,
        }),
    }
}
