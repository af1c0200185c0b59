//! Sources and their options.

use covey_state::Timestamp;
use covey_state::rows::source::{
    Decision, DeletionStage, Envelope, IcebergCatalog, MassDeletion, MessageFormat, OnRecreate, RereadScope,
    Source, SourceOptions, SqlOptions, StartPosition, TableMode,
};

use super::InvalidField;
use crate::v1;
use crate::v1::source_options as wire;

impl TryFrom<v1::Source> for Source {
    type Error = InvalidField;

    fn try_from(source: v1::Source) -> Result<Self, InvalidField> {
        let options = SourceOptions::try_from(source.options.unwrap_or_default());
        Ok(Self {
            name: source.name,
            view: source.view,
            from: source.from,
            rename: source.rename,
            every_micros: source.every_micros,
            skip_lost: source.skip_lost,
            options: options.map_err(|error| error.within("options"))?,
        })
    }
}

impl From<Source> for v1::Source {
    fn from(source: Source) -> Self {
        Self {
            name: source.name,
            view: source.view,
            from: source.from,
            rename: source.rename,
            every_micros: source.every_micros,
            skip_lost: source.skip_lost,
            options: Some(source.options).filter(|it| !it.is_empty()).map(Into::into),
        }
    }
}

impl TryFrom<v1::SourceOptions> for SourceOptions {
    type Error = InvalidField;

    fn try_from(options: v1::SourceOptions) -> Result<Self, InvalidField> {
        let start = match known("start", options.start)? {
            wire::Start::Timestamp => {
                Some(StartPosition::At(Timestamp::from_micros(options.start_at_micros)))
            }
            _ if options.start_at_micros != 0 => {
                return Err(InvalidField::new("start_at_micros", "it needs START_TIMESTAMP"));
            }
            wire::Start::Unspecified => None,
            wire::Start::Earliest => Some(StartPosition::Earliest),
            wire::Start::Latest => Some(StartPosition::Latest),
        };
        Ok(Self {
            lag_max_micros: Some(options.lag_max_micros).filter(|micros| *micros != 0),
            file_options: options.file_options,
            mode: match known("mode", options.mode)? {
                wire::TableMode::Unspecified => None,
                wire::TableMode::Append => Some(TableMode::Append),
                wire::TableMode::Follow => Some(TableMode::Follow),
            },
            catalog: options.catalog.map(|catalog| IcebergCatalog {
                url: catalog.url,
                table: catalog.table,
                warehouse: non_empty(catalog.warehouse),
                connection: non_empty(catalog.connection),
            }),
            format: match known("format", options.format)? {
                wire::MessageFormat::Unspecified => None,
                wire::MessageFormat::Json => Some(MessageFormat::Json),
                wire::MessageFormat::Avro => Some(MessageFormat::Avro),
                wire::MessageFormat::Protobuf => Some(MessageFormat::Protobuf),
            },
            schema_registry: non_empty(options.schema_registry),
            envelope: match known("envelope", options.envelope)? {
                wire::Envelope::Unspecified => None,
                wire::Envelope::Debezium => Some(Envelope::Debezium),
            },
            start,
            consumer_group: non_empty(options.consumer_group),
            connection: non_empty(options.connection),
            sql: options.sql.map(|sql| {
                Box::new(SqlOptions {
                    table: non_empty(sql.table),
                    query: non_empty(sql.query),
                    cursor: non_empty(sql.cursor),
                    overlap_micros: sql.overlap_micros,
                    snapshot_every_micros: sql.snapshot_every_micros,
                })
            }),
            delete_percent_max: options.delete_percent_max,
            on_recreate: match known("on_recreate", options.on_recreate)? {
                wire::OnRecreate::Unspecified => None,
                wire::OnRecreate::Stop => Some(OnRecreate::Stop),
                wire::OnRecreate::Restart => Some(OnRecreate::Restart),
            },
        })
    }
}

impl From<SourceOptions> for v1::SourceOptions {
    fn from(options: SourceOptions) -> Self {
        let mode = match options.mode {
            None => wire::TableMode::Unspecified,
            Some(TableMode::Append) => wire::TableMode::Append,
            Some(TableMode::Follow) => wire::TableMode::Follow,
        };
        let format = match options.format {
            None => wire::MessageFormat::Unspecified,
            Some(MessageFormat::Json) => wire::MessageFormat::Json,
            Some(MessageFormat::Avro) => wire::MessageFormat::Avro,
            Some(MessageFormat::Protobuf) => wire::MessageFormat::Protobuf,
        };
        let envelope = match options.envelope {
            None => wire::Envelope::Unspecified,
            Some(Envelope::Debezium) => wire::Envelope::Debezium,
        };
        let (start, start_at_micros) = match options.start {
            None => (wire::Start::Unspecified, 0),
            Some(StartPosition::Earliest) => (wire::Start::Earliest, 0),
            Some(StartPosition::Latest) => (wire::Start::Latest, 0),
            Some(StartPosition::At(at)) => (wire::Start::Timestamp, at.micros()),
        };
        let on_recreate = match options.on_recreate {
            None => wire::OnRecreate::Unspecified,
            Some(OnRecreate::Stop) => wire::OnRecreate::Stop,
            Some(OnRecreate::Restart) => wire::OnRecreate::Restart,
        };
        Self {
            lag_max_micros: options.lag_max_micros.unwrap_or(0),
            file_options: options.file_options,
            mode: mode.into(),
            catalog: options.catalog.map(|catalog| wire::IcebergCatalog {
                url: catalog.url,
                table: catalog.table,
                warehouse: catalog.warehouse.unwrap_or_default(),
                connection: catalog.connection.unwrap_or_default(),
            }),
            format: format.into(),
            schema_registry: options.schema_registry.unwrap_or_default(),
            envelope: envelope.into(),
            start: start.into(),
            start_at_micros,
            consumer_group: options.consumer_group.unwrap_or_default(),
            connection: options.connection.unwrap_or_default(),
            on_recreate: on_recreate.into(),
            delete_percent_max: options.delete_percent_max,
            sql: options.sql.map(|sql| wire::Sql {
                table: sql.table.unwrap_or_default(),
                query: sql.query.unwrap_or_default(),
                cursor: sql.cursor.unwrap_or_default(),
                overlap_micros: sql.overlap_micros,
                snapshot_every_micros: sql.snapshot_every_micros,
            }),
        }
    }
}

impl From<MassDeletion> for v1::MassDeletion {
    fn from(deletion: MassDeletion) -> Self {
        let stage = match deletion.stage {
            DeletionStage::Unconfirmed => v1::mass_deletion::Stage::Unconfirmed,
            DeletionStage::Held => v1::mass_deletion::Stage::Held,
            DeletionStage::Approved => v1::mass_deletion::Stage::Approved,
            DeletionStage::Applied => v1::mass_deletion::Stage::Applied,
        };
        Self {
            rows: deletion.rows,
            view_rows: deletion.view_rows,
            at_micros: deletion.at.micros(),
            stage: stage.into(),
        }
    }
}

impl TryFrom<&v1::ReviewSourceRequest> for Decision {
    type Error = InvalidField;

    fn try_from(request: &v1::ReviewSourceRequest) -> Result<Self, InvalidField> {
        use v1::review_source_request::Decision as Wire;
        match known("decision", request.decision)? {
            Wire::Unspecified => Err(InvalidField::new("decision", "it is required")),
            Wire::ApproveDeletion => Ok(Self::ApproveDeletion),
            Wire::Reread => Ok(Self::Reread(RereadScope::Redeclared)),
            Wire::RereadAll => Ok(Self::Reread(RereadScope::Everything)),
            Wire::KeepHistory => Ok(Self::KeepHistory),
        }
    }
}

/// The enum value with this number.
fn known<T: TryFrom<i32>>(field: &str, number: i32) -> Result<T, InvalidField> {
    T::try_from(number).map_err(|_| InvalidField::new(field, format!("{number} is not a known value")))
}

fn non_empty(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}
