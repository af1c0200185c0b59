//! The librdkafka client: its configuration, and its callbacks for logs, errors and tokens.

use std::collections::HashMap;
use std::error::Error;
use std::thread::{self, ThreadId};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use covey_files::connection::Credentials;
use covey_sources::kafka::ConsumerConfig;
use parking_lot::{Mutex, MutexGuard};
use rdkafka::client::OAuthToken;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::{ClientConfig, ClientContext};

/// How long librdkafka uses a bearer token for new connections before it reads the token file again.
const TOKEN_LIFETIME: Duration = Duration::from_secs(60);
/// The memory that librdkafka needs for a queued message, besides its content.
const QUEUED_MESSAGE_BYTES: u64 = 512;

/// The settings that do not depend on the source.
const FIXED_SETTINGS: [(&str, &str); 14] = [
    ("client.id", "covey"),
    ("isolation.level", "read_committed"),
    ("auto.offset.reset", "error"),
    ("allow.auto.create.topics", "false"),
    ("enable.auto.commit", "false"),
    ("enable.auto.offset.store", "false"),
    ("enable.partition.eof", "true"),
    ("enable.metrics.push", "false"),
    ("check.crcs", "true"),
    ("fetch.queue.backoff.ms", "5"),
    // The consumer never joins its group, so this only limits how long a commit waits for the coordinator.
    ("session.timeout.ms", "6000"),
    ("heartbeat.interval.ms", "2000"),
    ("reconnect.backoff.max.ms", "2000"),
    ("socket.keepalive.enable", "true"),
];

pub(super) type Client = BaseConsumer<Callbacks>;

/// librdkafka calls these on the thread that polls.
pub(super) struct Callbacks {
    credentials: Credentials,
    /// The description of the error that each thread has just polled. The error itself carries only a code.
    descriptions: Mutex<HashMap<ThreadId, String>>,
}

/// Creates the client, which connects in the background. Blocks.
pub(super) fn create(consumer: &ConsumerConfig) -> KafkaResult<Client> {
    let mut config = ClientConfig::new();
    for (name, value) in FIXED_SETTINGS {
        config.set(name, value);
    }
    // The queue can overshoot by one fetch, which expands when it is decompressed and split into messages.
    let queue_bytes = consumer.prefetch_bytes / 4;
    let fetch_bytes = consumer.prefetch_bytes / 16;
    let queue_messages = consumer.prefetch_bytes / 2 / QUEUED_MESSAGE_BYTES;
    config
        .set("bootstrap.servers", consumer.topic.brokers.join(","))
        // A long poll for idle partitions delays the other partitions and requests of its broker.
        .set("fetch.wait.max.ms", if consumer.is_idle { "500" } else { "50" })
        .set("group.id", consumer.group.as_str())
        .set(
            "queued.max.messages.kbytes",
            (queue_bytes >> 10).max(1).to_string(),
        )
        .set("queued.min.messages", queue_messages.max(1).to_string())
        .set("max.partition.fetch.bytes", fetch_bytes.max(1 << 10).to_string());
    set_security(consumer, &mut config);
    config.create_with_context(Callbacks {
        credentials: consumer.credentials.clone(),
        descriptions: Mutex::default(),
    })
}

fn set_security(consumer: &ConsumerConfig, config: &mut ClientConfig) {
    let credentials = &consumer.credentials;
    let protocol = match (credentials.sasl().is_some(), consumer.topic.has_tls) {
        (false, false) => "plaintext",
        (false, true) => "ssl",
        (true, false) => "sasl_plaintext",
        (true, true) => "sasl_ssl",
    };
    config.set("security.protocol", protocol);
    if let Some(mechanism) = credentials.sasl() {
        config.set("sasl.mechanism", mechanism.name());
    }
    if let (Some(username), Some(password)) = (&credentials.username, &credentials.password) {
        config.set("sasl.username", username.as_str());
        config.set("sasl.password", password.expose());
    }
    if !consumer.topic.has_tls {
        return;
    }
    // Looks for the CA bundle in the standard locations of all distributions.
    config.set("ssl.ca.location", "probe");
    for (name, path) in [
        ("ssl.ca.location", &credentials.ca),
        ("ssl.certificate.location", &credentials.cert),
        ("ssl.key.location", &credentials.key),
    ] {
        if let Some(path) = path {
            config.set(name, path.to_string_lossy());
        }
    }
}

impl Callbacks {
    /// Describes the error that this thread has just polled.
    pub(super) fn describe(&self, error: &KafkaError) -> String {
        let description = self.descriptions().remove(&thread::current().id());
        description.unwrap_or_else(|| error.to_string())
    }

    fn descriptions(&self) -> MutexGuard<'_, HashMap<ThreadId, String>> {
        self.descriptions.lock()
    }
}

impl ClientContext for Callbacks {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    /// Errors that stop ingestion are reported in the source's status, so these are only for debugging.
    fn log(&self, _level: RDKafkaLogLevel, facility: &str, message: &str) {
        tracing::debug!(target: "librdkafka", facility, "{message}");
    }

    fn error(&self, _error: KafkaError, reason: &str) {
        self.descriptions()
            .insert(thread::current().id(), reason.to_owned());
    }

    fn generate_oauth_token(&self, _config: Option<&str>) -> Result<OAuthToken, Box<dyn Error>> {
        let token = self
            .credentials
            .bearer_token()?
            .ok_or("the connection has no token")?;
        let expiry = SystemTime::now().duration_since(UNIX_EPOCH)? + TOKEN_LIFETIME;
        Ok(OAuthToken {
            token: token.expose().to_owned(),
            // Brokers take the principal from the token.
            principal_name: "covey".to_owned(),
            lifetime_ms: i64::try_from(expiry.as_millis())?,
        })
    }
}

impl ConsumerContext for Callbacks {}
