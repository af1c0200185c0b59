//! Validates the options of a source.

use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{check_label, check_limit, check_name, check_text, ensure};
use covey_state::rows::source::{Source, SourceOptions, SqlOptions, TableMode};
use covey_state::{ClusterFeature, ClusterVersion};

/// Maximum number of file options.
const FILE_OPTIONS_MAX: usize = 32;
/// The smallest `lag_max`, in microseconds.
const LAG_MICROS_MIN: i64 = 1_000_000;
/// The smallest `overlap` and `snapshot_every`, in microseconds.
const INTERVAL_MICROS_MIN: i64 = 1_000_000;
/// Maximum length of a query, in bytes.
const QUERY_BYTES_MAX: usize = 64 << 10;

/// Rejects options that are malformed, or that do not apply to the source's kind.
pub(super) fn check(source: &Source, version: ClusterVersion) -> Result<(), Rejection> {
    check_kind(source, version)?;
    let options = &source.options;
    if let Some(micros) = options.lag_max_micros {
        ensure(micros >= LAG_MICROS_MIN, "lag_max", || {
            format!("{micros} microseconds is less than a second")
        })?;
    }
    if let Some(percent) = options.delete_percent_max {
        ensure(percent <= 100, "delete_percent_max", || {
            format!("{percent} is not from 0 to 100")
        })?;
        ensure(source.compares_rows(), "delete_percent_max", || {
            "it applies only to databases, and to tables with `mode: follow`".to_owned()
        })?;
    }
    check_limit(options.file_options.len(), FILE_OPTIONS_MAX, "file options")?;
    for (name, value) in &options.file_options {
        check_label("file_options", name)?;
        check_text("file_options", value)?;
    }
    let catalog = options.catalog.as_ref();
    let sql = options.sql.as_deref();
    sql.map_or(Ok(()), |sql| check_sql(options, sql))?;
    let texts = [
        ("table", sql.and_then(|it| it.table.as_ref())),
        ("cursor", sql.and_then(|it| it.cursor.as_ref())),
        ("schema_registry", options.schema_registry.as_ref()),
        ("consumer_group", options.consumer_group.as_ref()),
        ("catalog.url", catalog.map(|it| &it.url)),
        ("catalog.table", catalog.map(|it| &it.table)),
        ("catalog.warehouse", catalog.and_then(|it| it.warehouse.as_ref())),
    ];
    for (field, text) in texts {
        let Some(text) = text else { continue };
        ensure(!text.is_empty(), field, || "it must not be empty".to_owned())?;
        check_text(field, text)?;
    }
    let connections = [
        ("connection", options.connection.as_ref()),
        (
            "catalog.connection",
            catalog.and_then(|it| it.connection.as_ref()),
        ),
    ];
    for (field, name) in connections {
        name.map_or(Ok(()), |name| check_name(field, name))?;
    }
    Ok(())
}

fn check_sql(options: &SourceOptions, sql: &SqlOptions) -> Result<(), Rejection> {
    ensure(sql.table.is_some() != sql.query.is_some(), "table", || {
        "set either `table` or `query`".to_owned()
    })?;
    check_limit(
        sql.query.as_ref().map_or(0, String::len),
        QUERY_BYTES_MAX,
        "bytes in a query",
    )?;
    ensure(options.catalog.is_none(), "catalog", || {
        "it does not apply to a database".to_owned()
    })?;
    let mode = sql.cursor.is_none().then_some(TableMode::Follow);
    ensure(options.mode == mode, "cursor", || {
        "set either `cursor` to read changed rows, or `mode: follow` to compare all rows at every poll"
            .to_owned()
    })?;
    for (field, micros) in [
        ("overlap", sql.overlap_micros),
        ("snapshot_every", sql.snapshot_every_micros),
    ] {
        let Some(micros) = micros else { continue };
        ensure(sql.cursor.is_some(), field, || "it needs a `cursor`".to_owned())?;
        ensure(micros >= INTERVAL_MICROS_MIN, field, || {
            format!("{micros} microseconds is less than a second")
        })?;
    }
    Ok(())
}

fn check_kind(source: &Source, version: ClusterVersion) -> Result<(), Rejection> {
    let options = &source.options;
    let for_files = [
        (
            "file_options",
            version.lacks(ClusterFeature::ValueConversion) && !options.file_options.is_empty(),
        ),
        ("mode", options.mode.is_some()),
        ("catalog", options.catalog.is_some()),
    ];
    let for_topics = [
        ("format", options.format.is_some()),
        ("schema_registry", options.schema_registry.is_some()),
        ("envelope", options.envelope.is_some()),
        ("start", options.start.is_some()),
        ("consumer_group", options.consumer_group.is_some()),
        (
            "connection",
            options.connection.is_some() && options.sql.is_none(),
        ),
        ("on_recreate", options.on_recreate.is_some()),
    ];
    let (foreign, kind) = if source.is_topic() {
        (for_files.as_slice(), "files and tables")
    } else {
        (for_topics.as_slice(), "Kafka topics")
    };
    foreign.iter().try_for_each(|(field, is_set)| {
        ensure(!is_set, field, || {
            format!("it applies only to {kind}, not to `{}`", source.from)
        })
    })
}
