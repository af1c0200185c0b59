//! Converts the Arrow columns of a request or an uploaded file, by the conventions in its schema metadata.
//!
//! Invariant: all parts of a table are converted alike, if each has the same metadata.

use std::collections::BTreeMap;
use std::fmt;

use arrow_array::Array;
use arrow_schema::{ArrowError, DataType as ArrowType, Field, Schema};
use covey_values::{DataType, Value};
use parquet::arrow::arrow_reader::ArrowReaderMetadata;
use parquet::file::statistics::Statistics;

use crate::array::reading::{self, Cell};
use crate::array::type_choice::{check_type, request_type};
use crate::batch::BadCell;
use crate::options::{FormatOptions, ValueOptions};
use crate::parsing::cell_parser::{CellParser, INFINITY_IS_MISSING, Origin};
use crate::parsing::conventions::{Conventions, Notation, Survey, item_notation};

/// The prefix of the metadata keys. Each of the [`ValueOptions`] has one, also as `OPTION.COLUMN`.
const PREFIX: &str = "covey.";
/// The key of the evidence that the whole table has for inferred conventions.
const SURVEY: &str = "survey";
/// The start of the key that gives a column's type to a request that does not look it up.
const TYPE: &str = "type.";

/// Converts the columns of one table.
#[derive(Clone)]
pub struct Converter {
    parser: CellParser,
    options: FormatOptions,
    types: BTreeMap<String, DataType>,
    is_surveyed: bool,
    /// Whether a metadata key has the prefix, but no meaning.
    has_unknown_keys: bool,
}

impl Converter {
    /// A converter for a table with this schema.
    ///
    /// # Errors
    /// If a metadata key that begins with `covey.` has an invalid value.
    pub fn new(schema: &Schema) -> Result<Self, String> {
        let mut pairs = BTreeMap::new();
        let mut types = BTreeMap::new();
        let mut survey = None;
        let mut has_unknown_keys = false;
        for (key, value) in schema.metadata() {
            let Some(name) = key.strip_prefix(PREFIX) else {
                continue;
            };
            let invalid = |expected: &str| format!("metadata `{key}` is not {expected}");
            if let Some(column) = name.strip_prefix(TYPE) {
                let data_type = value.parse::<DataType>();
                types.insert(
                    column.to_owned(),
                    data_type.map_err(|_| invalid("a column type"))?,
                );
            } else if name == SURVEY {
                let parsed = serde_json::from_str::<Survey>(value);
                survey = Some(parsed.map_err(|_| invalid("a survey that `ConvertRows` has returned"))?);
            } else if ValueOptions::KEYS.contains(&name.split('.').next().unwrap_or(name)) {
                pairs.insert(name, value);
            } else {
                has_unknown_keys = true;
            }
        }
        let options = FormatOptions::parse(pairs)?;
        let parser = CellParser::new(&Conventions::UNKNOWN, &options);
        Ok(Self {
            is_surveyed: survey.is_some(),
            parser: parser.with_survey(survey.unwrap_or_default()),
            options,
            types,
            has_unknown_keys,
        })
    }

    /// A converter for any part of a Parquet file. Unless the file has a survey, the smallest and largest values of the row groups
    /// decide the units of its numeric timestamps. `columns` has the declared name, position and type of each column that is read.
    pub fn for_parquet<'a>(
        head: &ArrowReaderMetadata,
        columns: impl Iterator<Item = (&'a str, usize, Option<DataType>)>,
    ) -> Result<Self, String> {
        let mut converter = Self::new(head.schema())?;
        converter.parser.origin = Origin::File;
        if converter.is_surveyed {
            return Ok(converter);
        }
        let times = columns.filter(|(.., target)| item_notation(*target) == Notation::Time);
        for (name, position, _) in times {
            let schema = head.parquet_schema();
            let leaf = (0..schema.num_columns()).find(|leaf| schema.get_column_root_idx(*leaf) == position);
            let (Some(leaf), field) = (leaf, head.schema().field(position)) else {
                continue;
            };
            let groups = head.metadata().row_groups().iter();
            let statistics = groups.filter_map(|group| group.column(leaf).statistics());
            for text in statistics.flat_map(|it| extremes(it, field.data_type())) {
                let observe = |parser: &mut CellParser| parser.parse(name, &text, Some(DataType::Timestamp));
                drop(converter.parser.observe(observe));
            }
        }
        Ok(converter)
    }

    /// Reads the column `name` by the rules for event times.
    pub fn set_row_time(&mut self, name: &str) {
        self.parser.row_time = Some(name.to_owned());
    }

    /// The options in the metadata.
    pub const fn options(&self) -> &FormatOptions {
        &self.options
    }

    /// Whether the metadata has the evidence of the whole table.
    pub const fn is_surveyed(&self) -> bool {
        self.is_surveyed
    }

    /// The type to read a request's column as: the `declared` one, that in the metadata, or its own.
    pub fn target(&self, field: &Field, declared: Option<DataType>) -> Result<DataType, String> {
        // The destination rejects each list in a scalar column by itself, and accepts the nulls.
        let is_list = request_type(field).is_some_and(DataType::is_sequence);
        let declared = declared.map(|it| match request_type(field) {
            Some(own) if is_list && !it.is_sequence() => own,
            _ => it,
        });
        let target = declared.or_else(|| self.types.get(field.name()).copied());
        let target = target.or_else(|| request_type(field));
        check_type(field, target)?;
        Ok(target.unwrap_or(DataType::String))
    }

    /// Adds an array to the evidence for the conventions that are not decided yet.
    pub fn observe(&mut self, field: &Field, array: &dyn Array, target: DataType) -> Result<(), ArrowError> {
        let has_evidence = match (item_notation(Some(target)), request_type(field).map(scalar_type)) {
            (Notation::Other, _) => false,
            (_, Some(DataType::String | DataType::Bytes)) => true,
            (notation, own) => notation == Notation::Time && own.is_some_and(DataType::is_number),
        };
        if !has_evidence {
            return Ok(());
        }
        let read = |parser: &mut CellParser| {
            reading::read(field, array, Some(target), &mut parser.column(field.name()))
        };
        self.parser.observe(read).map(drop)
    }

    /// Reads an array of the column `name` as `target`. If that is `None`, values keep their type from the file, and those that fit
    /// no type become strings.
    pub fn cells(
        &mut self,
        name: &str,
        field: &Field,
        array: &dyn Array,
        target: Option<DataType>,
    ) -> Result<Vec<Cell>, ArrowError> {
        reading::read(field, array, target, &mut self.parser.column(name))
    }

    /// Appends an array to the values of its column. A value that cannot be read leaves a placeholder, and is added to `bad_cells`.
    pub fn append(
        &mut self,
        field: &Field,
        target: DataType,
        array: &dyn Array,
        values: &mut Vec<Value>,
        bad_cells: &mut Vec<BadCell>,
    ) -> Result<(), ArrowError> {
        let parser = &mut self.parser.column(field.name());
        if reading::append_unconverted(array, Some(target), parser, values) {
            return Ok(());
        }
        values.reserve(array.len());
        for cell in reading::read(field, array, Some(target), parser)? {
            let row = values.len();
            values.push(cell.unwrap_or_else(|error| {
                let column = field.name().clone();
                let reason = error.reason;
                bad_cells.push(BadCell { row, column, reason });
                error.placeholder
            }));
        }
        Ok(())
    }

    /// The value of the metadata key `covey.survey` for the evidence so far.
    pub fn survey(&self) -> String {
        encode(self.parser.survey())
    }

    /// A sentence for each choice that was made. They contain no values.
    pub fn notes(&self) -> Vec<String> {
        let mut notes = self.parser.notes();
        if self.has_unknown_keys {
            let options = ValueOptions::KEYS.join(", ");
            notes.push(format!(
                "schema metadata that begins with `{PREFIX}` is ignored, except {options}"
            ));
        }
        notes
    }

    /// The [notes](Self::notes) about infinite numbers that were read as missing.
    pub fn infinity_notes(&self) -> Vec<String> {
        let mut notes = self.parser.notes();
        notes.retain(|note| note.ends_with(INFINITY_IS_MISSING));
        notes
    }
}

impl fmt::Debug for Converter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Converter").field(&self.options).finish()
    }
}

/// Like [`Converter::cells`], for a column that needs no conventions, such as a key or one that a node has written.
pub fn cells(field: &Field, array: &dyn Array, target: Option<DataType>) -> Result<Vec<Cell>, ArrowError> {
    let mut parser = CellParser::uniform(Conventions::UNKNOWN);
    reading::read(field, array, target, &mut parser.column(field.name()))
}

/// The schema metadata for these options and this evidence; empty if there are neither.
pub(crate) fn metadata(options: &FormatOptions, survey: &Survey) -> Vec<(String, String)> {
    let survey = (*survey != Survey::default()).then(|| (SURVEY.to_owned(), encode(survey)));
    let pairs = options.value_pairs().iter().cloned().chain(survey);
    pairs
        .map(|(name, value)| (format!("{PREFIX}{name}"), value))
        .collect()
}

fn encode(survey: &Survey) -> String {
    if *survey == Survey::default() {
        "{}".to_owned()
    } else {
        serde_json::to_string(survey).expect("a survey has only string keys")
    }
}

fn scalar_type(data_type: DataType) -> DataType {
    if data_type.is_sequence() {
        crate::parsing::sequence::item_type(Some(data_type))
    } else {
        data_type
    }
}

/// The smallest and largest value of a column chunk, as text.
fn extremes(statistics: &Statistics, arrow: &ArrowType) -> Vec<String> {
    fn both<T: ToString>(min: Option<T>, max: Option<T>) -> Vec<String> {
        min.iter().chain(&max).map(T::to_string).collect()
    }
    let scale = i32::from(crate::array::scale(arrow));
    let scaled = |number: f64| (number / 10_f64.powi(scale)).round();
    // A decimal's bytes are a big-endian two's complement integer.
    let decimal = |bytes: &[u8]| {
        let sign = bytes.first().map_or(0.0, |first| -f64::from(first >> 7));
        scaled(
            bytes
                .iter()
                .fold(sign, |all, byte| all * 256.0 + f64::from(*byte)),
        )
    };
    let min = statistics.min_bytes_opt();
    let max = statistics.max_bytes_opt();
    match statistics {
        _ if arrow.is_temporal() => Vec::new(),
        Statistics::Int32(it) => both(
            it.min_opt().map(|it| scaled((*it).into())),
            it.max_opt().map(|it| scaled((*it).into())),
        ),
        Statistics::Int64(it) => both(
            it.min_opt().map(|it| scaled(*it as f64)),
            it.max_opt().map(|it| scaled(*it as f64)),
        ),
        Statistics::Float(it) => both(it.min_opt(), it.max_opt()),
        Statistics::Double(it) => both(it.min_opt(), it.max_opt()),
        _ if arrow.is_decimal() => both(min.map(decimal), max.map(decimal)),
        Statistics::ByteArray(_) => both(min.map(String::from_utf8_lossy), max.map(String::from_utf8_lossy)),
        Statistics::Boolean(_) | Statistics::Int96(_) | Statistics::FixedLenByteArray(_) => Vec::new(),
    }
}
