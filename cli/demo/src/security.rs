//! TLS certificates and token authentication for a demo cluster, used to benchmark their overhead.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use covey_cli_core::clock::now;
use covey_client::{Client, Files, Identity};
use covey_proto::v1;
use covey_state::access::{ADMIN, Secret};
use covey_state::time_span::HOUR;
use covey_tls::{CertificateAuthority, Holder, IssuedCertificate};

use super::processes::NodeProcess;

/// The certificate validity period.
const VALIDITY: Duration = Duration::from_secs(86_400);

/// A cluster CA, and the directory with its certificate and the nodes' certificates.
pub struct Security {
    directory: PathBuf,
    authority: CertificateAuthority,
}

impl Security {
    /// Creates the CA for a new cluster.
    pub fn create(directory: &Path) -> Result<Self> {
        let signed = CertificateAuthority::create("bench", VALIDITY)?;
        let this = Self {
            directory: directory.to_owned(),
            authority: CertificateAuthority::open(&signed.certificate, &signed.key)?,
        };
        this.write("ca", &signed)?;
        Ok(this)
    }

    /// The path of the CA certificate.
    pub fn ca(&self) -> PathBuf {
        self.path("ca", "crt")
    }

    /// The TLS identity for clients.
    pub fn identity(&self) -> Result<Identity> {
        let ca = self.ca();
        Ok(Identity::open(Files { ca, own: None })?)
    }

    /// Issues a certificate for a node and adds its TLS options.
    pub(crate) fn configure_node(&self, node: &mut NodeProcess) -> Result<()> {
        let name = format!("covey-{}", node.number);
        let holder = Holder::Node(name.clone());
        let signed = self
            .authority
            .sign(&holder, &["127.0.0.1".to_owned()], VALIDITY)?;
        self.write(&name, &signed)?;
        for (option, path) in [
            ("--tls-ca", self.ca()),
            ("--tls-cert", self.path(&name, "crt")),
            ("--tls-key", self.path(&name, "key")),
        ] {
            let path = path.to_str().context("the certificate path is not valid UTF-8")?;
            node.add_args(&[option, path]);
        }
        Ok(())
    }

    /// Enables authentication and returns an admin token.
    pub async fn enable_authentication(&self, client: &Client) -> Result<String> {
        let secret = Secret::new(rand::random());
        let token = v1::CreateTokenRequest {
            name: "bench".to_owned(),
            role: ADMIN.to_owned(),
            secret_sha256: secret.digest().to_string(),
            expires_at_micros: now().plus_micros(24 * HOUR).micros(),
            ..v1::CreateTokenRequest::default()
        };
        client.access().create_token(token).await?;
        let settings = v1::AccessSettings {
            authentication: true,
            audit_kept_micros: 0,
        };
        client.access().set_access_settings(settings).await?;
        Ok(secret.reveal())
    }

    fn path(&self, name: &str, extension: &str) -> PathBuf {
        self.directory.join(format!("{name}.{extension}"))
    }

    fn write(&self, name: &str, signed: &IssuedCertificate) -> Result<()> {
        std::fs::write(self.path(name, "crt"), &signed.certificate)?;
        std::fs::write(self.path(name, "key"), &signed.key)?;
        Ok(())
    }
}
