//! Converts the Arrow tables of requests to the types of their destination, and serves `Features.ConvertRows`.

use std::collections::BTreeMap;

use covey_features::{load, plan, schema};
use covey_files::{BadCell, ColumnSelection, ColumnTypes, Converter};
use covey_http::arrow_table::{self, Inference, TableDecoder, TableFormat};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::access::project::project_of;
use covey_state::catalog::InstalledView;
use covey_state::{ClusterFeature, DataType, Value, ViewId};

/// The columns that a view accepts.
pub(crate) fn view_types(view: &InstalledView) -> ColumnTypes {
    ColumnSelection::for_view(&view.join_keys, view.definition.pushed_columns(), Vec::new()).types
}

/// The columns that a view, a stream or an open load accepts. `load` is 0 for none.
pub(crate) async fn destination_types(
    ctx: &Context,
    caller: &Caller,
    name: &str,
    load: u32,
) -> Result<ColumnTypes, Failure> {
    let view = match load {
        0 => schema::destination(ctx, caller, name).await?.schema,
        load => load::schema(ctx, caller, name, ViewId::new(load)).await?,
    };
    Ok(view_types(&view))
}

/// The join keys and request features of a service.
pub(crate) fn input_types(plan: &ServicePlan) -> ColumnTypes {
    let inputs = plan.typed_inputs().into_iter();
    inputs
        .map(|(name, data_type)| (name.to_owned(), data_type))
        .collect()
}

/// The rows of a read of the current revision of a service.
pub(crate) async fn service_rows(
    ctx: &Context,
    caller: &Caller,
    service: &str,
    table: Option<v1::Table>,
) -> Result<TableRows, Failure> {
    let types = match TableFormat::of(table.as_ref()) {
        TableFormat::Columns => ColumnTypes::new(),
        TableFormat::Arrow => input_types(&*plan::current(ctx, caller, service).await?),
    };
    arrow_table::unpack((&ctx.memory.requests, caller), "entities", table, &types)
}

/// The keys of entities in the projects that a request covers. A key whose type differs between entities is read as a string,
/// which keeps its spelling until it is converted for each of them.
pub(crate) fn entity_rows(
    ctx: &Context,
    caller: &Caller,
    table: Option<v1::Table>,
) -> Result<TableRows, Failure> {
    let catalog = ctx.control.current();
    let scope = caller.scope();
    let entities = catalog.entities.values();
    let entities =
        entities.filter(|entity| caller.lists_all_projects() || project_of(&entity.name) == scope.project());
    let mut types = ColumnTypes::new();
    for key in entities.flat_map(|entity| &entity.join_keys) {
        let known = types.entry(key.name.clone()).or_insert(key.data_type);
        if *known != key.data_type {
            *known = DataType::String;
        }
    }
    arrow_table::unpack((&ctx.memory.requests, caller), "entities", table, &types)
}

/// Takes the rows of a prediction request. With `row_by_row`, a value that cannot be converted fails only its row.
///
/// Only the serving replica knows the types of its inputs, so the client states them in the schema metadata.
pub(crate) fn prediction_rows(
    ctx: &Context,
    caller: &Caller,
    request: &mut v1::PredictRequest,
) -> Result<(TableRows, Vec<BadCell>), Failure> {
    let memory = (&ctx.memory.requests, caller);
    let types = ColumnTypes::new();
    match request.rows.take() {
        Some(table) if request.row_by_row && request.record.is_empty() && !table.arrow.is_empty() => {
            Ok(TableDecoder::new("rows", Inference::Off)
                .read(memory, &table, &types)?
                .into_scorable())
        }
        table => Ok((arrow_table::unpack(memory, "rows", table, &types)?, Vec::new())),
    }
}

/// Replaces the reasons of the rows that failed because of a placeholder.
pub(crate) fn explain(bad_cells: &[BadCell], reasons: &mut [String]) {
    for BadCell { row, column, reason } in bad_cells.iter().rev() {
        if let Some(generic) = reasons.get_mut(*row).filter(|generic| !generic.is_empty()) {
            *generic = format!("column `{column}` of row {row}: {reason}");
        }
    }
}

/// Replaces an Arrow table with protobuf columns, for a service that reads those. Returns the original format.
pub(crate) fn to_columns(
    (ctx, caller): (&Context, &Caller),
    field: &'static str,
    table: &mut Option<v1::Table>,
    types: &ColumnTypes,
) -> Result<TableFormat, Failure> {
    let format = TableFormat::of(table.as_ref());
    if format == TableFormat::Arrow {
        let rows = arrow_table::unpack((&ctx.memory.requests, caller), field, table.take(), types)?;
        *table = Some(rows.into_wire());
    }
    Ok(format)
}

/// Converts or surveys a client's own rows. It reads no stored data.
pub(crate) fn convert_rows(
    ctx: &Context,
    caller: &Caller,
    request: v1::ConvertRowsRequest,
) -> Result<v1::ConvertRowsReply, Failure> {
    let mut reply = v1::ConvertRowsReply {
        supported: ctx
            .control
            .current()
            .version()
            .supports(ClusterFeature::ValueConversion),
        ..v1::ConvertRowsReply::default()
    };
    let Some(table) = request.rows else {
        return Ok(reply);
    };
    let memory = (&ctx.memory.requests, caller);
    let types = ColumnTypes::new();
    if request.survey {
        let mut decoder = TableDecoder::new("rows", Inference::Survey);
        decoder.read(memory, &table, &types)?;
        reply.survey = decoder.converter().map(Converter::survey).unwrap_or_default();
        return Ok(reply);
    }
    let unpacked = TableDecoder::new("rows", Inference::Rows).read(memory, &table, &types)?;
    let rows = unpacked.rows.len();
    let (names, mut columns) = unpacked.rows.into_parts();
    let mut errors: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for cell in unpacked.bad_cells {
        let position = names.iter().position(|name| *name == cell.column);
        columns[position.expect("a cell has a column")][cell.row] = Value::Null;
        let reasons = errors
            .entry(cell.column)
            .or_insert_with(|| vec![Value::Null; rows]);
        reasons[cell.row] = Value::String(cell.reason);
    }
    let sizes = unpacked.types.iter().zip(&columns);
    let sizes = sizes.chain(errors.values().map(|reasons| (&DataType::String, reasons)));
    let bytes = sizes.map(|(data_type, values)| arrow_table::packing_bytes(*data_type, values));
    caller.reserve(memory.0, arrow_table::PACKING, bytes.sum())?;
    let typed = names.into_iter().zip(unpacked.types).zip(columns);
    reply.rows = Some(arrow_table::pack(
        typed.map(|((name, kind), values)| (name, Some(kind), values)),
    )?);
    let errors = errors
        .into_iter()
        .map(|(name, reasons)| (name, Some(DataType::String), reasons));
    reply.errors = Some(arrow_table::pack(errors)?);
    reply.notes = unpacked.notes;
    Ok(reply)
}
