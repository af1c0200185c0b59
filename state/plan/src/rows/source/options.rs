//! Validates the options of a source.

use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{check_label, check_limit, check_name, check_text, ensure};
use covey_state::rows::source::Source;
use covey_state::{ClusterFeature, ClusterVersion};

/// Maximum number of file options.
const FILE_OPTIONS_MAX: usize = 32;
/// The smallest `lag_max`, in microseconds.
const LAG_MICROS_MIN: i64 = 1_000_000;

/// Rejects options that are malformed, or that do not apply to the source's kind.
pub(super) fn check(source: &Source, version: ClusterVersion) -> Result<(), Rejection> {
    check_kind(source, version)?;
    let options = &source.options;
    if let Some(micros) = options.lag_max_micros {
        ensure(micros >= LAG_MICROS_MIN, "lag_max", || {
            format!("{micros} microseconds is less than a second")
        })?;
    }
    check_limit(options.file_options.len(), FILE_OPTIONS_MAX, "file options")?;
    for (name, value) in &options.file_options {
        check_label("file_options", name)?;
        check_text("file_options", value)?;
    }
    let catalog = options.catalog.as_ref();
    let texts = [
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
        ("connection", options.connection.is_some()),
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
