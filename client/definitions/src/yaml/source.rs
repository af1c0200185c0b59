//! `kind: Source`: an external location from which the cluster ingests a view's rows.

use std::collections::BTreeMap;

use covey_files::address::Address;
use covey_files::{FormatOptions, parse_timestamp};
use covey_proto::v1;
use covey_state::TimeSpan;
use covey_state::rows::source::{
    Envelope, IcebergCatalog, MessageFormat, OnRecreate, Source, SourceOptions, SqlOptions, StartPosition,
    TableMode,
};
use covey_state::time_span::MINUTE;
use schemars::JsonSchema;
use serde::Deserialize;

use super::document::empty_is_default;

use crate::Kind;

/// The YAML definition of a source.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SourceDefinition {
    #[serde(rename = "kind")]
    _kind: Kind,
    name: String,
    view: String,
    from: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    rename: BTreeMap<String, String>,
    every: Option<TimeSpan>,
    #[serde(default, deserialize_with = "empty_is_default")]
    skip_lost: bool,
    lag_max: Option<TimeSpan>,
    #[serde(default, deserialize_with = "empty_is_default")]
    file_options: BTreeMap<String, String>,
    mode: Option<TableMode>,
    catalog: Option<CatalogDefinition>,
    format: Option<MessageFormat>,
    schema_registry: Option<String>,
    envelope: Option<Envelope>,
    start: Option<String>,
    consumer_group: Option<String>,
    connection: Option<String>,
    on_recreate: Option<OnRecreate>,
    table: Option<String>,
    query: Option<String>,
    cursor: Option<String>,
    overlap: Option<TimeSpan>,
    snapshot_every: Option<TimeSpan>,
    delete_percent_max: Option<u32>,
}

/// A table in an Iceberg REST catalog.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct CatalogDefinition {
    url: String,
    table: String,
    warehouse: Option<String>,
    connection: Option<String>,
}

impl TryFrom<SourceDefinition> for v1::Source {
    type Error = String;

    fn try_from(source: SourceDefinition) -> Result<Self, String> {
        let address = source.from.parse::<Address>();
        address.map_err(|reason| format!("field `from`: {reason}"))?;
        FormatOptions::parse(&source.file_options)
            .map_err(|reason| format!("field `file_options`: {reason}"))?;
        let lag_max_micros = source.lag_max.map(TimeSpan::micros);
        if lag_max_micros == Some(0) {
            return Err("field `lag_max`: it must be at least 1s".to_owned());
        }
        let sql = SqlOptions {
            table: source.table,
            query: source.query,
            cursor: source.cursor,
            overlap_micros: source.overlap.map(TimeSpan::micros),
            snapshot_every_micros: source.snapshot_every.map(TimeSpan::micros),
        };
        let options = SourceOptions {
            lag_max_micros,
            file_options: source.file_options,
            mode: source.mode,
            catalog: source.catalog.map(|catalog| IcebergCatalog {
                url: catalog.url,
                table: catalog.table,
                warehouse: catalog.warehouse,
                connection: catalog.connection,
            }),
            format: source.format,
            schema_registry: source.schema_registry,
            envelope: source.envelope,
            start: source.start.as_deref().map(start_position).transpose()?,
            consumer_group: source.consumer_group,
            connection: source.connection,
            on_recreate: source.on_recreate,
            delete_percent_max: source.delete_percent_max,
            sql: (sql != SqlOptions::default()).then(|| Box::new(sql)),
        };
        Ok(Self::from(Source {
            name: source.name,
            view: source.view,
            from: source.from,
            rename: source.rename,
            skip_lost: source.skip_lost,
            every_micros: source.every.map_or(MINUTE, TimeSpan::micros),
            options,
        }))
    }
}

fn start_position(text: &str) -> Result<StartPosition, String> {
    match text {
        "earliest" => Ok(StartPosition::Earliest),
        "latest" => Ok(StartPosition::Latest),
        _ => parse_timestamp(text)
            .map(StartPosition::At)
            .map_err(|_| format!("field `start`: `{text}` must be earliest, latest or a timestamp")),
    }
}
