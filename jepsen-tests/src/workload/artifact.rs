//! Publishes model versions, each with a unique file, and downloads the file of every version at the end of the run.
//!
//! Until then a file is downloaded only once, right after it was published: a download can copy the file to the node that serves
//! it, which would hide missing replication.

use std::hash::{DefaultHasher, Hasher};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use covey_proto::v1;
use rand::Rng;

use super::{Workload, WorkloadKind, versions};
use crate::client::{CallError, Client};
use crate::history::{Call, OpResponse, Outcome};
use crate::waiting::pause;

/// Models per client. Their names spread them over the groups.
const MODELS: usize = 3;
/// The pause before each upload, which bounds the amount of stored data.
const INTERVAL: Duration = Duration::from_secs(1);
/// Padding of a file that fits in one chunk, and of a file that needs two, in bytes.
const SMALL: Range<usize> = 64..16_384;
const LARGE: Range<usize> = 1_100_000..1_200_000;
/// One in this many files is large.
const LARGE_EVERY: u64 = 64;
/// Retries that the requests of a client share on a healthy cluster, so that many lost files do not prolong a run.
const RETRIES: usize = 200;

/// The published files.
#[derive(Default)]
pub(super) struct Artifacts {
    published: AtomicU64,
}

#[tonic::async_trait]
impl Workload for Artifacts {
    async fn prepare(&self, client: &mut Client) -> Result<()> {
        let mut retries = Retries(RETRIES);
        for model in models(client) {
            while let Err(error) = client.create_model(&model).await {
                if !retries.take(client).await {
                    return Err(anyhow!("cannot create model `{model}`: {error:?}"));
                }
            }
        }
        Ok(())
    }

    async fn step(&self, client: &mut Client) -> bool {
        pause(INTERVAL).await;
        client.switch_node();
        let number = self.published.fetch_add(1, Ordering::Relaxed);
        let name = format!("model-{number}.json");
        let content = content(number, &mut client.rng);
        let call = Call::Publish {
            checksum: checksum(&content),
        };
        let called_us = client.now_us();
        let published = publish(client, &name, &content).await;
        let outcome = match &published {
            Ok(_) => Outcome::Ok {
                answer: OpResponse::Done,
            },
            Err(error) => error.clone().into_write_outcome(),
        };
        client.record(WorkloadKind::Artifact.name(), &name, call, called_us, outcome);
        match published {
            Ok(artifact) => download(client, &artifact, Call::Download).await,
            Err(_) => false,
        }
    }

    fn runs_during_turnover(&self) -> bool {
        true
    }

    async fn finish(&self, client: &mut Client) -> Result<()> {
        let mut retries = Retries(RETRIES);
        for artifact in registered(client).await? {
            while !download(client, &artifact, Call::FinalDownload).await && retries.take(client).await {}
        }
        Ok(())
    }
}

/// The number of remaining retries.
struct Retries(usize);

impl Retries {
    /// Backs off and switches nodes. Returns false if no retry is left.
    async fn take(&mut self, client: &mut Client) -> bool {
        if self.0 == 0 {
            return false;
        }
        self.0 -= 1;
        client.back_off().await;
        client.switch_node();
        true
    }
}

fn models(client: &Client) -> [String; MODELS] {
    std::array::from_fn(|index| format!("{}-{index}", client.name()))
}

/// A valid model file, padded with random whitespace so that it shares no chunk with another file.
fn content(number: u64, rng: &mut impl Rng) -> Vec<u8> {
    let sizes = if number.is_multiple_of(LARGE_EVERY) { LARGE } else { SMALL };
    let padding = rng.gen_range(sizes);
    let mut content = versions::linear_model().to_string().into_bytes();
    content.extend((0..padding).map(|_| b" \t\r\n"[rng.next_u32() as usize % 4]));
    content
}

/// Computed by the client, so that the check does not rely on the server's digests.
fn checksum(content: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(content);
    hasher.finish()
}

async fn publish(client: &mut Client, name: &str, content: &[u8]) -> Result<v1::Artifact, CallError> {
    // No version references a failed upload, whatever its outcome.
    let uploaded = client.upload(name, content).await;
    let artifact = uploaded.map_err(|error| CallError::NotDone(format!("upload: {error:?}")))?;
    let model = &models(client)[client.rng.gen_range(0..MODELS)];
    client.create_version(model, versions::spec(&artifact)).await?;
    Ok(artifact)
}

/// Downloads a file from a random node and records the result. Returns whether the download completed.
async fn download(client: &mut Client, artifact: &v1::Artifact, call: Call) -> bool {
    client.switch_node();
    let called_us = client.now_us();
    let outcome = match client.download(artifact).await {
        Ok(content) => Outcome::Ok {
            answer: OpResponse::File {
                checksum: checksum(&content),
            },
        },
        Err(error) => error.into_read_outcome(),
    };
    let completed = matches!(outcome, Outcome::Ok { .. });
    client.record(
        WorkloadKind::Artifact.name(),
        &artifact.name,
        call,
        called_us,
        outcome,
    );
    completed
}

/// The files of all versions of a client's models, including versions whose creation was never acknowledged.
async fn registered(client: &mut Client) -> Result<Vec<v1::Artifact>> {
    let mut retries = Retries(RETRIES);
    let mut artifacts = Vec::new();
    for model in models(client) {
        let mut number = 1;
        loop {
            match client.get_version(&model, number).await {
                Ok(version) => {
                    let spec = version
                        .spec
                        .with_context(|| format!("{model}@{number} has no spec"))?;
                    artifacts.extend(spec.artifacts);
                    number += 1;
                }
                Err(CallError::Missing) => break,
                Err(_) if retries.take(client).await => {}
                Err(error) => return Err(anyhow!("cannot read {model}@{number} after recovery: {error:?}")),
            }
        }
    }
    Ok(artifacts)
}
