//! The tracing subscriber: the process's only global besides the fail points.

mod legacy_targets;
mod lines;

use anyhow::anyhow;
use covey_runtime::config::{Config, LogFormat};
use covey_runtime::recent_log::RecentLog;
use tracing_subscriber::fmt::time::SystemTime;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, fmt, registry};

use lines::IndentingWriter;

/// Logs to stderr as configured and retains recent lines. Does not replace an existing subscriber.
pub(super) fn install(config: &Config) -> anyhow::Result<()> {
    // Delta Kernel logs every snapshot, and errors that sources handle. A filter that names it overrides this.
    let directives = legacy_targets::translate(&config.log_filter);
    let filter = EnvFilter::try_new(format!("delta_kernel=off,{directives}"))
        .map_err(|error| anyhow!("log-filter `{}` is invalid: {error}", config.log_filter))?;
    let subscriber = registry().with(filter).with(RecentLog);
    let lines = fmt::layer()
        .with_writer(|| IndentingWriter(std::io::stderr()))
        .with_timer(SystemTime);
    let installed = match config.log_format {
        LogFormat::Text => subscriber.with(lines.with_ansi(false)).try_init(),
        LogFormat::Json => subscriber.with(lines.json().flatten_event(true)).try_init(),
    };
    if let Err(error) = installed {
        tracing::debug!(%error, "a subscriber is already installed");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{self, Write};
    use std::sync::Arc;

    use covey_runtime::config::Options;
    use parking_lot::Mutex;

    use super::*;

    #[derive(Clone, Default)]
    struct CapturedOutput(Arc<Mutex<Vec<u8>>>);

    impl Write for CapturedOutput {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// The log output for one message of the consensus library and one of the node.
    fn capture_log(log_filter: Option<&str>) -> String {
        let options = Options {
            log_filter: log_filter.map(str::to_owned),
            ..Options::default()
        };
        let config = Config::resolve(options).unwrap();
        let lines = CapturedOutput::default();
        let writer = lines.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_env_filter(EnvFilter::try_new(legacy_targets::translate(&config.log_filter)).unwrap())
            .with_writer(move || writer.clone())
            .finish();
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!(target: "openraft::engine", "an inner message");
            tracing::info!("ready");
        });
        let lines = lines.0.lock();
        String::from_utf8(lines.clone()).unwrap()
    }

    #[test]
    fn consensus_library_logs_are_opt_in() {
        let by_default = capture_log(None);
        assert!(
            by_default.contains("ready") && !by_default.contains("inner"),
            "{by_default}"
        );
        let verbose = capture_log(Some("info"));
        assert!(
            verbose.contains("ready") && verbose.contains("inner"),
            "{verbose}"
        );
    }
}
