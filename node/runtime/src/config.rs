//! The configuration of a node: options from the command line, the environment and a file, validated once.
//!
//! Invariant: a [`Config`] is valid. It listens on non-loopback addresses only with TLS, or with the option `--insecure`.

mod certificate;
mod cluster_wide;
mod connections;
mod databases;
mod display;
mod key;
mod mail;
mod options;
mod receivers;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use certificate::received_files;
pub use connections::Connections;
pub use key::KeySource;
pub use options::Options;
pub use receivers::{AlertFormat, AlertTransport, Receiver, ReceiverAuth, Receivers};

use covey_files::address::Address;
use covey_proto::API_PORT;
use covey_state::TimeSpan;
use covey_tls::{Identity, MinTlsVersion};

use crate::byte_count::ByteCount;
use crate::error::Failure;
use crate::issuer::Issuers;
use crate::memory::{MEMORY_MIN, default_memory_limit};
use crate::trace::Collector;

/// The default port for peers.
pub const PEER_PORT: u16 = 7401;

/// The allowed range for the number of entries after which a log is truncated.
const SNAPSHOT_EVERY_RANGE: RangeInclusive<u64> = 20..=10_000_000;
/// The default time without contact after which a node counts as dead.
const DEAD_AFTER: Duration = Duration::from_secs(300);
/// The smallest allowed value; with a shorter time, every restart would count as a node failure.
const DEAD_AFTER_MIN: Duration = Duration::from_secs(10);

/// The default limit for the difference between clocks. Request ids are remembered for a day, and windows are at least a minute
/// long, so a synchronised clock is far more precise than needed, and a clock beyond the limit is not synchronised.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(10);
/// The smallest allowed value. Clocks that are synchronised by NTP differ by less, but a slow disk or CPU can look like a larger
/// difference.
const MAX_CLOCK_SKEW_MIN: Duration = Duration::from_secs(1);
/// The default disk usage, in percent, at which a node stops accepting data.
const DISK_FULL_AT: u8 = 95;
/// The allowed range. At 100 the node continues until a write fails, and then exits.
const DISK_FULL_AT_RANGE: RangeInclusive<u8> = 50..=100;
/// The default interval between comparisons of a group's replicas.
const VERIFY_INTERVAL: Duration = Duration::from_secs(3_600);

/// The default log filter: events on which an operator should act. The consensus library logs every step of every group at
/// `info`, and every failed attempt to reach a node at `warn`; the node logs its own summary of both.
const LOG_FILTER: &str = "info,openraft=error";

/// How log lines look.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// The effective configuration of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The directory for all durable data.
    pub data_dir: PathBuf,
    /// The listening address for clients.
    pub api_listen: SocketAddr,
    /// The listening address for peers.
    pub peer_listen: SocketAddr,
    /// The address at which clients reach this node, as `host:port`.
    pub api_advertise: String,
    /// The address at which peers reach this node, as `host:port`.
    pub peer_advertise: String,
    /// The region of the node.
    pub region: String,
    /// The zone of the node.
    pub zone: String,
    /// Whether it joins as a node that only serves models.
    pub serve_only: bool,
    /// The memory limit of the node.
    pub memory: ByteCount,
    /// The number of entries after which a log is truncated regardless of its size; by default only the size counts.
    pub snapshot_every: Option<u64>,
    /// The time without contact after which a node counts as dead, and its replicas are rebuilt on other nodes. The value of the
    /// node that leads the control group applies.
    pub dead_after: Duration,
    /// How far this node's clock may differ from the others before the node rejects writes.
    pub max_clock_skew: Duration,
    /// The usage of the data volume, in percent, at which the node stops accepting data.
    pub disk_full_at: u8,
    /// The interval at which the leader of a group compares its replicas; zero means never.
    pub verify_every: Duration,
    /// How long an unreferenced artifact is kept; zero disables garbage collection.
    pub artifact_grace: Duration,
    /// The interval at which the node purges the erasures that no request has purged.
    pub purge_every: Duration,
    /// Whether the leader may serve linearizable reads from its lease.
    pub lease_reads: bool,
    /// Whether the cluster version is raised automatically once every node supports a newer one.
    pub finalize_upgrades: bool,
    /// Whether the node runs the commands and images of external models.
    pub allow_external_models: bool,
    /// The interpreter that runs Python models, if they are allowed.
    pub python_runtime: Option<PathBuf>,
    /// Whether the node runs the commands of jobs, as its own user.
    pub allow_job_commands: bool,
    /// Whether the node runs the container images of jobs.
    pub allow_job_images: bool,
    /// The locations that ingestion sources may read.
    pub allowed_sources: Vec<Address>,
    /// The locations that exports may write to.
    pub allowed_exports: Vec<Address>,
    /// The locations that scheduled backups may write to.
    pub allowed_backups: Vec<Address>,
    /// The libraries of the database drivers that may be loaded, by driver name.
    pub allowed_drivers: BTreeMap<String, PathBuf>,
    /// The file with the keys of scheduled backups and of a restore.
    pub backup_key_file: Option<PathBuf>,
    /// The credentials of ingestion sources.
    pub connections: Connections,
    /// This node's certificate and trusted CA, or `None` without TLS.
    pub tls: Option<Identity>,
    /// The source of the keys for encryption at rest, or `None` if it is off.
    pub key: Option<KeySource>,
    /// The alert receivers.
    pub receivers: Receivers,
    /// The trusted identity providers.
    pub issuers: Issuers,
    /// Whether the node may listen on non-loopback addresses without TLS.
    pub insecure: bool,
    /// Whether this node allows all requests even if authentication is on.
    pub without_authentication: bool,
    /// The trace collector, if any.
    pub collector: Option<Collector>,
    /// The format of log lines.
    pub log_format: LogFormat,
    /// The filter for log lines, such as `info,covey_cluster=debug`.
    pub log_filter: String,
}

impl Config {
    /// Sets the defaults and validates the configuration.
    pub fn resolve(options: Options) -> Result<Self, Failure> {
        let options = options.with_file()?;
        let issuers = options.issuers()?;
        let data_dir = options.data_dir();
        let files = options.certificate_files();
        let api_listen = options.api_listen.unwrap_or(([127, 0, 0, 1], API_PORT).into());
        let peer_listen = options.peer_listen.unwrap_or(([127, 0, 0, 1], PEER_PORT).into());
        let min_version = if options.allow_tls12 { MinTlsVersion::Tls12 } else { MinTlsVersion::Tls13 };
        let addresses = |field, locations: &[String]| {
            let parsed = locations.iter().map(|location| location.parse());
            parsed
                .collect::<Result<_, String>>()
                .map_err(|reason| Failure::invalid(field, reason))
        };
        let config = Self {
            allowed_sources: addresses("allow-source", &options.allow_source)?,
            allowed_exports: addresses("allow-export", &options.allow_export)?,
            allowed_backups: addresses("allow-backup", &options.allow_backup)?,
            allowed_drivers: databases::drivers(&options.allow_driver)?,
            backup_key_file: options.backup_key_file,
            connections: Connections::open(options.connections.as_deref())?,
            key: KeySource::choose(options.key_file, options.key_command, &data_dir)?,
            data_dir,
            api_listen,
            peer_listen,
            api_advertise: options.api_advertise.unwrap_or_else(|| api_listen.to_string()),
            peer_advertise: options.peer_advertise.unwrap_or_else(|| peer_listen.to_string()),
            region: options.region.unwrap_or_else(|| "local".to_owned()),
            zone: options.zone.unwrap_or_else(|| "a".to_owned()),
            serve_only: options.serve_only,
            collector: Collector::from_options(options.otlp_endpoint, options.trace_one_in)?,
            memory: options.memory.unwrap_or_else(default_memory_limit),
            snapshot_every: options.snapshot_every,
            dead_after: options.dead_after.map_or(DEAD_AFTER, TimeSpan::duration),
            max_clock_skew: options.max_clock_skew.map_or(MAX_CLOCK_SKEW, TimeSpan::duration),
            disk_full_at: options.disk_full_at.unwrap_or(DISK_FULL_AT),
            verify_every: options.verify_every.map_or(VERIFY_INTERVAL, TimeSpan::duration),
            artifact_grace: artifact_grace(options.artifact_grace)?,
            purge_every: purge_every(options.purge_every)?,
            lease_reads: options.lease_reads,
            finalize_upgrades: options.finalize_upgrades,
            allow_external_models: options.allow_external_models,
            python_runtime: options.python_runtime.map(interpreter).transpose()?,
            allow_job_commands: options.allow_job_commands,
            allow_job_images: options.allow_job_images,
            tls: certificate::open(files, min_version)?,
            receivers: Receivers::open(options.alert_receivers.as_deref())?,
            issuers,
            insecure: options.insecure,
            without_authentication: options.without_authentication,
            log_format: options.log_format.unwrap_or_default(),
            log_filter: options.log_filter.unwrap_or_else(|| LOG_FILTER.to_owned()),
        };
        config.validate()?;
        Ok(config)
    }

    fn validate(&self) -> Result<(), Failure> {
        self.validate_addresses()?;
        if self.dead_after < DEAD_AFTER_MIN {
            let given = self.dead_after.as_secs();
            let min = DEAD_AFTER_MIN.as_secs();
            let reason =
                format!("{given} s is shorter than an election and a restart may take; use at least {min} s");
            return Err(Failure::invalid("dead-after", reason));
        }
        if self.max_clock_skew < MAX_CLOCK_SKEW_MIN {
            let given = self.max_clock_skew.as_millis();
            let min = MAX_CLOCK_SKEW_MIN.as_millis();
            let reason =
                format!("{given} ms is less than synchronized clocks may differ; use at least {min} ms");
            return Err(Failure::invalid("max-clock-skew", reason));
        }
        if !DISK_FULL_AT_RANGE.contains(&self.disk_full_at) {
            let min = DISK_FULL_AT_RANGE.start();
            let max = DISK_FULL_AT_RANGE.end();
            let reason = format!("`{}` is not a percentage from {min} to {max}", self.disk_full_at);
            return Err(Failure::invalid("disk-full-at", reason));
        }
        if self.memory < MEMORY_MIN {
            let reason = format!(
                "{} is too little for a node; use at least {MEMORY_MIN}",
                self.memory
            );
            return Err(Failure::invalid("memory", reason));
        }
        if let Some(every) = self.snapshot_every
            && !SNAPSHOT_EVERY_RANGE.contains(&every)
        {
            let min = SNAPSHOT_EVERY_RANGE.start();
            let max = SNAPSHOT_EVERY_RANGE.end();
            let reason = format!("`{every}` is not a number from {min} to {max}");
            return Err(Failure::invalid("snapshot-every", reason));
        }
        for (field, label) in [("region", &self.region), ("zone", &self.zone)] {
            if label.is_empty() || label.len() > 64 || label.chars().any(char::is_whitespace) {
                return Err(Failure::invalid(
                    field,
                    format!("`{label}` is not 1 to 64 characters without spaces"),
                ));
            }
        }
        Ok(())
    }

    /// Checks that the ports are distinct, exposed only as the operator intends, and advertised at usable addresses.
    fn validate_addresses(&self) -> Result<(), Failure> {
        for (field, address) in [("api-listen", self.api_listen), ("peer-listen", self.peer_listen)] {
            if address.port() == 0 {
                return Err(Failure::invalid(
                    field,
                    format!("`{address}` has no port; other nodes must know it"),
                ));
            }
            if !address.ip().is_loopback() && !self.insecure && self.tls.is_none() {
                let reason = format!(
                    "`{address}` is reachable from other machines without TLS; set --tls-ca, --tls-cert and --tls-key, or add --insecure to accept that"
                );
                return Err(Failure::invalid(field, reason));
            }
        }
        if self.without_authentication && !self.api_listen.ip().is_loopback() {
            let reason = format!(
                "`{}` is reachable from other machines; listen on loopback",
                self.api_listen
            );
            return Err(Failure::invalid("without-authentication", reason));
        }
        if self.api_listen == self.peer_listen {
            let reason = format!("`{}` is already the peer address", self.api_listen);
            return Err(Failure::invalid("api-listen", reason));
        }
        for (field, address) in [
            ("api-advertise", &self.api_advertise),
            ("peer-advertise", &self.peer_advertise),
        ] {
            validate_advertised(field, address)?;
            if let Some(identity) = &self.tls {
                certificate::check_host(identity, field, address)?;
            }
        }
        Ok(())
    }

    /// The path of a part of the store, such as `raft`.
    pub fn store_path(&self, part: &str) -> PathBuf {
        self.data_dir.join(part)
    }
}

/// Makes an interpreter's path absolute. Symbolic links stay unresolved, because they select a virtual environment.
fn interpreter(path: PathBuf) -> Result<PathBuf, Failure> {
    let absolute = std::path::absolute(&path).ok().filter(|path| path.is_file());
    absolute.ok_or_else(|| {
        let reason = format!("`{}` is not the path of a Python interpreter", path.display());
        Failure::invalid("python-runtime", reason)
    })
}

/// Checks that other machines can use an address: it needs a specific host and a port.
fn validate_advertised(field: &str, address: &str) -> Result<(), Failure> {
    let unusable = |reason: &str| Err(Failure::invalid(field, format!("`{address}` {reason}")));
    let Some((host, port)) = address.rsplit_once(':') else {
        return unusable("is not host:port");
    };
    if !port.parse::<u16>().is_ok_and(|port| port > 0) {
        return unusable("has no valid port");
    }
    match host {
        "" | "0.0.0.0" | "[::]" => unusable("cannot be reached by other nodes; use a specific host"),
        _ => Ok(()),
    }
}

/// The grace period must exceed the time between checking a file's chunks and committing its record.
fn artifact_grace(given: Option<TimeSpan>) -> Result<Duration, Failure> {
    let grace = given.map_or(Duration::from_secs(24 * 3_600), TimeSpan::duration);
    if !grace.is_zero() && grace < Duration::from_secs(300) {
        return Err(Failure::invalid(
            "artifact-grace",
            format!("{grace:?} is too short; use at least 5m, or 0s to disable garbage collection"),
        ));
    }
    Ok(grace)
}

fn purge_every(given: Option<TimeSpan>) -> Result<Duration, Failure> {
    let interval = given.map_or(Duration::from_secs(600), TimeSpan::duration);
    if interval < Duration::from_secs(1) {
        let reason = format!("{interval:?} is too short; use at least 1s");
        return Err(Failure::invalid("purge-every", reason));
    }
    Ok(interval)
}

#[cfg(test)]
mod tests;
