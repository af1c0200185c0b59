//! `covey cert`: creates a cluster CA and certificates for nodes and users. It uses only local files.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Output, print_notice};
use covey_files::format_timestamp;
use covey_state::TimeSpan;
use covey_tls::{CertificateAuthority, Files, Holder, Identity, Invitation, IssuedCertificate};

/// The maximum certificate validity.
const VALIDITY_MAX: i64 = 36_500 * 86_400 * 1_000_000;
/// The validity of the certificate issued to an invited node.
const INVITATION_CERT_VALIDITY: Duration = Duration::from_secs(365 * 86_400);

/// Where certificates and keys are.
#[derive(Debug, clap::Args)]
pub struct CertDirectory {
    /// Directory for `ca.crt`, `ca.key` and newly created certificates
    #[arg(long, default_value = "covey-certs", value_name = "DIR")]
    dir: PathBuf,
}

/// Subcommands of `covey cert`.
#[derive(Debug, clap::Subcommand)]
pub enum Cert {
    /// Create a certificate authority (CA) for a cluster. Distribute ca.crt and keep ca.key secret
    #[command(
        name = "create-ca",
        after_help = "Examples:\n  covey cert create-ca --cluster fraud"
    )]
    Ca {
        /// Name of the cluster
        #[arg(long, default_value = "covey", value_name = "NAME")]
        cluster: String,
        /// Validity period of the certificate
        #[arg(long, default_value = "3650d", value_name = "LENGTH")]
        life: TimeSpan,
        #[command(flatten)]
        folder: CertDirectory,
    },
    /// Create or renew a node certificate
    #[command(
        name = "create-node",
        after_help = "Examples:\n  \
        covey cert create-node covey-1 --host 10.0.0.1 --host covey-1.example.org\n\n\
        Then copy ca.crt, covey-1.crt and covey-1.key to the node, and start it there with\n  \
        covey start --tls-ca ca.crt --tls-cert covey-1.crt --tls-key covey-1.key ...\n\n\
        Nodes reload changed certificate files automatically."
    )]
    Node {
        /// Name of the node
        name: String,
        /// Hostname or IP address used to reach the node. May be repeated
        #[arg(long = "host", required = true, value_name = "HOST")]
        hosts: Vec<String>,
        /// Validity period of the certificate
        #[arg(long, default_value = "365d", value_name = "LENGTH")]
        life: TimeSpan,
        #[command(flatten)]
        folder: CertDirectory,
    },
    /// Create a client certificate for a user or service
    #[command(
        name = "create-client",
        after_help = "Examples:\n  \
        covey cert create-client alice --group risk\n  \
        covey status --ca covey-certs/ca.crt --cert covey-certs/alice.crt --key covey-certs/alice.key\n\n\
        Grant permissions with a `kind: RoleBinding` for user:alice or group:risk."
    )]
    Client {
        /// Name of the user
        name: String,
        /// Group that the user belongs to. May be repeated
        #[arg(long = "group", value_name = "GROUP")]
        groups: Vec<String>,
        /// Validity period of the certificate
        #[arg(long, default_value = "90d", value_name = "LENGTH")]
        life: TimeSpan,
        #[command(flatten)]
        folder: CertDirectory,
    },
}

impl Cert {
    pub(crate) fn run(self, output: Output) -> Result<(), CliError> {
        match self {
            Self::Ca {
                cluster,
                life,
                folder,
            } => {
                let signed = CertificateAuthority::create(&cluster, check_validity(life)?)?;
                folder.write("ca", &signed)?;
                print_notice(
                    "keep ca.key safe: anyone who has it can issue node and user certificates for this cluster",
                );
                folder.show("ca", output)
            }
            Self::Node {
                name,
                hosts,
                life,
                folder,
            } => folder.sign(&name, &Holder::Node(name.clone()), &hosts, life, output),
            Self::Client {
                name,
                groups,
                life,
                folder,
            } => {
                let holder = Holder::User {
                    name: name.clone(),
                    groups,
                };
                folder.sign(&name, &holder, &[], life, output)
            }
        }
    }
}

fn check_validity(life: TimeSpan) -> Result<Duration, CliError> {
    if (1..=VALIDITY_MAX).contains(&life.micros()) {
        Ok(life.duration())
    } else {
        Err(CliError::usage(
            "--life must be positive and at most 36500d",
            "use a duration such as 365d",
        ))
    }
}

impl CertDirectory {
    fn path(&self, name: &str, extension: &str) -> PathBuf {
        self.dir.join(format!("{name}.{extension}"))
    }

    fn sign(
        &self,
        name: &str,
        holder: &Holder,
        hosts: &[String],
        life: TimeSpan,
        output: Output,
    ) -> Result<(), CliError> {
        if name == "ca" {
            return Err(CliError::usage(
                "`ca` is reserved for the CA's files",
                "choose another name",
            ));
        }
        self.write(
            name,
            &self.authority()?.sign(holder, hosts, check_validity(life)?)?,
        )?;
        self.show(name, output)
    }

    /// Creates an invitation for a new node and its certificate bundle. Returns `None` if the CA key is not present.
    pub(super) fn invite(&self, name: &str, host: &str) -> Result<Option<(Invitation, Vec<u8>)>, CliError> {
        if !self.path("ca", "key").exists() {
            return Ok(None);
        }
        let holder = Holder::Node(name.to_owned());
        let signed = self
            .authority()?
            .sign(&holder, &[host.to_owned()], INVITATION_CERT_VALIDITY)?;
        Ok(Some(Invitation::create(&self.path("ca", "crt"), &signed)?))
    }

    fn authority(&self) -> Result<CertificateAuthority, CliError> {
        let read = |extension| {
            let path = self.path("ca", extension);
            fs::read_to_string(&path).map_err(|error| {
                CliError::file(&path, &error).with_hint(
                    "create the CA with `covey cert create-ca`, or specify its directory with --dir",
                )
            })
        };
        Ok(CertificateAuthority::open(&read("crt")?, &read("key")?)?)
    }

    /// Writes the certificate and key. CA files are never overwritten, because that would invalidate everything the CA has
    /// signed.
    fn write(&self, name: &str, signed: &IssuedCertificate) -> Result<(), CliError> {
        let files = [self.path(name, "crt"), self.path(name, "key")];
        if let Some(path) = files.iter().find(|path| name == "ca" && path.exists()) {
            let message = format!("`{}` already exists", path.display());
            return Err(CliError::rejected(
                message,
                "use it, or choose another directory with --dir",
            ));
        }
        Ok(signed.write(&files[0], &files[1])?)
    }

    /// Prints a new certificate's subject as a node would parse it.
    fn show(&self, name: &str, output: Output) -> Result<(), CliError> {
        let files = Files {
            ca: self.path("ca", "crt"),
            own: Some((self.path(name, "crt"), self.path(name, "key"))),
        };
        let subject = Identity::open(files)?.subject();
        let subject = subject.expect("the files have a certificate");
        Card::default()
            .with("certificate", self.path(name, "crt").display().to_string())
            .with("key", self.path(name, "key").display().to_string())
            .with("for", subject.to_string())
            .with(
                "ends",
                format_timestamp(subject.expires_at.saturating_mul(1_000_000)),
            )
            .print(output);
        Ok(())
    }
}
