//! Encryption at rest, which is unlocked before anything else is opened. When the operator rotates the key, the data keys are
//! rewrapped and existing data is re-encrypted with a new data key.

use std::time::Duration;

use anyhow::Context as _;
use covey_runtime::config::{Config, KeySource};
use covey_runtime::context::Context;
use covey_runtime::error::chain;
use covey_runtime::identity::DataDir;
use covey_runtime::supervisor::RootSupervisor;
use covey_storage::{Encryption, Error, Keyring, OperatorKey};
use tokio::sync::oneshot;

/// The subdirectories that hold user data.
const STORES: [&str; 4] = ["raft", "state", "artifacts", "snapshots"];

/// How often to check for a newer data key.
const REKEY_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The delay before re-encryption is retried. Each attempt may rewrite entire databases.
const RETRY_AFTER: Duration = Duration::from_secs(3_600);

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
            watch_key(context.clone(), source.clone(), period, keyring.clone())
        });
    }
    let context = context.clone();
    let keyring = keyring.clone();
    root.run("older keys", move || reencrypt(context.clone(), keyring.clone()));
}

async fn watch_key(context: Context, source: KeySource, period: Duration, keyring: Keyring) {
    // The keys have just been read.
    let mut task = context.periodic("keys", period).delayed();
    loop {
        task.tick().await;
        match source.read().await {
            Ok(keys) => rewrap(keyring.clone(), keys).await,
            Err(error) => {
                task.fail();
                tracing::warn!(
                    error = chain(&error),
                    "cannot reload the key; this node will need it at its next start"
                );
            }
        }
    }
}

/// Rewrites every file that uses an older data key, once per new key, so that one file that stays unchanged does not cause
/// endless rewrites of the others.
async fn reencrypt(context: Context, keyring: Keyring) {
    let mut task = context.periodic("older keys", REKEY_CHECK_INTERVAL);
    let mut renewed = None;
    loop {
        task.tick().await;
        let newest = keyring.newest();
        if newest == renewed {
            continue;
        }
        count_older_key_bytes(&context, &keyring).await;
        context.artifacts.renew_keys().await;
        match context.groups.host().reencrypt().await {
            Ok(()) => renewed = newest,
            Err(error) => {
                task.fail();
                tracing::warn!(
                    error = chain(&error),
                    "files still have an older data key; will retry"
                );
                task.postpone(RETRY_AFTER);
            }
        }
        count_older_key_bytes(&context, &keyring).await;
    }
}

/// Counts the bytes with older data keys. This opens every file.
async fn count_older_key_bytes(context: &Context, keyring: &Keyring) {
    let stores = STORES.map(|store| context.config.store_path(store));
    let keyring = keyring.clone();
    let measured = covey_runtime::blocking::spawn(move || {
        let stores = stores.iter().filter(|store| store.exists());
        stores
            .map(|store| keyring.old_key_bytes(store))
            .sum::<std::io::Result<u64>>()
    });
    match measured.await {
        Ok(Ok(bytes)) => context.metrics.older_key_bytes.set(bytes.cast_signed()),
        Ok(Err(error)) => tracing::warn!(%error, "bytes with older keys could not be counted"),
        Err(error) => tracing::warn!(%error, "bytes with older keys could not be counted"),
    }
}

async fn rewrap(keyring: Keyring, keys: Vec<OperatorKey>) {
    let Some(key) = keys.into_iter().next() else {
        return;
    };
    let present = key.id();
    let former = keyring.wrapped_by();
    let wrapped = covey_runtime::blocking::spawn(move || keyring.rotate(&key)).await;
    match wrapped {
        Ok(Ok(false)) => {}
        Ok(Ok(true)) => {
            tracing::info!(%former, %present, "the data keys are wrapped by the new key; the previous one is no longer needed");
        }
        Ok(Err(error)) => {
            tracing::error!(error = chain(&error), %present, "the data keys could not be wrapped by the new key")
        }
        Err(error) => tracing::error!(%error, "the data keys could not be wrapped by the new key"),
    }
}
