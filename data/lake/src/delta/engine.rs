//! Runs Delta Kernel on a blocking thread, with the table's directory as its only storage.

use std::sync::Arc;

use covey_files::FileReadError;
use covey_sources::store::{DELTA_LOG, Store};
use delta_kernel::schema::SchemaRef;
use delta_kernel::{
    Engine, EngineData, EvaluationHandler, FileDataReadResultIterator, FileMeta, FileSize, JsonHandler,
    KernelError, KernelResult, KernelResultIteratorStatic, ParquetFooter, ParquetHandler, PredicateRef,
    StorageHandler,
};
use delta_kernel_default_engine::executor::TaskExecutor;
use delta_kernel_default_engine::{DefaultEngine, DefaultEngineBuilder};
use futures::future::BoxFuture;
use tokio::runtime::{EnterGuard, Handle};
use url::Url;

use super::object_adapter::ObjectAdapter;

/// The URL under which the kernel sees every table. Its paths are those of the [`Store`].
pub(super) const ROOT: &str = "table://delta/";
/// The maximum number of log files that are read at a time.
const OPEN_FILES_MAX: std::num::NonZeroUsize = std::num::NonZeroUsize::new(16).expect("it is not zero");

/// Runs work that uses the kernel.
pub(super) async fn run<T: Send + 'static>(
    store: &Arc<Store>,
    work: impl FnOnce(&dyn Engine) -> KernelResult<T> + Send + 'static,
) -> Result<T, FileReadError> {
    let engine = DefaultEngineBuilder::new(Arc::new(ObjectAdapter(Arc::clone(store))))
        .with_task_executor(Arc::new(CurrentThread(Handle::current())))
        .with_buffer_size(OPEN_FILES_MAX)
        .build();
    let done = tokio::task::spawn_blocking(move || work(&ConfinedEngine(engine))).await;
    done.map_err(KernelError::join_failure)
        .flatten()
        .map_err(|error| {
            let error = error.without_backtrace();
            let reason = match error {
                KernelError::Generic(message) => message.clone(),
                other => other.to_string(),
            };
            let hint = match error {
                KernelError::Unsupported(_) => {
                    "write its rows to a table without that feature, or to Parquet files"
                }
                _ => "check that the table opens elsewhere",
            };
            let reason = reason.replace(ROOT, "");
            let message = format!("the Delta table `{}` cannot be read: {reason}", store.directory);
            FileReadError::new(message, hint)
        })
}

/// The kernel's URL for a relative path without special characters.
pub(super) fn url(path: &str) -> KernelResult<Url> {
    Url::parse(&format!("{ROOT}{path}")).map_err(KernelError::generic)
}

/// Whether a URL is in the table's directory.
pub(super) fn is_inside(url: &Url) -> bool {
    url.as_str().starts_with(ROOT)
}

/// Polls the kernel's futures on the calling thread, so that decoding does not occupy the runtime's workers.
#[derive(Debug)]
struct CurrentThread(Handle);

impl TaskExecutor for CurrentThread {
    type Guard<'a> = EnterGuard<'a>;

    fn block_on<T>(&self, task: T) -> T::Output
    where
        T: Future + Send + 'static,
        T::Output: Send + 'static,
    {
        self.0.block_on(task)
    }

    fn spawn<F>(&self, task: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.0.spawn(task);
    }

    fn spawn_blocking<T, R>(&self, task: T) -> BoxFuture<'_, KernelResult<R>>
    where
        T: FnOnce() -> R + Send + 'static,
        R: Send + 'static,
    {
        let task = self.0.spawn_blocking(task);
        Box::pin(async move { task.await.map_err(KernelError::join_failure) })
    }

    fn enter(&self) -> EnterGuard<'_> {
        self.0.enter()
    }
}

/// The default engine, which by itself would fetch a checkpoint's sidecar file from any HTTP URL that the log names.
struct ConfinedEngine(DefaultEngine<CurrentThread>);

impl Engine for ConfinedEngine {
    fn evaluation_handler(&self) -> Arc<dyn EvaluationHandler> {
        self.0.evaluation_handler()
    }

    fn storage_handler(&self) -> Arc<dyn StorageHandler> {
        self.0.storage_handler()
    }

    fn json_handler(&self) -> Arc<dyn JsonHandler> {
        self.0.json_handler()
    }

    fn parquet_handler(&self) -> Arc<dyn ParquetHandler> {
        Arc::new(ConfinedParquet(self.0.parquet_handler()))
    }
}

struct ConfinedParquet(Arc<dyn ParquetHandler>);

impl ParquetHandler for ConfinedParquet {
    fn read_parquet_files(
        &self,
        files: &[FileMeta],
        physical_schema: SchemaRef,
        predicate: Option<PredicateRef>,
    ) -> KernelResult<FileDataReadResultIterator> {
        let files: Vec<FileMeta> = files.iter().map(confine).collect::<KernelResult<_>>()?;
        self.0.read_parquet_files(&files, physical_schema, predicate)
    }

    fn write_parquet_file(
        &self,
        _location: Url,
        _data: KernelResultIteratorStatic<Box<dyn EngineData>>,
    ) -> KernelResult<FileSize> {
        Err(KernelError::unsupported("tables are read-only"))
    }

    fn read_parquet_footer(&self, file: &FileMeta) -> KernelResult<ParquetFooter> {
        self.0.read_parquet_footer(&confine(file)?)
    }
}

/// Only a sidecar can have an absolute URL, and the protocol requires it to be in the table's own log.
fn confine(file: &FileMeta) -> KernelResult<FileMeta> {
    let mut file = file.clone();
    if !is_inside(&file.location) {
        let name = file.location.path().rsplit('/').next().unwrap_or_default();
        file.location = url(&format!("{DELTA_LOG}/_sidecars/{name}"))?;
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sidecar_is_read_from_the_log_whatever_its_url() {
        let sidecar = |url: &str| {
            confine(&FileMeta::new(url.parse().unwrap(), 0, 1))
                .unwrap()
                .location
        };
        let expected = url("_delta_log/_sidecars/a.parquet").unwrap();
        assert_eq!(sidecar(expected.as_str()), expected);
        assert_eq!(sidecar("s3://other/_delta_log/_sidecars/a.parquet"), expected);
        assert_eq!(
            sidecar("https://other.invalid/a.parquet?X-Amz-Signature=0"),
            expected
        );
    }
}
