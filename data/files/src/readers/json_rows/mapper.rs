//! Adds JSON objects to a batch. Matching keys to columns is slow, so it is done once per list of keys.

use std::collections::HashSet;

use covey_values::{DataType, Value};
use serde_json::Value as Json;

use crate::FileReadError;
use crate::batch::{Batch, RowLocation};
use crate::parsing::cell;
use crate::parsing::cell_parser::CellParser;
use crate::readers::renames::UnmatchedRenames;
use crate::readers::selection::{ColumnSelection, nested_path};

/// The number of key lists that are remembered.
const SHAPES_MAX: usize = 64;

/// The value at a path that ends early.
static UNREACHED: Json = Json::Null;

/// The keys and values of an object.
pub(super) type Fields<'a> = [(&'a str, &'a Json)];

/// Adds objects to batches, which must all start with the columns of the previous one.
pub(super) struct ObjectMapper {
    selection: ColumnSelection,
    /// The most recently used first.
    shapes: Vec<Shape>,
    pub(super) unmatched: UnmatchedRenames,
}

/// A list of keys, and where their values go.
struct Shape {
    keys: Vec<String>,
    /// For each key, its column in the batch and its declared type.
    columns: Vec<Option<(usize, Option<DataType>)>>,
    /// The renames whose source is not one of the keys, and may be nested or extra.
    paths: Vec<(String, String)>,
}

impl ObjectMapper {
    pub(super) fn new(selection: ColumnSelection) -> Self {
        Self {
            unmatched: UnmatchedRenames::new(&selection),
            selection,
            shapes: Vec::new(),
        }
    }

    pub(super) fn latest_keys(&self) -> &[String] {
        self.shapes
            .first()
            .map(|shape| shape.keys.as_slice())
            .unwrap_or_default()
    }

    /// Adds a row. Only renames read `extra` fields. Fails, without adding it, if a key matches several columns or the reverse.
    pub(super) fn add(
        &mut self,
        location: RowLocation,
        batch: &mut Batch,
        object: &Fields<'_>,
        extra: &Fields<'_>,
        parser: &mut CellParser,
    ) -> Result<(), FileReadError> {
        self.select_shape(object, batch)?;
        let shape = &self.shapes[0];
        batch.begin_row(location);
        let mut put = |batch: &mut Batch, (position, target): (usize, Option<DataType>), json: &Json| {
            let parsed = cell::from_json(json, target, &mut parser.column(&batch.names[position]));
            let is_rejected_string = parsed.is_err() && target == Some(DataType::String);
            batch.put(position, parsed, || text_of(json));
            // A string column would accept the text of a rejected number.
            if is_rejected_string
                && let Some(number) = json.as_f64()
                && let Some(last) = batch.columns[position].last_mut()
            {
                *last = Value::Float64(number);
            }
        };
        let mut renamed = Vec::new();
        for (from, to) in &shape.paths {
            if let Some(json) = find(extra, from).or_else(|| find(object, from)) {
                let position = batch.ensure_column(to);
                put(batch, (position, self.selection.types.get(to).copied()), json);
                renamed.push(position);
                if !std::ptr::eq(json, &UNREACHED) {
                    self.unmatched.see_path(from);
                }
            }
        }
        for (column, &(_, json)) in shape.columns.iter().zip(object) {
            if let Some(column) = column.filter(|(position, _)| !renamed.contains(position)) {
                put(batch, column, json);
            }
        }
        Ok(())
    }

    /// The values of the latest object whose text is ambiguous without the file, by key or path.
    pub(super) fn settled_values(&self, object: &Fields<'_>, batch: &Batch) -> Vec<(String, Json)> {
        let Some(shape) = self.shapes.first() else {
            return Vec::new();
        };
        let keys = shape.keys.iter().zip(&shape.columns);
        let keys = keys.filter_map(|(key, column)| Some((key, column.as_ref()?.0)));
        let paths = shape
            .paths
            .iter()
            .filter_map(|(from, to)| Some((from, batch.names.iter().position(|name| name == to)?)));
        let settled = keys.chain(paths).filter_map(|(source, position)| {
            let text = text_of(find(object, source)?);
            Some((source.clone(), batch.settled_value(position, &text)?))
        });
        settled.collect()
    }

    /// Moves the object's shape to the front, and adds its new columns to the batch.
    fn select_shape(&mut self, object: &Fields<'_>, batch: &mut Batch) -> Result<(), FileReadError> {
        let keys = || object.iter().map(|(key, _)| *key);
        let is_same = |shape: &Shape| {
            shape.keys.len() == object.len() && shape.keys.iter().map(String::as_str).eq(keys())
        };
        if let Some(known) = self.shapes.iter().position(is_same) {
            self.shapes[..=known].rotate_right(1);
            return Ok(());
        }
        // Of equal keys, the last one counts. A blank name is never selected.
        let mut seen = HashSet::new();
        let unique = keys().rev().map(|key| if seen.insert(key) { key } else { "" });
        let mut unique: Vec<String> = unique.map(str::to_owned).collect();
        unique.reverse();
        self.unmatched.see_columns(&unique);
        let column = |name: Option<String>| {
            let name = name?;
            Some((
                batch.ensure_column(&name),
                self.selection.types.get(&name).copied(),
            ))
        };
        let columns = self.selection.names(&unique)?.into_iter().map(column).collect();
        self.selection.check_width(batch.names.len())?;
        let paths = self
            .selection
            .renames
            .iter()
            .filter(|(from, _)| !unique.contains(from));
        let shape = Shape {
            keys: keys().map(str::to_owned).collect(),
            columns,
            paths: paths.cloned().collect(),
        };
        self.shapes.truncate(SHAPES_MAX - 1);
        self.shapes.insert(0, shape);
        Ok(())
    }
}

/// A string, or the JSON text of another value.
fn text_of(json: &Json) -> String {
    json.as_str().map_or_else(|| json.to_string(), str::to_owned)
}

/// The value of a key or a dotted path.
fn find<'a>(fields: &Fields<'a>, path: &str) -> Option<&'a Json> {
    let exact = fields.iter().rev().find(|(key, _)| *key == path);
    exact.map(|&(_, value)| value).or_else(|| {
        let mut parents = fields.iter().rev();
        parents.find_map(|&(key, value)| descend(value, nested_path(path, key)?))
    })
}

/// The value at a dotted path within `parent`, which is null if the path ends at a value that is not an object.
fn descend<'a>(parent: &'a Json, path: &str) -> Option<&'a Json> {
    let Json::Object(object) = parent else {
        return Some(&UNREACHED);
    };
    let nested = || {
        let mut dots = path.match_indices('.');
        dots.find_map(|(dot, _)| descend(object.get(&path[..dot])?, &path[dot + 1..]))
    };
    object.get(path).or_else(nested)
}
