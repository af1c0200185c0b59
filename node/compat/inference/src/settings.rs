//! Server metadata, and stubs for unsupported Triton settings.

use std::collections::BTreeMap;

use covey_proto::inference::log_settings_response::SettingValue;
use covey_proto::inference::log_settings_response::setting_value::ParameterChoice;
use covey_proto::inference::{
    LogSettingsResponse, ServerMetadataResponse, TraceSettingResponse, trace_setting_response,
};
use tonic::Status;
use tracing::level_filters::LevelFilter;

/// The protocol extensions that Covey fully supports.
const EXTENSIONS: [&str; 7] = [
    "classification",
    "model_repository",
    "model_repository(unload_dependents)",
    "model_configuration",
    "binary_tensor_data",
    "parameters",
    "statistics",
];

/// The name, the version and the extensions of the server.
pub(super) fn server() -> ServerMetadataResponse {
    ServerMetadataResponse {
        name: "covey".to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        extensions: EXTENSIONS.map(str::to_owned).to_vec(),
    }
}

/// Rejects any settings change.
pub(super) fn reject_changes<'a>(mut names: impl Iterator<Item = &'a String>) -> Result<(), Status> {
    match names.next() {
        None => Ok(()),
        Some(name) => Err(Status::unimplemented(format!(
            "setting '{name}' can not be updated through network protocol"
        ))),
    }
}

/// The trace settings. Triton tracing is always off.
pub(super) fn trace() -> TraceSettingResponse {
    let settings = [
        ("trace_level", "OFF"),
        ("trace_rate", "0"),
        ("trace_count", "0"),
        ("log_frequency", "0"),
        ("trace_file", ""),
        ("trace_mode", "triton"),
    ];
    let setting = |(name, value): (&str, &str)| {
        let value = vec![value.to_owned()];
        (name.to_owned(), trace_setting_response::SettingValue { value })
    };
    TraceSettingResponse {
        settings: settings.into_iter().map(setting).collect(),
    }
}

/// The node's log settings.
pub(super) fn log() -> LogSettingsResponse {
    let level = LevelFilter::current();
    let verbose = u32::from(level >= LevelFilter::DEBUG) + u32::from(level >= LevelFilter::TRACE);
    let settings = [
        ("log_file", ParameterChoice::StringParam(String::new())),
        ("log_info", ParameterChoice::BoolParam(level >= LevelFilter::INFO)),
        (
            "log_warning",
            ParameterChoice::BoolParam(level >= LevelFilter::WARN),
        ),
        (
            "log_error",
            ParameterChoice::BoolParam(level >= LevelFilter::ERROR),
        ),
        ("log_verbose_level", ParameterChoice::Uint32Param(verbose)),
        ("log_format", ParameterChoice::StringParam("ISO8601".to_owned())),
    ];
    let setting = |(name, choice): (&str, ParameterChoice)| {
        let parameter_choice = Some(choice);
        (name.to_owned(), SettingValue { parameter_choice })
    };
    let settings: BTreeMap<String, SettingValue> = settings.into_iter().map(setting).collect();
    LogSettingsResponse { settings }
}

/// The error for shared memory registration.
pub(super) fn no_shared_memory() -> Status {
    Status::unimplemented("shared memory is not supported: send the tensors in the request")
}

/// Rejects a query for a named region, because none exist.
pub(super) fn no_region(name: &str) -> Result<(), Status> {
    match name {
        "" => Ok(()),
        name => Err(Status::not_found(format!(
            "Unable to find shared memory region: '{name}'"
        ))),
    }
}
