//! Reads a Kafka topic by partition and offset. No consumer group is used: the caller tracks offsets.
//!
//! Authenticates with the `COVEY_KAFKA_USERNAME` and `COVEY_KAFKA_PASSWORD` environment variables, using the SASL mechanism in
//! `COVEY_KAFKA_MECHANISM`. `COVEY_KAFKA_CA` names the CA bundle for TLS brokers.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use covey_files::FileReadError;
use covey_files::address::TopicName;
use covey_state::Timestamp;
use rskafka::BackoffConfig;
use rskafka::client::error::{Error, ProtocolError};
use rskafka::client::partition::{OffsetAt, PartitionClient, UnknownTopicHandling};
use rskafka::client::{Client, ClientBuilder, Credentials, SaslConfig};

use crate::message::Message;

/// How long a request is retried, and its overall timeout.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The fetch size, and a fallback for when that holds no complete message batch.
const FETCH_BYTES: [i32; 2] = [256 << 10, 16 << 20];

/// A connection to the brokers of a topic.
#[derive(Debug)]
pub struct Topic {
    client: Client,
    name: String,
}

/// One partition.
#[derive(Debug)]
pub struct Partition(PartitionClient);

impl Topic {
    /// Connects to one of the brokers.
    ///
    /// # Errors
    /// If no broker responds or authentication fails.
    pub async fn connect(name: &TopicName) -> Result<Self, FileReadError> {
        let backoff = BackoffConfig {
            deadline: Some(RETRY_TIMEOUT),
            ..BackoffConfig::default()
        };
        let mut builder = ClientBuilder::new(name.brokers.clone())
            .client_id("covey")
            .backoff_config(backoff);
        if name.has_tls {
            let ca = std::env::var_os("COVEY_KAFKA_CA").map(PathBuf::from);
            let tls = covey_tls::external::client(ca.as_deref());
            builder = builder.tls_config(Arc::new(tls.map_err(|error| kafka_error(&name.topic, &error))?));
        }
        if let Some(sasl) = sasl()? {
            builder = builder.sasl_config(sasl);
        }
        Ok(Self {
            client: with_timeout(&name.topic, builder.build()).await?,
            name: name.topic.clone(),
        })
    }

    /// The topic's current partition IDs.
    ///
    /// # Errors
    /// If the brokers do not respond, or have no such topic.
    pub async fn partitions(&self) -> Result<Vec<i32>, FileReadError> {
        let mut topics = with_timeout(&self.name, self.client.list_topics())
            .await?
            .into_iter();
        let found = topics.find(|topic| topic.name == self.name).ok_or_else(|| {
            let message = format!("topic `{}` does not exist or is not readable", self.name);
            FileReadError::new(message, "check its name")
        })?;
        Ok(found.partitions.into_iter().collect())
    }

    /// Connects to the leader of a partition.
    ///
    /// # Errors
    /// If it does not respond.
    pub async fn partition(&self, number: i32) -> Result<Partition, FileReadError> {
        let client = self
            .client
            .partition_client(&self.name, number, UnknownTopicHandling::Retry);
        with_timeout(&self.name, client).await.map(Partition)
    }
}

impl Partition {
    /// The offset of the oldest retained message.
    ///
    /// # Errors
    /// If the broker does not respond.
    pub async fn earliest(&self) -> Result<i64, FileReadError> {
        with_timeout(self.0.topic(), self.0.get_offset(OffsetAt::Earliest)).await
    }

    /// The offset that the next message will have.
    ///
    /// # Errors
    /// If the broker does not respond.
    pub async fn end(&self) -> Result<i64, FileReadError> {
        with_timeout(self.0.topic(), self.0.get_offset(OffsetAt::Latest)).await
    }

    /// Fetches messages from `offset` in ascending order, without waiting. Returns none at the end of the partition.
    ///
    /// # Errors
    /// If the broker does not respond, or does not have this offset.
    pub async fn fetch(&self, offset: i64) -> Result<Vec<Message>, FileReadError> {
        let (topic, number) = (self.0.topic(), self.0.partition());
        for bytes in FETCH_BYTES {
            let fetched = async {
                match self.0.fetch_records(offset, 1..bytes, 0).await {
                    Err(Error::ServerError {
                        protocol_error: ProtocolError::OffsetOutOfRange,
                        ..
                    }) => Ok(None),
                    other => other.map(Some),
                }
            };
            let (records, end) = with_timeout(topic, fetched).await?.ok_or_else(|| {
                let reason =
                    format!("partition {number} of topic `{topic}` does not have offset {offset} any more");
                FileReadError::new(
                    reason,
                    "push the missing rows from elsewhere, and declare the source with `skip_lost: true`",
                )
            })?;
            // Transaction markers also have offsets, and may be all that was fetched.
            if !records.is_empty() || end <= offset.saturating_add(1) {
                let message = |found: rskafka::record::RecordAndOffset| Message {
                    offset: found.offset,
                    at: Timestamp::from_micros(found.record.timestamp.timestamp_micros()),
                    value: found.record.value,
                };
                return Ok(deduplicate(records.into_iter().map(message)));
            }
        }
        Ok(Vec::new())
    }
}

/// Drops messages that a broker repeats within one response.
fn deduplicate(messages: impl Iterator<Item = Message>) -> Vec<Message> {
    let mut messages: Vec<Message> = messages.collect();
    messages.dedup_by(|next, previous| next.offset <= previous.offset);
    messages
}

fn sasl() -> Result<Option<SaslConfig>, FileReadError> {
    let setting = |name: &str| std::env::var(format!("COVEY_KAFKA_{name}")).ok();
    let Some(user) = setting("USERNAME") else {
        return Ok(None);
    };
    let credentials = Credentials::new(user, setting("PASSWORD").unwrap_or_default());
    match setting("MECHANISM").as_deref() {
        None | Some("PLAIN") => Ok(Some(SaslConfig::Plain(credentials))),
        Some("SCRAM-SHA-256") => Ok(Some(SaslConfig::ScramSha256(credentials))),
        Some("SCRAM-SHA-512") => Ok(Some(SaslConfig::ScramSha512(credentials))),
        Some(other) => Err(FileReadError::new(
            format!("COVEY_KAFKA_MECHANISM is `{other}`"),
            "use PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512",
        )),
    }
}

async fn with_timeout<T>(
    topic: &str,
    request: impl Future<Output = Result<T, Error>>,
) -> Result<T, FileReadError> {
    match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Ok(result) => result.map_err(|error| kafka_error(topic, &error)),
        Err(elapsed) => Err(kafka_error(topic, &elapsed)),
    }
}

fn kafka_error(topic: &str, error: &dyn std::error::Error) -> FileReadError {
    let hint = "check the brokers and the COVEY_KAFKA_* environment variables";
    FileReadError::new(format!("topic `{topic}`: {error}"), hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_batch_is_deduplicated() {
        let message = |offset| Message {
            offset,
            at: Timestamp::from_micros(0),
            value: None,
        };
        let sent = [3, 4, 7, 4, 7, 7, 8].map(message);
        assert_eq!(deduplicate(sent.into_iter()), [3, 4, 7, 8].map(message));
    }
}
