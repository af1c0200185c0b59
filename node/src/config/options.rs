//! The options of a node. Their sources, in order of precedence, are flags, environment variables, a YAML file and the defaults.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::builder::BoolishValueParser;
use serde::Deserialize;

use super::{LogFormat, received_files};
use crate::byte_count::ByteCount;
use crate::error::Failure;
use crate::issuer::{Issuer, Settings, Source};
use covey_state::Length;

/// What the operator may choose for a node; every other option may also stand in the file that `--config` names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Options {
    /// Directory of everything durable [default: covey-data]
    #[arg(long, env = "COVEY_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Address to serve clients on [default: 127.0.0.1:7400]
    #[arg(long, env = "COVEY_API_LISTEN", value_name = "IP:PORT")]
    pub api_listen: Option<SocketAddr>,
    /// Address to serve peers on [default: 127.0.0.1:7401]
    #[arg(long, env = "COVEY_PEER_LISTEN", value_name = "IP:PORT")]
    pub peer_listen: Option<SocketAddr>,
    /// Address at which clients reach this node [default: the one it listens on]
    #[arg(long, env = "COVEY_API_ADVERTISE", value_name = "HOST:PORT")]
    pub api_advertise: Option<String>,
    /// Address at which peers reach this node [default: the one it listens on]
    #[arg(long, env = "COVEY_PEER_ADVERTISE", value_name = "HOST:PORT")]
    pub peer_advertise: Option<String>,
    /// Region label [default: local]
    #[arg(long, env = "COVEY_REGION")]
    pub region: Option<String>,
    /// Zone label; voters of a group are spread over zones [default: a]
    #[arg(long, env = "COVEY_ZONE")]
    pub zone: Option<String>,
    /// Join as a node that only serves models: it holds no data, reads features from the others, and is removed when it has been silent
    /// for --dead-after
    #[arg(long, env = "COVEY_SERVE_ONLY", value_parser = BoolishValueParser::new())]
    pub serve_only: bool,
    /// Memory that the node may use, divided among caches, queues and requests [default: three quarters of its control group's
    /// limit, or half of the machine's]
    #[arg(long, env = "COVEY_MEMORY", value_name = "BYTES")]
    pub memory: Option<ByteCount>,
    /// Entries after which the log of a group is shortened however small it is, and a node that misses more gets a snapshot
    /// [default: logs are kept by their bytes]
    #[arg(long, env = "COVEY_SNAPSHOT_EVERY", value_name = "ENTRIES")]
    pub snapshot_every: Option<u64>,
    /// How long a node may be unheard of before its replicas are rebuilt elsewhere; the same on every node [default: 5m]
    #[arg(long, env = "COVEY_DEAD_AFTER", value_name = "LENGTH")]
    pub dead_after: Option<Length>,
    /// How far this node's clock may differ from most others' before it takes no writes; the same on every node [default: 10s]
    #[arg(long, env = "COVEY_MAX_CLOCK_SKEW", value_name = "LENGTH")]
    pub max_clock_skew: Option<Length>,
    /// Used share of the data directory's volume from which on this node takes no more data, so that it can go on answering
    /// [default: 95]
    #[arg(long, env = "COVEY_DISK_FULL_AT", value_name = "PERCENT")]
    pub disk_full_at: Option<u8>,
    /// How often the leader of a group compares its replicas, at a low rate; 0s for never [default: 1h]
    #[arg(long, env = "COVEY_VERIFY_EVERY", value_name = "LENGTH")]
    pub verify_every: Option<Length>,
    /// Let this node answer linearizable reads of groups that it leads from its lease, without asking the others: sound only
    /// where the clocks of all nodes run at nearly the same speed
    #[arg(long, env = "COVEY_LEASE_READS", value_parser = BoolishValueParser::new())]
    pub lease_reads: bool,
    /// Raise the cluster version by itself once every node runs the new release, instead of at `covey upgrade finalize`
    #[arg(long, env = "COVEY_FINALIZE_UPGRADES", value_parser = BoolishValueParser::new())]
    pub finalize_upgrades: bool,
    /// Run the commands and container images of external models: whoever reaches this node's API can then run programs as the
    /// node's user
    #[arg(long, env = "COVEY_ALLOW_EXTERNAL_MODELS", value_parser = BoolishValueParser::new())]
    pub allow_external_models: bool,
    /// Run the commands of jobs as the node's user: whoever has the right to `run` jobs can then read the node's data and keys
    #[arg(long, env = "COVEY_ALLOW_JOB_COMMANDS", value_parser = BoolishValueParser::new())]
    pub allow_job_commands: bool,
    /// Run the container images of jobs with Docker or Podman, for whoever has the right to `run` jobs
    #[arg(long, env = "COVEY_ALLOW_JOB_IMAGES", value_parser = BoolishValueParser::new())]
    pub allow_job_images: bool,
    /// A place in which this node reads sources, with the keys in its environment: a folder, s3://BUCKET/PATH or kafka://HOST:PORT; the
    /// same on every node, and as often as needed
    #[arg(long, env = "COVEY_ALLOW_SOURCE", value_name = "PLACE", value_delimiter = ' ')]
    pub allow_source: Vec<String>,
    /// Certificate of the cluster's authority, as `covey cert create-ca` makes it; with the two below, both ports speak TLS only
    /// [default: the files that the node has got from the cluster, if it has joined with such a token]
    #[arg(long, env = "COVEY_TLS_CA", value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    /// Certificate of this node
    #[arg(long, env = "COVEY_TLS_CERT", value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,
    /// Key of this node's certificate
    #[arg(long, env = "COVEY_TLS_KEY", value_name = "FILE")]
    pub tls_key: Option<PathBuf>,
    /// Take clients by TLS 1.2, too, for programs that know no later version
    #[arg(long, env = "COVEY_ALLOW_TLS12", value_parser = BoolishValueParser::new())]
    pub allow_tls12: bool,
    /// File with the key by which everything that this node stores is encrypted: 32 random bytes, as `openssl rand -hex 32` makes them.
    /// A new key goes in front of the former one, and is used within a minute
    #[arg(long, env = "COVEY_KEY_FILE", value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// Command of the shell that writes such a key, to get it from a key manager; or the environment variable COVEY_DISK_KEY holds it
    #[arg(long, env = "COVEY_KEY_COMMAND", value_name = "COMMAND")]
    pub key_command: Option<String>,
    /// File with the receivers of alerts: this node sends alerts to these addresses only; the same on every node
    #[arg(long, env = "COVEY_ALERT_RECEIVERS", value_name = "FILE")]
    pub alert_receivers: Option<PathBuf>,
    /// Issuer of the JSON Web Tokens that this node believes, as their claim `iss` names it; with the two below, users of an OpenID
    /// Connect provider are known by its tokens
    #[arg(long, env = "COVEY_JWT_ISSUER", value_name = "URL")]
    pub jwt_issuer: Option<String>,
    /// Audience that their claim `aud` has to name
    #[arg(long, env = "COVEY_JWT_AUDIENCE", value_name = "NAME")]
    pub jwt_audience: Option<String>,
    /// File with the keys of the issuer, a JSON Web Key Set, which is read again when it changes; or the https address where the issuer
    /// publishes them
    #[arg(long, env = "COVEY_JWT_KEYS", value_name = "FILE|URL")]
    pub jwt_keys: Option<PathBuf>,
    /// Certificates of the authorities that the server at that address is believed by [default: those of the operating system]
    #[arg(long, env = "COVEY_JWT_KEYS_CA", value_name = "FILE")]
    pub jwt_keys_ca: Option<PathBuf>,
    /// Claim with the name of the user, such as `email` [default: sub]
    #[arg(long, env = "COVEY_JWT_USER_CLAIM", value_name = "CLAIM")]
    pub jwt_user_claim: Option<String>,
    /// Allow listening beyond this machine without TLS
    #[arg(long, env = "COVEY_INSECURE", value_parser = BoolishValueParser::new())]
    pub insecure: bool,
    /// Let everybody do everything at this node although authentication is on, for a cluster whose last admin token has ended; only
    /// on loopback
    #[arg(long, env = "COVEY_WITHOUT_AUTHENTICATION", value_parser = BoolishValueParser::new())]
    pub without_authentication: bool,
    /// Collector that takes traces by OTLP over gRPC without TLS, such as http://127.0.0.1:4317
    #[arg(long, env = "COVEY_OTLP_ENDPOINT", value_name = "URL")]
    pub otlp_endpoint: Option<String>,
    /// Trace one of so many requests that do not say by `traceparent` whether they are traced; 0 for none [default: 100]
    #[arg(long, env = "COVEY_TRACE_ONE_IN", value_name = "REQUESTS")]
    pub trace_one_in: Option<u32>,
    /// How log lines look [default: text]
    #[arg(long, env = "COVEY_LOG_FORMAT", value_enum)]
    pub log_format: Option<LogFormat>,
    /// Which log lines are written, for instance `info,covey_cluster=debug` [default: info,openraft=error,rskafka=error]
    #[arg(long, env = "COVEY_LOG", value_name = "FILTER")]
    pub log_filter: Option<String>,
    /// YAML file with any of the options above, named as here without the dashes in front
    #[arg(long, env = "COVEY_CONFIG", value_name = "FILE")]
    #[serde(skip)]
    pub config: Option<PathBuf>,
}

impl Options {
    /// The directory of everything durable.
    pub fn data_dir(&self) -> PathBuf {
        self.data_dir
            .clone()
            .unwrap_or_else(|| PathBuf::from("covey-data"))
    }

    /// The files of authority, certificate and key: those that are named, else those that the node has got from the cluster, if any.
    pub(super) fn certificate_files(&self) -> [Option<PathBuf>; 3] {
        let named = [&self.tls_ca, &self.tls_cert, &self.tls_key].map(Clone::clone);
        let [ca, certificate, key] = received_files(&self.data_dir());
        match named {
            [None, None, None] if certificate.exists() => [ca, certificate, key].map(Some),
            named => named,
        }
    }

    /// The identity provider that they name; `None` if they name none.
    pub(super) fn issuer(&self) -> Result<Option<Issuer>, Failure> {
        let given = (&self.jwt_issuer, &self.jwt_audience, &self.jwt_keys);
        let (Some(issuer), Some(audience), Some(keys)) = given else {
            if given == (&None, &None, &None) && self.jwt_user_claim.is_none() && self.jwt_keys_ca.is_none() {
                return Ok(None);
            }
            let reason =
                "--jwt-issuer, --jwt-audience and --jwt-keys belong together; give all three, or none";
            return Err(Failure::invalid("jwt-issuer", reason));
        };
        Issuer::open(Settings {
            issuer: issuer.clone(),
            audience: audience.clone(),
            keys: Source::given(keys, self.jwt_keys_ca.clone())?,
            user_claim: self.jwt_user_claim.clone().unwrap_or_else(|| "sub".to_owned()),
        })
        .map(Some)
    }

    /// These options, with missing ones taken from the file.
    pub fn with_file(self) -> Result<Self, Failure> {
        let Some(path) = &self.config else {
            return Ok(self);
        };
        let shown = path.display();
        let text = std::fs::read_to_string(path)
            .map_err(|error| Failure::invalid("config", format!("`{shown}` cannot be read: {error}")))?;
        let file: Self = serde_saphyr::from_str(&text)
            .map_err(|error| Failure::invalid("config", format!("`{shown}` is not valid: {error}")))?;
        Ok(Self {
            data_dir: self.data_dir.or(file.data_dir),
            api_listen: self.api_listen.or(file.api_listen),
            peer_listen: self.peer_listen.or(file.peer_listen),
            api_advertise: self.api_advertise.or(file.api_advertise),
            peer_advertise: self.peer_advertise.or(file.peer_advertise),
            region: self.region.or(file.region),
            zone: self.zone.or(file.zone),
            serve_only: self.serve_only || file.serve_only,
            otlp_endpoint: self.otlp_endpoint.or(file.otlp_endpoint),
            trace_one_in: self.trace_one_in.or(file.trace_one_in),
            memory: self.memory.or(file.memory),
            snapshot_every: self.snapshot_every.or(file.snapshot_every),
            dead_after: self.dead_after.or(file.dead_after),
            max_clock_skew: self.max_clock_skew.or(file.max_clock_skew),
            disk_full_at: self.disk_full_at.or(file.disk_full_at),
            verify_every: self.verify_every.or(file.verify_every),
            lease_reads: self.lease_reads || file.lease_reads,
            finalize_upgrades: self.finalize_upgrades || file.finalize_upgrades,
            allow_external_models: self.allow_external_models || file.allow_external_models,
            allow_job_commands: self.allow_job_commands || file.allow_job_commands,
            allow_job_images: self.allow_job_images || file.allow_job_images,
            allow_source: Some(self.allow_source)
                .filter(|given| !given.is_empty())
                .unwrap_or(file.allow_source),
            tls_ca: self.tls_ca.or(file.tls_ca),
            tls_cert: self.tls_cert.or(file.tls_cert),
            tls_key: self.tls_key.or(file.tls_key),
            allow_tls12: self.allow_tls12 || file.allow_tls12,
            key_file: self.key_file.or(file.key_file),
            key_command: self.key_command.or(file.key_command),
            alert_receivers: self.alert_receivers.or(file.alert_receivers),
            jwt_issuer: self.jwt_issuer.or(file.jwt_issuer),
            jwt_audience: self.jwt_audience.or(file.jwt_audience),
            jwt_keys: self.jwt_keys.or(file.jwt_keys),
            jwt_keys_ca: self.jwt_keys_ca.or(file.jwt_keys_ca),
            jwt_user_claim: self.jwt_user_claim.or(file.jwt_user_claim),
            insecure: self.insecure || file.insecure,
            without_authentication: self.without_authentication || file.without_authentication,
            log_format: self.log_format.or(file.log_format),
            log_filter: self.log_filter.or(file.log_filter),
            config: self.config,
        })
    }
}
