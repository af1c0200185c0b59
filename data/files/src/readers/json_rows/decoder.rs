//! Builds batches from single JSON objects, such as messages and replayed dead letters.

use std::collections::BTreeMap;

use serde_json::{Map, Value as Json};

use super::fields::{self, SelectedFields};
use super::mapper::{Fields, ObjectMapper};
use crate::batch::{BadRow, Batch, RowLocation};
use crate::options::{FormatOptions, TimestampUnit};
use crate::parsing::cell_parser::{CellParser, Origin};
use crate::parsing::conventions::{Conventions, Decimal, Notation, Unit, item_notation};
use crate::readers::selection::{ColumnSelection, ColumnTypes};

/// Builds a batch from one object at a time. An invalid object affects only its own row.
///
/// The source of a rename may be a dotted path, and may start with the name of an `extra` value such as `$key`.
///
/// Unless an option sets it, the first batch whose numeric timestamps show a unit decides that of their column.
pub struct RowDecoder {
    /// The columns whose unit may be inferred.
    times: ColumnTypes,
    fields: SelectedFields,
    mapper: ObjectMapper,
    parser: CellParser,
    batch: Batch,
    bytes: usize,
}

impl RowDecoder {
    /// A decoder for messages. Only `options` can settle an ambiguous number or date in a string.
    pub fn new(selection: ColumnSelection, options: &FormatOptions) -> Self {
        let mut parser = CellParser::new(&Conventions::UNKNOWN, options);
        parser.origin = Origin::Messages;
        Self::with_parser(selection, parser)
    }

    /// A decoder for the [`BadRow::raw`] of a file's rows. It rejects every ambiguous number that `options` do not settle, because
    /// the rest of the file is not known.
    pub fn for_replay(selection: ColumnSelection, options: &FormatOptions) -> Self {
        let unsettled = Conventions::new(Decimal::Conflicting, Unit::Unknown);
        Self {
            times: ColumnTypes::new(),
            ..Self::with_parser(selection, CellParser::new(&unsettled, options))
        }
    }

    fn with_parser(selection: ColumnSelection, parser: CellParser) -> Self {
        let mut times = selection.types.clone();
        times.retain(|_, data_type| item_notation(Some(*data_type)) == Notation::Time);
        Self {
            times,
            fields: SelectedFields::new(&selection),
            mapper: ObjectMapper::new(selection),
            parser,
            batch: Batch::default(),
            bytes: 0,
        }
    }

    /// Adds the text of an object, without parsing its unselected fields.
    pub fn push_bytes(&mut self, location: RowLocation, text: &[u8], extra: &[(&str, &Json)]) {
        let added = match self.fields.parse(text) {
            Ok(parsed) => self.add(location, &fields::borrowed(&parsed), extra),
            Err(error) => Err(format!("it is not a JSON object ({error})")),
        };
        if let Err(reason) = added {
            self.reject(location, reason, &String::from_utf8_lossy(text));
        }
    }

    /// Adds a value, which must be an object.
    pub fn push_value(&mut self, location: RowLocation, value: &Json, extra: &[(&str, &Json)]) {
        match value {
            Json::Object(object) => self.push_object(location, object, extra),
            other => self.reject(location, "it is not a JSON object".to_owned(), &other.to_string()),
        }
    }

    /// Adds an object.
    pub fn push_object(
        &mut self,
        location: RowLocation,
        object: &Map<String, Json>,
        extra: &[(&str, &Json)],
    ) {
        let fields: Vec<(&str, &Json)> = object.iter().map(|(key, value)| (key.as_str(), value)).collect();
        if let Err(reason) = self.add(location, &fields, extra) {
            self.reject(location, reason, &Json::Object(object.clone()).to_string());
        }
    }

    /// The [`Batch::bytes`] of the rows so far.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// A warning for each rename whose source field no object has had.
    pub fn rename_warnings(&self) -> Vec<String> {
        self.mapper.unmatched.warnings()
    }

    /// Takes the rows so far. A batch has all columns that occurred in it or in an earlier one.
    pub fn finish(&mut self) -> Batch {
        let next = Batch::with_columns(self.batch.names.clone());
        self.bytes = 0;
        let mut batch = std::mem::replace(&mut self.batch, next);
        // Observing one column resets all undecided ones.
        let undecided: Vec<bool> = self
            .times
            .keys()
            .map(|name| self.parser.lacks_unit(name))
            .collect();
        for ((name, data_type), lacks_unit) in self.times.iter().zip(undecided) {
            if lacks_unit {
                self.parser.observe(|parser| {
                    for text in batch.unread(name) {
                        drop(parser.parse(name, text, Some(*data_type)));
                    }
                });
                self.parser.decide(name, Notation::Time);
            } else if !self.parser.confirm_unit(name) {
                continue;
            }
            batch.reparse_with(name, |text| self.parser.parse(name, text, Some(*data_type)));
        }
        batch
    }

    /// Continues with the [`Self::inferred_units`] of earlier messages.
    #[must_use]
    pub fn with_units(mut self, units: &BTreeMap<String, String>) -> Self {
        for (column, name) in units
            .iter()
            .filter(|(column, _)| self.times.contains_key(*column))
        {
            if let Some(unit) = TimestampUnit::from_name(name) {
                self.parser.assume_unit(column, unit);
            }
        }
        self
    }

    /// The names of the units that batches have decided, by column.
    pub fn inferred_units(&self) -> BTreeMap<String, String> {
        let units = self.parser.inferred_units().into_iter();
        units
            .map(|(column, unit)| (column, unit.name().to_owned()))
            .collect()
    }

    /// A sentence for each inferred convention and other choice. They contain no values.
    pub fn choices(&self) -> Vec<String> {
        self.parser.notes()
    }

    fn add(&mut self, location: RowLocation, object: &Fields<'_>, extra: &Fields<'_>) -> Result<(), String> {
        let added = self
            .mapper
            .add(location, &mut self.batch, object, extra, &mut self.parser);
        added.map_err(|error| error.message)?;
        self.bytes += self.batch.last_row_bytes();
        Ok(())
    }

    fn reject(&mut self, location: RowLocation, reason: String, text: &str) {
        let row = BadRow::malformed(location, reason, text);
        self.bytes += row.raw.len();
        self.batch.bad_rows.push(row);
    }
}
