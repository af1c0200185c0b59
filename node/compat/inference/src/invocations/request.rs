//! Parses the request formats of MLflow's scoring server into columns of JSON values.

use std::collections::BTreeMap;

use covey_proto::convert::inference::json::without_nan;
use covey_proto::convert::inference::request::TENSORS_MAX;
use covey_runtime::error::Failure;
use covey_serving::RequestSchema;
use serde_json::{Map, Value as Json};

use super::arrays;

/// The fields that can hold the rows.
const FORMATS: [&str; 4] = ["dataframe_split", "dataframe_records", "instances", "inputs"];
/// The CSV values that pandas, and so MLflow, reads as missing.
const MISSING: [&str; 19] = [
    "", "#N/A", "#N/A N/A", "#NA", "-1.#IND", "-1.#QNAN", "-NaN", "-nan", "1.#IND", "1.#QNAN", "<NA>", "N/A",
    "NA", "NULL", "NaN", "None", "n/a", "nan", "null",
];
/// Rows may omit fields, up to this many missing values for each one that is present.
const SPARSITY_MAX: usize = 16;

/// The content type of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Json,
    Csv,
}

/// A parsed request.
pub(super) struct Request {
    pub(super) table: Table,
    /// Each parameter as JSON text.
    pub(super) parameters: BTreeMap<String, String>,
    /// The fields that have no meaning.
    pub(super) ignored: Vec<String>,
}

/// The rows of a request.
pub(super) enum Table {
    /// Columns of equal length.
    Named(Vec<(String, Vec<Json>)>),
    /// One value or nested list per row.
    Tensor(Vec<Json>),
}

impl Format {
    /// The format of a `Content-Type` header; `None` if it is not supported.
    pub(crate) fn of(header: &str) -> Option<Self> {
        let mut parts = header.split(';').map(str::trim);
        let format = match parts.next()? {
            "application/json" => Self::Json,
            "text/csv" => Self::Csv,
            _ => return None,
        };
        parts
            .all(|it| it.eq_ignore_ascii_case("charset=utf-8"))
            .then_some(format)
    }
}

impl Request {
    pub(super) fn parse(format: Format, body: &[u8], schema: &RequestSchema) -> Result<Self, Failure> {
        if format == Format::Csv {
            return Ok(Self {
                table: csv(body).map_err(|reason| Failure::invalid("the CSV request", reason))?,
                parameters: BTreeMap::new(),
                ignored: Vec::new(),
            });
        }
        let invalid = |reason: String| Failure::invalid("the request", reason);
        let fields = serde_json::from_slice::<Map<String, Json>>(&without_nan(body));
        let mut fields = fields.map_err(|error| invalid(format!("it is not a JSON object: {error}")))?;
        let mut given = FORMATS
            .into_iter()
            .filter_map(|name| Some((name, fields.remove(name)?)));
        let (Some((name, rows)), None) = (given.next(), given.next()) else {
            return Err(invalid(format!("it needs exactly one of {}", FORMATS.join(", "))));
        };
        let table = match (name, rows) {
            ("dataframe_split", Json::Object(parts)) => split(parts),
            ("dataframe_split", _) => Err("it must be an object with `columns` and `data`".to_owned()),
            (_, Json::Array(rows)) if rows.first().is_some_and(Json::is_object) => records(rows),
            (_, Json::Array(items)) => Ok(match arrays::only_input(&items, schema) {
                Some(input) => Table::Named(vec![(input, vec![Json::Array(items)])]),
                None => Table::Tensor(items),
            }),
            (_, Json::Object(row)) if arrays::is_one_row(&row, schema) => records(vec![Json::Object(row)]),
            (_, Json::Object(named)) => columns(named),
            (_, scalar) => Ok(Table::Tensor(vec![scalar])),
        };
        let parameters = match fields.remove("params") {
            None | Some(Json::Null) => Map::new(),
            Some(Json::Object(parameters)) => parameters,
            Some(_) => return Err(Failure::invalid("params", "it must be an object")),
        };
        Ok(Self {
            table: table.map_err(|reason| Failure::invalid(name, reason))?,
            parameters: parameters
                .into_iter()
                .map(|(name, it)| (name, it.to_string()))
                .collect(),
            ignored: fields.into_iter().map(|(name, _)| name).collect(),
        })
    }
}

fn split(mut parts: Map<String, Json>) -> Result<Table, String> {
    let names = parts.remove("columns");
    let data = parts.remove("data");
    if let Some(name) = parts.keys().find(|name| *name != "index") {
        return Err(format!("it has the unknown field `{name}`"));
    }
    let Some(Json::Array(rows)) = data else {
        return Err("`data` must be a list of rows".to_owned());
    };
    let Some(Json::Array(names)) = names else {
        return Ok(Table::Tensor(rows));
    };
    let name = |name: Json| name.as_str().map_or_else(|| name.to_string(), str::to_owned);
    let cells = |row: Json| match row {
        Json::Array(cells) => cells,
        scalar => vec![scalar],
    };
    transpose(
        names.into_iter().map(name).collect(),
        rows.into_iter().map(|row| Ok(cells(row))),
    )
}

fn csv(body: &[u8]) -> Result<Table, String> {
    let mut reader = csv::Reader::from_reader(body);
    let names = reader.headers().map_err(|error| error.to_string())?;
    let names = names.iter().map(str::to_owned).collect();
    let cell = |text: &str| {
        if MISSING.contains(&text) { Json::Null } else { text.into() }
    };
    let rows = reader.into_records();
    transpose(
        names,
        rows.map(|row| Ok(row.map_err(|error| error.to_string())?.iter().map(cell).collect())),
    )
}

fn transpose(
    names: Vec<String>,
    rows: impl Iterator<Item = Result<Vec<Json>, String>>,
) -> Result<Table, String> {
    let mut columns: Vec<(String, Vec<Json>)> = names.into_iter().map(|name| (name, Vec::new())).collect();
    for (number, row) in rows.enumerate() {
        let row = row?;
        if row.len() != columns.len() {
            return Err(format!(
                "row {number} has {} values for {} columns",
                row.len(),
                columns.len()
            ));
        }
        columns
            .iter_mut()
            .zip(row)
            .for_each(|((_, column), cell)| column.push(cell));
    }
    Ok(Table::Named(columns))
}

/// A field that a row omits is null.
fn records(rows: Vec<Json>) -> Result<Table, String> {
    let count = rows.len();
    let mut positions = BTreeMap::new();
    let mut columns = Vec::new();
    let present: usize = rows.iter().filter_map(Json::as_object).map(Map::len).sum();
    for (number, row) in rows.into_iter().enumerate() {
        let Json::Object(fields) = row else {
            return Err(format!("row {number} is not an object"));
        };
        for (name, cell) in fields {
            let position = *positions.entry(name.clone()).or_insert(columns.len());
            if position == columns.len() {
                if (position + 1) * count > (SPARSITY_MAX * present).max(TENSORS_MAX) {
                    return Err("most rows omit most fields; give each row all of them".to_owned());
                }
                columns.push((name, vec![Json::Null; count]));
            }
            columns[position].1[number] = cell;
        }
    }
    Ok(Table::Named(columns))
}

/// Lists of equal length, or the scalars of one row.
fn columns(named: Map<String, Json>) -> Result<Table, String> {
    let column = |(name, values): (String, Json)| match values {
        Json::Array(values) => (name, values),
        scalar => (name, vec![scalar]),
    };
    let columns: Vec<(String, Vec<Json>)> = named.into_iter().map(column).collect();
    match columns
        .iter()
        .find(|(_, values)| values.len() != columns[0].1.len())
    {
        Some((name, values)) => Err(format!(
            "`{name}` has {} rows, but `{}` has {}",
            values.len(),
            columns[0].0,
            columns[0].1.len()
        )),
        None => Ok(Table::Named(columns)),
    }
}
