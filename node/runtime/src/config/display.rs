//! Formats the effective configuration without secrets.

use std::fmt;

use covey_files::address::Address;
use covey_tls::{Identity, MinTlsVersion};

use super::{Config, KeySource};

impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "data-dir = {:?}", self.data_dir.display().to_string())?;
        writeln!(f, "api-listen = {:?}", self.api_listen.to_string())?;
        writeln!(f, "peer-listen = {:?}", self.peer_listen.to_string())?;
        writeln!(f, "api-advertise = {:?}", self.api_advertise)?;
        writeln!(f, "peer-advertise = {:?}", self.peer_advertise)?;
        writeln!(f, "region = {:?}", self.region)?;
        writeln!(f, "zone = {:?}", self.zone)?;
        writeln!(f, "serve-only = {}", self.serve_only)?;
        writeln!(f, "memory = \"{}\"", self.memory)?;
        if let Some(every) = self.snapshot_every {
            writeln!(f, "snapshot-every = {every}")?;
        }
        writeln!(f, "dead-after = \"{}s\"", self.dead_after.as_secs())?;
        writeln!(f, "max-clock-skew = \"{}ms\"", self.max_clock_skew.as_millis())?;
        writeln!(f, "disk-full-at = {}", self.disk_full_at)?;
        writeln!(f, "verify-every = \"{}ms\"", self.verify_every.as_millis())?;
        writeln!(f, "artifact-grace = \"{}s\"", self.artifact_grace.as_secs())?;
        writeln!(f, "purge-every = \"{}s\"", self.purge_every.as_secs())?;
        writeln!(f, "lease-reads = {}", self.lease_reads)?;
        writeln!(f, "finalize-upgrades = {}", self.finalize_upgrades)?;
        writeln!(f, "allow-external-models = {}", self.allow_external_models)?;
        if let Some(python) = &self.python_runtime {
            writeln!(f, "python-runtime = {:?}", python.display().to_string())?;
        }
        writeln!(f, "allow-job-commands = {}", self.allow_job_commands)?;
        writeln!(f, "allow-job-images = {}", self.allow_job_images)?;
        let sources: Vec<String> = self.allowed_sources.iter().map(Address::to_string).collect();
        writeln!(f, "allow-source = {sources:?}")?;
        let exports: Vec<String> = self.allowed_exports.iter().map(Address::to_string).collect();
        writeln!(f, "allow-export = {exports:?}")?;
        let drivers = self.allowed_drivers.iter();
        let drivers: Vec<String> = drivers
            .map(|(name, library)| format!("{name}={}", library.display()))
            .collect();
        writeln!(f, "allow-driver = {drivers:?}")?;
        let backups: Vec<String> = self.allowed_backups.iter().map(Address::to_string).collect();
        writeln!(f, "allow-backup = {backups:?}")?;
        if let Some(file) = &self.backup_key_file {
            writeln!(f, "backup-key-file = {:?}", file.display().to_string())?;
        }
        writeln!(
            f,
            "connections = {:?}",
            self.connections.names().collect::<Vec<_>>()
        )?;
        self.show_encryption(f)?;
        writeln!(
            f,
            "alert-receivers = {:?}",
            self.receivers.names().collect::<Vec<_>>()
        )?;
        self.show_issuers(f)?;
        writeln!(f, "insecure = {}", self.insecure)?;
        writeln!(f, "without-authentication = {}", self.without_authentication)?;
        if let Some(collector) = &self.collector {
            writeln!(f, "otlp-endpoint = {:?}", collector.endpoint)?;
            writeln!(f, "trace-one-in = {}", collector.one_in)?;
        }
        writeln!(
            f,
            "log-format = {:?}",
            format!("{:?}", self.log_format).to_lowercase()
        )?;
        writeln!(f, "log-filter = {:?}", self.log_filter)
    }
}

impl Config {
    fn show_issuers(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for issuer in self.issuers.all() {
            let settings = issuer.settings();
            writeln!(f, "jwt-issuer = {:?}", settings.issuer)?;
            writeln!(f, "jwt-audience = {:?}", settings.audience())?;
            if let Some(keys) = &settings.keys {
                writeln!(f, "jwt-keys = {:?}", keys.display().to_string())?;
            }
            if let Some(client_id) = &settings.client_id {
                writeln!(f, "jwt-client-id = {client_id:?}")?;
            }
            writeln!(f, "jwt-user-claim = {:?}", settings.user_claim)?;
            writeln!(f, "jwt-group-claim = {:?}", settings.group_claims)?;
            for (name, values) in settings.extras() {
                if !values.is_empty() {
                    writeln!(f, "{name} = {values:?}")?;
                }
            }
            if !settings.prefix.is_empty() {
                writeln!(f, "prefix = {:?}", settings.prefix)?;
            }
        }
        Ok(())
    }

    fn show_encryption(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(files) = self.tls.as_ref().map(Identity::files)
            && let Some((certificate, key)) = &files.own
        {
            writeln!(f, "tls-ca = {:?}", files.ca.display().to_string())?;
            writeln!(f, "tls-cert = {:?}", certificate.display().to_string())?;
            writeln!(f, "tls-key = {:?}", key.display().to_string())?;
        }
        let accepts_tls12 = |identity: &Identity| identity.oldest() == MinTlsVersion::Tls12;
        writeln!(
            f,
            "allow-tls12 = {}",
            self.tls.as_ref().is_some_and(accepts_tls12)
        )?;
        // A command may hold a password.
        match &self.key {
            Some(KeySource::File(file)) => writeln!(f, "key-file = {:?}", file.display().to_string())?,
            Some(KeySource::Command(_)) => writeln!(f, "key-command = \"...\"")?,
            Some(KeySource::Environment) => writeln!(f, "key = \"...\"")?,
            None => {}
        }
        Ok(())
    }
}
