//! Encryption at rest, which is unlocked before anything else is opened. When the operator rotates the key, the data keys are
//! rewrapped and existing data is re-encrypted with a new data key.

use std::time::Duration;

use anyhow::Context as _;
use covey_proto::retry::RetryPolicy;
use covey_runtime::config::{Config, KeySource};
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::identity::DataDir;
use covey_runtime::periodic::NextPass;
use covey_runtime::supervisor::RootSupervisor;
use covey_storage::{Encryption, Error, KeyId, Keyring};
use futures::future::BoxFuture;
use tokio::sync::oneshot;

/// The subdirectories that hold user data.
const STORES: [&str; 4] = ["raft", "state", "artifacts", "snapshots"];

/// How often to check for a newer data key.
const REKEY_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The delay before re-encryption is retried. Each attempt may rewrite entire databases.
const RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_secs(3_600));

/// Unlocks the data directory with the operator's keys. The first time a key is given, this encrypts the existing data.
pub(super) async fn unlock(config: &Config, data: &DataDir) -> anyhow::Result<Encryption> {
    let keys = match &config.key {
        Some(source) => {
            let keys = source.read().await?;
            data.mark_encrypted()?;
            keys
        }
        None => Vec::new(),
    };
    let directory = config.data_dir.clone();
    let (done, opened) = oneshot::channel();
    // Not a runtime thread, because shutdown would wait for it. It can be interrupted at any point.
    std::thread::spawn(move || done.send(covey_storage::unlock(&directory, &STORES, &keys)));
    let opened = opened.await.context("the unlock thread exited unexpectedly")?;
    opened.map_err(|error| {
        let hint = if matches!(error, Error::Locked { .. }) {
            "the data of this node is encrypted; give its key with --key-file, --key-command or COVEY_DISK_KEY"
        } else {
            "cannot unlock the data directory"
        };
        anyhow::Error::new(error).context(hint)
    })
}

/// Watches for a new operator key, and re-encrypts data that uses older data keys.
pub(super) fn spawn_key_rotation(context: &Context, root: &RootSupervisor, encryption: &Encryption) {
    let (Some(source), Some(keyring)) = (&context.config.key, encryption.keyring()) else {
        return;
    };
    if let Some(period) = source.poll_interval() {
        let context = context.clone();
        let source = source.clone();
        let keyring = keyring.clone();
        root.run("keys", move || {
            watch_key(&context, source.clone(), period, keyring.clone())
        });
    }
    let context = context.clone();
    let keyring = keyring.clone();
    root.run("older keys", move || reencrypt(context.clone(), keyring.clone()));
}

fn watch_key(
    context: &Context,
    source: KeySource,
    period: Duration,
    keyring: Keyring,
) -> BoxFuture<'static, ()> {
    // The keys have just been read.
    let task = context.periodic("keys", period).delayed();
    task.run((source, keyring), |(source, keyring)| {
        Box::pin(rewrap(source, keyring))
    })
}

/// Reloads the operator's key, and wraps the data keys with it if it has changed.
async fn rewrap(source: &KeySource, keyring: &Keyring) -> Result<(), Failure> {
    let keys = source
        .read()
        .await
        .map_err(|failure| Failure::internal("reloading the key for the next start", failure))?;
    let Some(key) = keys.into_iter().next() else {
        return Ok(());
    };
    let present = key.id();
    let former = keyring.wrapped_by();
    let keyring = keyring.clone();
    let what = format!("wrapping the data keys with the key {present}");
    let wrapped = covey_runtime::blocking::spawn(move || keyring.rotate(&key)).await;
    let wrapped = wrapped.map_err(|error| Failure::internal(&what, error))?;
    if wrapped.map_err(|error| Failure::internal(&what, error))? {
        tracing::info!(%former, %present, "the data keys are wrapped by the new key; the previous one is no longer needed");
    }
    Ok(())
}

fn reencrypt(context: Context, keyring: Keyring) -> BoxFuture<'static, ()> {
    let task = context.periodic("older keys", REKEY_CHECK_INTERVAL);
    let reencryption = Reencryption {
        context,
        keyring,
        renewed_chunks: None,
        renewed: None,
        counted: None,
    };
    task.run_paced(reencryption, |reencryption, next| {
        Box::pin(reencryption.pass(next))
    })
}

/// Rewrites every file that uses an older data key, once per new key, so that one file that stays unchanged does not cause
/// endless rewrites of the others.
struct Reencryption {
    context: Context,
    keyring: Keyring,
    /// The data key with which the artifact chunks were last rewritten.
    renewed_chunks: Option<KeyId>,
    /// The data key with which the databases were last rewritten.
    renewed: Option<KeyId>,
    /// The data key after whose rewrite the remaining bytes were last counted.
    counted: Option<KeyId>,
}

impl Reencryption {
    async fn rewrite_chunks(&mut self, newest: Option<KeyId>) -> Result<(), Failure> {
        if newest != self.renewed_chunks {
            self.context.artifacts.renew_keys().await?;
            self.renewed_chunks = newest;
        }
        Ok(())
    }

    async fn rewrite_databases(&mut self, newest: Option<KeyId>) -> Result<(), Failure> {
        if newest != self.renewed {
            self.context.groups.host().reencrypt().await?;
            self.renewed = newest;
        }
        Ok(())
    }

    async fn pass(&mut self, next: &mut NextPass) -> Result<(), Failure> {
        let newest = self.keyring.newest();
        let mut result = Ok(());
        if newest != self.renewed_chunks || newest != self.renewed {
            let counted = self.count_older_key_bytes().await;
            let chunks = self.rewrite_chunks(newest).await;
            let databases = self.rewrite_databases(newest).await;
            let rewritten = chunks.and(databases);
            if rewritten.is_err() {
                next.after(RETRY.backoff().next_delay());
            }
            self.counted = None;
            result = rewritten.and(counted);
        }
        if newest != self.counted {
            let counted = self.count_older_key_bytes().await;
            if counted.is_ok() {
                self.counted = newest;
            }
            result = result.and(counted);
        }
        result
    }

    /// Counts the bytes with older data keys. This opens every file.
    async fn count_older_key_bytes(&self) -> Result<(), Failure> {
        let stores = STORES.map(|store| self.context.config.store_path(store));
        let keyring = self.keyring.clone();
        let measured = covey_runtime::blocking::spawn(move || {
            let stores = stores.iter().filter(|store| store.exists());
            stores
                .map(|store| keyring.old_key_bytes(store))
                .sum::<std::io::Result<u64>>()
        });
        let what = "counting the bytes with older keys";
        let measured = measured.await.map_err(|error| Failure::internal(what, error))?;
        let bytes = measured.map_err(|error| Failure::internal(what, error))?;
        self.context.metrics.older_key_bytes.set(bytes.cast_signed());
        Ok(())
    }
}
