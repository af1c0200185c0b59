//! Reads the Arrow tables of requests within their memory budget, and converts them to the declared column types.

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use covey_features::push::PUSH_ROWS_MAX;
use covey_files::{BadCell, ColumnTypes, Converter};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Budget, Lease, LeaseOwner, Purpose};
use covey_runtime::rows::TableRows;
use covey_state::{DataType, Rejection, Value};

use super::stream::{COPIES, Dictionaries, Stream};
use super::{TableFormat, layout};

/// The maximum size of a table once it is decompressed, of the strings that its dictionary keys and views refer to, and of a
/// stream's dictionaries.
const DECODED_BYTES_MAX: u64 = 64 << 20;
/// A stream's dictionaries may take at most the caller's memory divided by this, so that its batches still fit.
const DICTIONARY_SHARE: u64 = 4;
/// The memory of a rejected value, with its reason.
const BAD_CELL_BYTES: u64 = 384;
const UNPACKING: Purpose = Purpose {
    what: "reading these Arrow rows",
    hint: "send smaller batches, with fewer rows",
};

/// The values from which conventions are inferred that the schema metadata does not give.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Inference {
    /// None, because the response cannot report a choice.
    Off,
    /// Those of the request, or of a stream up to the first batch that decides a column, unless the metadata has a survey.
    Rows,
    /// Those of the request, in addition to the survey in the metadata. The rows are not converted.
    Survey,
}

/// A converted table.
#[derive(Debug, Default)]
pub struct Unpacked {
    /// The rows, with placeholders that fit no column for the `bad_cells`.
    pub rows: TableRows,
    /// The type of each column.
    pub types: Vec<DataType>,
    /// The values that could not be converted.
    pub bad_cells: Vec<BadCell>,
    /// The choices that were made.
    pub notes: Vec<String>,
}

impl Unpacked {
    /// The rows for a model, with placeholders that it rejects. It would read a number of any type.
    pub fn into_scorable(self) -> (TableRows, Vec<BadCell>) {
        let mut rows = self.rows;
        for cell in &self.bad_cells {
            let position = rows.names().iter().position(|name| *name == cell.column);
            let position = position.expect("a cell has a column");
            let placeholder = match self.types[position] {
                DataType::String => Value::Int64(0),
                _ => Value::String(String::new()),
            };
            rows.set(position, cell.row, placeholder);
        }
        (rows, self.bad_cells)
    }

    /// The rows, if all values were converted.
    pub fn into_valid(self, field: &str) -> Result<TableRows, Failure> {
        match self.bad_cells.iter().min_by_key(|cell| cell.row) {
            None => Ok(self.rows),
            Some(BadCell { row, column, reason }) => Err(Failure::invalid(
                field,
                format!("column `{column}` of row {row}: {reason}"),
            )),
        }
    }
}

/// Converts a request's table in either format, and rejects it if a value is invalid. Only Arrow columns are converted to `types`.
pub fn unpack(
    memory: (&Budget, &Caller),
    field: &'static str,
    table: Option<v1::Table>,
    types: &ColumnTypes,
) -> Result<TableRows, Failure> {
    let format = TableFormat::of(table.as_ref());
    let table = table.unwrap_or_default();
    match format {
        TableFormat::Columns => TableRows::from_wire(field, table),
        TableFormat::Arrow => {
            let mut decoder = TableDecoder::new(field, Inference::Off);
            decoder.read(memory, &table, types)?.into_valid(field)
        }
    }
}

/// Converts an Arrow table, or the parts of one that arrive separately. It keeps dictionaries and conventions between them.
pub struct TableDecoder {
    field: &'static str,
    inference: Inference,
    /// Whether the declared types are those of a model's own inputs.
    is_for_model: bool,
    /// A column that has event times under another name.
    row_time: Option<String>,
    /// The converter for the latest schema.
    converter: Option<(SchemaRef, Converter)>,
    dictionaries: Dictionaries,
    memory: Option<Lease>,
}

impl TableDecoder {
    /// A decoder for the request field with this name.
    pub fn new(field: &'static str, inference: Inference) -> Self {
        Self {
            field,
            inference,
            is_for_model: false,
            row_time: None,
            converter: None,
            dictionaries: Dictionaries::default(),
            memory: None,
        }
    }

    /// Sets whether the rows are a model's own inputs; see [`covey_files::model_input_type`].
    #[must_use]
    pub fn for_model(self, is_for_model: bool) -> Self {
        Self { is_for_model, ..self }
    }

    /// Sets the column that has the time of each row; see [`Converter::set_row_time`].
    #[must_use]
    pub fn with_row_time(self, row_time: Option<String>) -> Self {
        Self { row_time, ..self }
    }

    /// The converter of the latest table.
    pub fn converter(&self) -> Option<&Converter> {
        self.converter.as_ref().map(|(_, converter)| converter)
    }

    /// Converts a complete Arrow stream, charging the memory to the request. Columns without one of the `types` keep their own.
    pub fn read(
        &mut self,
        (budget, caller): (&Budget, &Caller),
        table: &v1::Table,
        types: &ColumnTypes,
    ) -> Result<Unpacked, Failure> {
        let (stream, targets) = self.open(table, types)?;
        let mut dictionaries = Dictionaries::default();
        let reserve = |bytes| caller.reserve(budget, UNPACKING, bytes);
        reserve(stream.memory_bytes(&dictionaries))?;
        let batches = stream
            .batches(&mut dictionaries)
            .map_err(|reason| self.invalid(reason))?;
        reserve(expansion_bytes(&batches)?)?;
        self.convert(&batches, targets, &reserve)
    }

    /// Like [`Self::read`], for a message of a gRPC stream. Waits for memory, and holds it only during the conversion.
    pub async fn read_queued(
        &mut self,
        memory: (&Budget, &Caller),
        table: &v1::Table,
        types: &ColumnTypes,
    ) -> Result<Unpacked, Failure> {
        let read = self.wait_and_read(memory, table, types).await;
        self.dictionaries = Dictionaries::default();
        read.map(|(unpacked, _)| unpacked)
    }

    /// Like [`Self::read_queued`], for a table that holds the schema and one Flight message. Returns `None` if that is a dictionary.
    pub async fn read_message(
        &mut self,
        (budget, caller): (&Budget, &Caller),
        table: &v1::Table,
        types: &ColumnTypes,
    ) -> Result<Option<Unpacked>, Failure> {
        let (unpacked, batches) = self.wait_and_read((budget, caller), table, types).await?;
        if batches > 0 {
            return Ok(Some(unpacked));
        }
        let bytes = self.dictionaries.bytes();
        let limit = DECODED_BYTES_MAX.min(budget.caller_limit() / DICTIONARY_SHARE);
        if bytes > limit {
            let what = "send smaller batches with their own dictionaries: the dictionary bytes".to_owned();
            return Err(Failure::Rejected(Rejection::Limit { what, limit }));
        }
        self.memory = None;
        let holder = LeaseOwner::unique(&caller.by);
        self.memory = Some(
            budget
                .reserve_or_wait(holder, UNPACKING, bytes, caller.deadline)
                .await?,
        );
        Ok(None)
    }

    /// Converts a stream once there is memory for it. Also returns its number of record batches.
    async fn wait_and_read(
        &mut self,
        (budget, caller): (&Budget, &Caller),
        table: &v1::Table,
        types: &ColumnTypes,
    ) -> Result<(Unpacked, usize), Failure> {
        let (stream, targets) = self.open(table, types)?;
        let reserve =
            |bytes| budget.reserve_or_wait(LeaseOwner::unique(&caller.by), UNPACKING, bytes, caller.deadline);
        let bytes = stream.memory_bytes(&self.dictionaries);
        let memory = reserve(bytes).await?;
        let batches = stream.batches(&mut self.dictionaries);
        let batches = batches.map_err(|reason| self.invalid(reason))?;
        let expansion = expansion_bytes(&batches)?;
        let memory = if memory.grow(UNPACKING, expansion).is_ok() {
            memory
        } else {
            // Requests that wait while they hold memory could block each other.
            drop(memory);
            reserve(bytes + expansion).await?
        };
        let unpacked = self.convert(&batches, targets, &|bytes| memory.grow(UNPACKING, bytes))?;
        Ok((unpacked, batches.len()))
    }

    /// Opens and validates a table's Arrow stream, and returns it with the type of each column.
    fn open<'a>(
        &mut self,
        table: &'a v1::Table,
        types: &ColumnTypes,
    ) -> Result<(Stream<'a>, Vec<DataType>), Failure> {
        if !table.columns.is_empty() {
            return Err(self.invalid("`columns` is also set; set only one of them".to_owned()));
        }
        let stream = Stream::open(&table.arrow).map_err(|reason| self.invalid(reason))?;
        let schema = stream.schema();
        let mut converter = match self.converter.take() {
            Some((known, converter)) if known.metadata() == schema.metadata() => converter,
            _ => Converter::new(schema).map_err(|reason| self.invalid(reason))?,
        };
        if let Some(name) = &self.row_time {
            converter.set_row_time(name);
        }
        let fields = schema.fields().iter();
        let targets = fields.map(|field| {
            let declared = types.get(field.name()).map(|declared| {
                if self.is_for_model {
                    covey_files::model_input_type(field, *declared)
                } else {
                    *declared
                }
            });
            converter.target(field, declared)
        });
        let targets = targets.collect::<Result<Vec<_>, _>>();
        let targets = targets.map_err(|reason| self.invalid(reason))?;
        if !converter.options().columns.is_empty() {
            let names = schema.fields().iter().map(|field| field.name().clone());
            let checked = converter
                .options()
                .check_columns(&names.zip(targets.clone()).collect());
            checked.map_err(|reason| self.invalid(reason))?;
        }
        self.converter = Some((schema.clone(), converter));
        check_decoded_size(stream.bytes())?;
        match stream.rows() {
            rows if rows > PUSH_ROWS_MAX as u64 => Err(self.invalid(format!(
                "it has {rows} rows; the limit is {PUSH_ROWS_MAX}, so send smaller batches"
            ))),
            _ => Ok((stream, targets)),
        }
    }

    /// Converts the batches of the stream that was opened last. `reserve` charges the memory of rejected values.
    fn convert(
        &mut self,
        batches: &[RecordBatch],
        types: Vec<DataType>,
        reserve: &dyn Fn(u64) -> Result<(), Failure>,
    ) -> Result<Unpacked, Failure> {
        let (schema, converter) = self.converter.as_mut().expect("the stream is open");
        let request_field = self.field;
        let columns = schema.fields().iter().zip(&types).enumerate();
        let unreadable = |name: &str, error| invalid(request_field, format!("column `{name}`: {error}"));
        let is_observed = match self.inference {
            Inference::Off => false,
            Inference::Rows => !converter.is_surveyed(),
            Inference::Survey => true,
        };
        if is_observed {
            for (index, (field, target)) in columns.clone() {
                for batch in batches {
                    let observed = converter.observe(field, batch.column(index), *target);
                    observed.map_err(|error| unreadable(field.name(), error))?;
                }
            }
        }
        let mut names = Vec::new();
        let mut converted = Vec::new();
        let mut bad_cells = Vec::new();
        if self.inference != Inference::Survey {
            for (index, (field, target)) in columns {
                let mut values = Vec::new();
                let known = bad_cells.len();
                for batch in batches {
                    let read =
                        converter.append(field, *target, batch.column(index), &mut values, &mut bad_cells);
                    read.map_err(|error| unreadable(field.name(), error))?;
                }
                if bad_cells.len() > known {
                    reserve(BAD_CELL_BYTES * (bad_cells.len() - known) as u64)?;
                }
                names.push(field.name().clone());
                converted.push(values);
            }
        }
        Ok(Unpacked {
            rows: TableRows::new(request_field, names, converted)?,
            types,
            bad_cells,
            notes: converter.notes(),
        })
    }

    fn invalid(&self, reason: String) -> Failure {
        invalid(self.field, reason)
    }
}

fn invalid(field: &str, reason: String) -> Failure {
    Failure::invalid(format!("{field}.arrow"), reason)
}

/// The memory for expanding the dictionaries and views of the batches.
fn expansion_bytes(batches: &[RecordBatch]) -> Result<u64, Failure> {
    let arrays = batches.iter().flat_map(RecordBatch::columns);
    let bytes = arrays
        .map(|array| layout::referenced_bytes(array))
        .fold(0, u64::saturating_add);
    check_decoded_size(bytes)?;
    Ok(COPIES * bytes)
}

fn check_decoded_size(bytes: u64) -> Result<(), Failure> {
    if bytes > DECODED_BYTES_MAX {
        Err(Failure::Rejected(Rejection::Limit {
            what: format!("send smaller batches: this batch of {bytes} decoded bytes"),
            limit: DECODED_BYTES_MAX,
        }))
    } else {
        Ok(())
    }
}
