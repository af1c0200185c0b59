//! Encryption at rest: opened before anything else is. When the operator brings another key, the data keys are wrapped anew, and what was
//! written before gets a new data key.

use std::time::Duration;

use anyhow::Context as _;
use covey_runtime::config::{Config, KeySource};
use covey_runtime::context::Context;
use covey_runtime::error::chain;
use covey_runtime::identity::DataDir;
use covey_runtime::supervisor::RootSupervisor;
use covey_storage::{Encryption, Error, Keyring, OperatorKey};
use tokio::sync::oneshot;
use tokio::time::{Instant, MissedTickBehavior, interval, interval_at};

/// The directories of the data directory that hold users' data.
const STORES: [&str; 4] = ["raft", "state", "artifacts", "snapshots"];

/// How often it is looked whether there is a newer data key.
const RENEW_EVERY: Duration = Duration::from_secs(5);
/// When it is tried again to write files anew. Each attempt may write whole databases.
const RETRY_AFTER: Duration = Duration::from_secs(3_600);

/// Opens the encryption of the data directory with the operator's keys. The first time that there is one, this encrypts what is there.
pub(super) async fn unlock(config: &Config, data: &DataDir) -> anyhow::Result<Encryption> {
    let keys = match &config.key {
        Some(source) => {
            let keys = source.read().await?;
            data.note_encrypted()?;
            keys
        }
        None => Vec::new(),
    };
    let directory = config.data_dir.clone();
    let (done, opened) = oneshot::channel();
    // Not a thread of the runtime: a node that is told to stop would wait for it. It may end at any point.
    std::thread::spawn(move || done.send(covey_storage::unlock(&directory, &STORES, &keys)));
    let opened = opened.await.context("encryption was not opened")?;
    opened.map_err(|error| {
        let advice = if matches!(error, Error::Locked { .. }) {
            "the data of this node is encrypted; give its key with --key-file, --key-command or COVEY_DISK_KEY"
        } else {
            "cannot open the encryption of the data directory"
        };
        anyhow::Error::new(error).context(advice)
    })
}

/// Looks for another key of the operator while the node runs, and writes anew what is encrypted with older data keys.
pub(super) fn keep_wrapped(context: &Context, root: &RootSupervisor, encryption: &Encryption) {
    let (Some(source), Some(keyring)) = (&context.config.key, encryption.keyring()) else {
        return;
    };
    if let Some(every) = source.look_every() {
        let (source, keyring) = (source.clone(), keyring.clone());
        root.run("keys", move || look(source.clone(), every, keyring.clone()));
    }
    let (context, keyring) = (context.clone(), keyring.clone());
    root.run("older keys", move || renew(context.clone(), keyring.clone()));
}

async fn look(source: KeySource, every: Duration, keyring: Keyring) {
    // The keys have just been read.
    let mut ticks = interval_at(Instant::now() + every, every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        match source.read().await {
            Ok(keys) => wrap(keyring.clone(), keys).await,
            Err(error) => {
                tracing::warn!(
                    error = chain(&error),
                    "the key cannot be read again; this node will need it at its next start"
                );
            }
        }
    }
}

/// Writes every file anew that is encrypted with an older data key than new files are, once for each new key: a file that stays as it is
/// must not cause that all others are written again and again.
async fn renew(context: Context, keyring: Keyring) {
    let (mut looks, mut renewed) = (interval(RENEW_EVERY), None);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        let newest = keyring.newest();
        if newest == renewed {
            continue;
        }
        measure(&context, &keyring).await;
        context.artifacts.renew_keys().await;
        match context.groups.host().renew_keys().await {
            Ok(()) => renewed = newest,
            Err(error) => {
                tracing::warn!(
                    error = chain(&error),
                    "files still have an older data key; it is tried again"
                );
                looks.reset_after(RETRY_AFTER);
            }
        }
        measure(&context, &keyring).await;
    }
}

/// Counts the bytes with older data keys. That opens every file.
async fn measure(context: &Context, keyring: &Keyring) {
    let stores = STORES.map(|store| context.config.store_path(store));
    let keyring = keyring.clone();
    let measured = tokio::task::spawn_blocking(move || {
        let stores = stores.iter().filter(|store| store.exists());
        stores
            .map(|store| keyring.older_bytes(store))
            .sum::<std::io::Result<u64>>()
    });
    match measured.await {
        Ok(Ok(bytes)) => context.metrics.older_key_bytes.set(bytes.cast_signed()),
        Ok(Err(error)) => tracing::warn!(%error, "bytes with older keys could not be counted"),
        Err(error) => tracing::warn!(%error, "bytes with older keys could not be counted"),
    }
}

async fn wrap(keyring: Keyring, keys: Vec<OperatorKey>) {
    let Some(key) = keys.into_iter().next() else {
        return;
    };
    let present = key.id();
    let former = keyring.wrapped_by();
    let wrapped = tokio::task::spawn_blocking(move || keyring.rotate(&key)).await;
    match wrapped {
        Ok(Ok(false)) => {}
        Ok(Ok(true)) => {
            tracing::info!(%former, %present, "the data keys are wrapped by the new key; the former one is not needed any more");
        }
        Ok(Err(error)) => {
            tracing::error!(error = chain(&error), %present, "the data keys could not be wrapped by the new key")
        }
        Err(error) => tracing::error!(%error, "the data keys could not be wrapped by the new key"),
    }
}
