//! The options of a node. Their sources, in order of precedence, are flags, environment variables, a YAML file and the defaults.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::builder::BoolishValueParser;
use covey_state::TimeSpan;
use serde::Deserialize;

use super::{LogFormat, received_files};
use crate::byte_count::ByteCount;
use crate::error::Failure;
use crate::issuer::{IssuerList, Issuers, Settings};

/// Node options. All except `--config` can also be set in the configuration file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Options {
    /// Directory for the node's persistent data [default: covey-data]
    #[arg(long, env = "COVEY_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Listen address for client requests [default: 127.0.0.1:7400]
    #[arg(long, env = "COVEY_API_LISTEN", value_name = "IP:PORT")]
    pub api_listen: Option<SocketAddr>,
    /// Listen address for traffic between nodes [default: 127.0.0.1:7401]
    #[arg(long, env = "COVEY_PEER_LISTEN", value_name = "IP:PORT")]
    pub peer_listen: Option<SocketAddr>,
    /// Address to advertise to clients [default: the --api-listen address]
    #[arg(long, env = "COVEY_API_ADVERTISE", value_name = "HOST:PORT")]
    pub api_advertise: Option<String>,
    /// Address to advertise to other nodes [default: the --peer-listen address]
    #[arg(long, env = "COVEY_PEER_ADVERTISE", value_name = "HOST:PORT")]
    pub peer_advertise: Option<String>,
    /// Region of this node [default: local]
    #[arg(long, env = "COVEY_REGION")]
    pub region: Option<String>,
    /// Availability zone of this node. Each Raft group's voters are spread across zones [default: a]
    #[arg(long, env = "COVEY_ZONE")]
    pub zone: Option<String>,
    /// Join as a serving-only node, which stores no data and reads features from other nodes. It is removed after being
    /// unreachable for --dead-after
    #[arg(long, env = "COVEY_SERVE_ONLY", value_parser = BoolishValueParser::new())]
    pub serve_only: bool,
    /// Memory budget for caches, queues and requests [default: 75% of the cgroup limit, or 50% of system memory]
    #[arg(long, env = "COVEY_MEMORY", value_name = "BYTES")]
    pub memory: Option<ByteCount>,
    /// Compact each Raft log after this many entries, regardless of its size. Replicas that fall further behind receive a
    /// snapshot [default: compact by size]
    #[arg(long, env = "COVEY_SNAPSHOT_EVERY", value_name = "ENTRIES")]
    pub snapshot_every: Option<u64>,
    /// How long a node can be unreachable before its replicas are rebuilt elsewhere. Use the same value on every node
    /// [default: 5m]
    #[arg(long, env = "COVEY_DEAD_AFTER", value_name = "LENGTH")]
    pub dead_after: Option<TimeSpan>,
    /// Maximum clock skew, relative to most other nodes, before this node rejects writes. Use the same value on every node
    /// [default: 10s]
    #[arg(long, env = "COVEY_MAX_CLOCK_SKEW", value_name = "LENGTH")]
    pub max_clock_skew: Option<TimeSpan>,
    /// Disk usage of the data volume at which this node rejects new data so that it can keep serving [default: 95]
    #[arg(long, env = "COVEY_DISK_FULL_AT", value_name = "PERCENT")]
    pub disk_full_at: Option<u8>,
    /// Interval between throttled background consistency checks of each Raft group's replicas. Use 0s to disable [default: 1h]
    #[arg(long, env = "COVEY_VERIFY_EVERY", value_name = "LENGTH")]
    pub verify_every: Option<TimeSpan>,
    /// How long to keep unreferenced artifacts. Must exceed the longest upload or backup. Use 0s to keep them forever [default: 1d]
    #[arg(long, env = "COVEY_ARTIFACT_GRACE", value_name = "LENGTH")]
    pub artifact_grace: Option<TimeSpan>,
    /// Longest time until this node begins to remove the data of an erasure with a deferred purge from its files [default: 10m]
    #[arg(long, env = "COVEY_PURGE_EVERY", value_name = "LENGTH")]
    pub purge_every: Option<TimeSpan>,
    /// Serve linearizable reads under a leader lease, without contacting a quorum. Safe only if all nodes' clocks run at nearly
    /// the same rate
    #[arg(long, env = "COVEY_LEASE_READS", value_parser = BoolishValueParser::new())]
    pub lease_reads: bool,
    /// Finalize upgrades automatically once every node runs the new release, instead of waiting for `covey upgrade finalize`
    #[arg(long, env = "COVEY_FINALIZE_UPGRADES", value_parser = BoolishValueParser::new())]
    pub finalize_upgrades: bool,
    /// Allow external models to run commands and container images. Anyone who can register and deploy such a model can then
    /// execute code as the node's OS user
    #[arg(long, env = "COVEY_ALLOW_EXTERNAL_MODELS", value_parser = BoolishValueParser::new())]
    pub allow_external_models: bool,
    /// Run Python models with this interpreter, which must have the `covey` package. Anyone with the `run` permission on a model
    /// can then execute code as the node's OS user
    #[arg(long, env = "COVEY_PYTHON_RUNTIME", value_name = "PYTHON")]
    pub python_runtime: Option<PathBuf>,
    /// Allow jobs to run commands as the node's OS user. Anyone with the `run` permission on jobs can then read the node's data
    /// and keys
    #[arg(long, env = "COVEY_ALLOW_JOB_COMMANDS", value_parser = BoolishValueParser::new())]
    pub allow_job_commands: bool,
    /// Allow users with the `run` permission on jobs to run container images with Docker or Podman
    #[arg(long, env = "COVEY_ALLOW_JOB_IMAGES", value_parser = BoolishValueParser::new())]
    pub allow_job_images: bool,
    /// Location that ingestion sources may read: a directory, {s3,gs,abfss}://BUCKET/PATH, kafka://HOST:PORT, a database such as
    /// postgresql://HOST:PORT/NAME, or the URL of a schema registry or table catalog. May be repeated. Use the same values on every node
    #[arg(long, env = "COVEY_ALLOW_SOURCE", value_name = "PLACE", value_delimiter = ' ')]
    pub allow_source: Vec<String>,
    /// Location that training sets and batch predictions may be exported to: a directory, {s3,gs,abfss}://BUCKET/PATH or a database such as
    /// postgresql://HOST:PORT/NAME. May be repeated
    #[arg(long, env = "COVEY_ALLOW_EXPORT", value_name = "PLACE", value_delimiter = ' ')]
    pub allow_export: Vec<String>,
    /// Location that scheduled backups may be written to: a directory or {s3,gs,abfss}://BUCKET/PATH. May be repeated. Use the same values on
    /// every node
    #[arg(long, env = "COVEY_ALLOW_BACKUP", value_name = "PLACE", value_delimiter = ' ')]
    pub allow_backup: Vec<String>,
    /// ADBC driver that sources and exports may use to access databases: the name of an installed driver, such as `postgresql`, or
    /// NAME=LIBRARY with the path of its shared library. May be repeated. Allow the same drivers on every node
    #[arg(
        long,
        env = "COVEY_ALLOW_DRIVER",
        value_name = "DRIVER",
        value_delimiter = ' '
    )]
    pub allow_driver: Vec<String>,
    /// File containing the key that encrypts scheduled backups and that `covey restore` decrypts with, as generated by
    /// `openssl rand -hex 32`. Older keys may follow the current key. It is read before each backup. Use the same key on every node
    #[arg(long, env = "COVEY_BACKUP_KEY_FILE", value_name = "FILE")]
    pub backup_key_file: Option<PathBuf>,
    /// File that defines named connections: credentials for databases, Kafka brokers, schema registries and table catalogs. A source
    /// or export selects one with `connection`. Entries for buckets are selected by address. Use the same file on every node
    #[arg(long, env = "COVEY_CONNECTIONS", value_name = "FILE")]
    pub connections: Option<PathBuf>,
    /// Cluster CA certificate, as created by `covey cert create-ca`. Together with --tls-cert and --tls-key, enforces TLS on the
    /// API and peer ports [default: the files issued by the cluster when the node joined, if any]
    #[arg(long, env = "COVEY_TLS_CA", value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    /// TLS certificate of this node
    #[arg(long, env = "COVEY_TLS_CERT", value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,
    /// Private key for the certificate given in --tls-cert
    #[arg(long, env = "COVEY_TLS_KEY", value_name = "FILE")]
    pub tls_key: Option<PathBuf>,
    /// Accept TLS 1.2 from clients that do not support TLS 1.3
    #[arg(long, env = "COVEY_ALLOW_TLS12", value_parser = BoolishValueParser::new())]
    pub allow_tls12: bool,
    /// File containing the key for encryption at rest: 32 random bytes, as generated by `openssl rand -hex 32`. To rotate keys,
    /// add the new key before the old one; it takes effect within a minute
    #[arg(long, env = "COVEY_KEY_FILE", value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// Shell command that prints the key for encryption at rest, for example from a key manager. Alternatively, put the key in
    /// the COVEY_DISK_KEY environment variable
    #[arg(long, env = "COVEY_KEY_COMMAND", value_name = "COMMAND")]
    pub key_command: Option<String>,
    /// File that defines the alert receivers. Alerts are sent only to addresses in this file. Use the same file on every node
    #[arg(long, env = "COVEY_ALERT_RECEIVERS", value_name = "FILE")]
    pub alert_receivers: Option<PathBuf>,
    /// Trusted JSON Web Token (JWT) issuer, matched against the `iss` claim. Together with --jwt-audience or --jwt-client-id,
    /// enables OpenID Connect (OIDC) authentication
    #[arg(long, env = "COVEY_JWT_ISSUER", value_name = "URL")]
    pub jwt_issuer: Option<String>,
    /// Audience required in the `aud` claim of a JWT [default: the value of --jwt-client-id]
    #[arg(long, env = "COVEY_JWT_AUDIENCE", value_name = "NAME")]
    pub jwt_audience: Option<String>,
    /// File or HTTPS URL of the JSON Web Key Set (JWKS) used to verify JWT signatures. A file is reloaded when it changes
    /// [default: found by OIDC discovery]
    #[arg(long, env = "COVEY_JWT_KEYS", value_name = "FILE|URL")]
    pub jwt_keys: Option<PathBuf>,
    /// CA bundle used to verify the identity provider given in --jwt-issuer and --jwt-keys [default: system trust store]
    #[arg(long, env = "COVEY_JWT_KEYS_CA", value_name = "FILE")]
    pub jwt_keys_ca: Option<PathBuf>,
    /// JWT claim that contains the user name, such as `email` [default: sub]
    #[arg(long, env = "COVEY_JWT_USER_CLAIM", value_name = "CLAIM")]
    pub jwt_user_claim: Option<String>,
    /// Path of a JWT claim that contains group names, such as `realm_access.roles`. May be repeated [default: groups]
    #[arg(
        long,
        env = "COVEY_JWT_GROUP_CLAIM",
        value_name = "CLAIM",
        value_delimiter = ' '
    )]
    pub jwt_group_claim: Vec<String>,
    /// ID of the public OIDC client that `covey login` and the web UI use for single sign-on with --jwt-issuer
    #[arg(long, env = "COVEY_JWT_CLIENT_ID", value_name = "ID")]
    pub jwt_client_id: Option<String>,
    /// Trusted identity providers, as a YAML or JSON list. Each has `issuer` and optionally `name`, `client-id`, `audience`,
    /// `scopes`, `user-claim`, `group-claims`, `prefix`, `ca` and `keys`. Use the same list on every node
    #[arg(long, env = "COVEY_OIDC_ISSUERS", value_name = "LIST")]
    pub oidc_issuers: Option<IssuerList>,
    /// Allow listening on non-loopback addresses without TLS
    #[arg(long, env = "COVEY_INSECURE", value_parser = BoolishValueParser::new())]
    pub insecure: bool,
    /// Give all callers full access on this node even if authentication is enabled, to recover after the last admin token
    /// expires. Allowed only on a loopback address
    #[arg(long, env = "COVEY_WITHOUT_AUTHENTICATION", value_parser = BoolishValueParser::new())]
    pub without_authentication: bool,
    /// Collector to export traces to, using OTLP over gRPC, such as http://127.0.0.1:4317. Use the https scheme for TLS
    #[arg(long, env = "COVEY_OTLP_ENDPOINT", value_name = "URL")]
    pub otlp_endpoint: Option<String>,
    /// Trace one in this many requests that have no `traceparent` sampling decision. Use 0 to trace none of them [default: 100]
    #[arg(long, env = "COVEY_TRACE_ONE_IN", value_name = "REQUESTS")]
    pub trace_one_in: Option<u32>,
    /// Log format [default: text]
    #[arg(long, env = "COVEY_LOG_FORMAT", value_enum)]
    pub log_format: Option<LogFormat>,
    /// Log filter, such as `info,covey_cluster=debug` [default: info,openraft=error]
    #[arg(long, env = "COVEY_LOG", value_name = "FILTER")]
    pub log_filter: Option<String>,
    /// YAML configuration file. Keys are the names of node options without the leading dashes, such as `data-dir`
    #[arg(long, env = "COVEY_CONFIG", value_name = "FILE")]
    #[serde(skip)]
    pub config: Option<PathBuf>,
}

impl Options {
    /// The data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.data_dir
            .clone()
            .unwrap_or_else(|| PathBuf::from("covey-data"))
    }

    /// The configured CA, certificate and key, or else those that the cluster issued, if any.
    pub(super) fn certificate_files(&self) -> [Option<PathBuf>; 3] {
        let configured = [&self.tls_ca, &self.tls_cert, &self.tls_key].map(Clone::clone);
        let [ca, certificate, key] = received_files(&self.data_dir());
        match configured {
            [None, None, None] if certificate.exists() => [ca, certificate, key].map(Some),
            configured => configured,
        }
    }

    /// The identity providers: the one in the `--jwt-*` options, if any, and those in `--oidc-issuers`.
    pub(super) fn issuers(&self) -> Result<Issuers, Failure> {
        let defaults = Settings::default();
        let single = Settings {
            issuer: self.jwt_issuer.clone().unwrap_or_default(),
            audience: self.jwt_audience.clone(),
            client_id: self.jwt_client_id.clone(),
            keys: self.jwt_keys.clone(),
            ca: self.jwt_keys_ca.clone(),
            user_claim: self.jwt_user_claim.clone().unwrap_or(defaults.user_claim),
            group_claims: given_or(self.jwt_group_claim.clone(), defaults.group_claims),
            ..Settings::default()
        };
        let mut all = Vec::new();
        if self.jwt_issuer.is_some() {
            all.push(single);
        } else if single != Settings::default() {
            let reason = "the other --jwt-* options require it; set it, or remove them";
            return Err(Failure::invalid("jwt-issuer", reason));
        }
        all.extend(self.oidc_issuers.iter().flat_map(|list| list.0.iter().cloned()));
        Issuers::open(all)
    }

    fn read(path: &Path) -> Result<Self, Failure> {
        let location = path.display();
        let text = std::fs::read_to_string(path)
            .map_err(|error| Failure::invalid("config", format!("`{location}` cannot be read: {error}")))?;
        serde_saphyr::from_str(&text)
            .map_err(|error| Failure::invalid("config", format!("`{location}` is not valid: {error}")))
    }

    /// These options, with missing ones taken from the file.
    pub fn with_file(self) -> Result<Self, Failure> {
        let Some(path) = &self.config else {
            return Ok(self);
        };
        let file = Self::read(path)?;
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
            artifact_grace: self.artifact_grace.or(file.artifact_grace),
            purge_every: self.purge_every.or(file.purge_every),
            lease_reads: self.lease_reads || file.lease_reads,
            finalize_upgrades: self.finalize_upgrades || file.finalize_upgrades,
            allow_external_models: self.allow_external_models || file.allow_external_models,
            python_runtime: self.python_runtime.or(file.python_runtime),
            allow_job_commands: self.allow_job_commands || file.allow_job_commands,
            allow_job_images: self.allow_job_images || file.allow_job_images,
            allow_source: given_or(self.allow_source, file.allow_source),
            allow_export: given_or(self.allow_export, file.allow_export),
            allow_backup: given_or(self.allow_backup, file.allow_backup),
            allow_driver: given_or(self.allow_driver, file.allow_driver),
            backup_key_file: self.backup_key_file.or(file.backup_key_file),
            connections: self.connections.or(file.connections),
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
            jwt_group_claim: given_or(self.jwt_group_claim, file.jwt_group_claim),
            jwt_client_id: self.jwt_client_id.or(file.jwt_client_id),
            oidc_issuers: self.oidc_issuers.or(file.oidc_issuers),
            insecure: self.insecure || file.insecure,
            without_authentication: self.without_authentication || file.without_authentication,
            log_format: self.log_format.or(file.log_format),
            log_filter: self.log_filter.or(file.log_filter),
            config: self.config,
        })
    }
}

/// The values of a repeated option, or `fallback` if it was not given.
fn given_or(given: Vec<String>, fallback: Vec<String>) -> Vec<String> {
    if given.is_empty() { fallback } else { given }
}
