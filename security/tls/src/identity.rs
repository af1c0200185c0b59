//! A TLS identity loaded from files: the trusted CA, a certificate and its key.
//!
//! New connections check the files for changes at most once per second, so certificates rotate without a restart.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use rustls::client::verify_server_name;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::version::{TLS12, TLS13};
use rustls::{CertificateError, ClientConfig, RootCertStore, ServerConfig, SupportedProtocolVersion};

use crate::connector::parse_host;
use crate::error::Error;
use crate::subject::Subject;

/// Minimum interval between checks for changed files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// ALPN protocols.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// Paths of the CA, certificate and key files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Files {
    /// The trusted CA certificate.
    pub ca: PathBuf,
    /// Certificate and key, or `None` for a client that authenticates another way.
    pub own: Option<(PathBuf, PathBuf)>,
}

/// The minimum TLS version for clients. Connections between nodes always use 1.3.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MinTlsVersion {
    /// TLS 1.2, for legacy clients.
    Tls12,
    /// TLS 1.3.
    Tls13,
}

/// The TLS configurations built from the files.
pub(crate) struct TlsConfigs {
    pub(crate) subject: Option<Subject>,
    certificate: Option<CertificateDer<'static>>,
    pub(crate) client: Arc<ClientConfig>,
    /// Server configurations with optional and required client certificates; `None` without a certificate.
    pub(crate) servers: Option<(Arc<ServerConfig>, Arc<ServerConfig>)>,
}

/// Each file's modification time and length.
type FileVersions = Vec<Option<(SystemTime, u64)>>;

struct State {
    loaded: Arc<TlsConfigs>,
    versions: FileVersions,
    checked_at: Instant,
}

/// A certificate and its trusted CAs. Clones share it.
#[derive(Clone)]
pub struct Identity {
    files: Files,
    min_version: MinTlsVersion,
    state: Arc<Mutex<State>>,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.files, f)
    }
}

/// Identities are equal if they use the same files.
impl PartialEq for Identity {
    fn eq(&self, other: &Self) -> bool {
        self.files == other.files
    }
}

impl Eq for Identity {}

impl Identity {
    /// Reads the files.
    ///
    /// # Errors
    /// When one cannot be read, or they do not match.
    pub fn open(files: Files) -> Result<Self, Error> {
        Self::open_for(files, MinTlsVersion::Tls13)
    }

    /// Like [`Identity::open`], with a minimum TLS version for clients.
    ///
    /// # Errors
    /// As [`Identity::open`].
    pub fn open_for(files: Files, min_version: MinTlsVersion) -> Result<Self, Error> {
        let versions = files.versions();
        let state = State {
            loaded: Arc::new(TlsConfigs::read(&files, min_version)?),
            versions,
            checked_at: Instant::now(),
        };
        Ok(Self {
            files,
            min_version,
            state: Arc::new(Mutex::new(state)),
        })
    }

    /// The certificate's subject, or `None` if only a CA is configured.
    pub fn subject(&self) -> Option<Subject> {
        self.current().subject.clone()
    }

    /// Whether the certificate is valid for `host`.
    pub fn names(&self, host: &str) -> bool {
        let loaded = self.current();
        let certificate = loaded.certificate.as_ref();
        let certificate = certificate.and_then(|certificate| ParsedCertificate::try_from(certificate).ok());
        let both = certificate.zip(parse_host(host).ok());
        both.is_some_and(|(certificate, host)| verify_server_name(&certificate, &host).is_ok())
    }

    /// The minimum TLS version for clients.
    pub fn oldest(&self) -> MinTlsVersion {
        self.min_version
    }

    /// The source files.
    pub fn files(&self) -> &Files {
        &self.files
    }

    /// The current configuration, or the last valid one if the files do not match.
    pub(crate) fn current(&self) -> Arc<TlsConfigs> {
        let mut state = self.state.lock();
        if state.checked_at.elapsed() >= RELOAD_INTERVAL {
            state.checked_at = Instant::now();
            let versions = self.files.versions();
            if versions != state.versions {
                match TlsConfigs::read(&self.files, self.min_version) {
                    Ok(loaded) => {
                        tracing::info!(files = ?self.files, "new certificates are in use");
                        state.loaded = Arc::new(loaded);
                        state.versions = versions;
                    }
                    // The files may be partly updated. The next check picks up the rest.
                    Err(error) => {
                        let source = std::error::Error::source(&error).map(ToString::to_string);
                        tracing::warn!(%error, source, "changed certificates cannot be used; keeping the previous ones");
                    }
                }
            }
        }
        Arc::clone(&state.loaded)
    }
}

impl Files {
    fn versions(&self) -> FileVersions {
        let own = self.own.iter().flat_map(|(certificate, key)| [certificate, key]);
        let version = |path: &PathBuf| {
            let metadata = fs::metadata(path).ok()?;
            Some((metadata.modified().ok()?, metadata.len()))
        };
        own.chain([&self.ca]).map(version).collect()
    }
}

impl TlsConfigs {
    fn read(files: &Files, min_version: MinTlsVersion) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        let cas = certificates(&files.ca)?;
        for ca in &cas {
            roots.add(ca.clone()).map_err(Error::mismatch)?;
        }
        let roots = Arc::new(roots);
        let client = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(Error::mismatch)?
            .with_root_certificates(Arc::clone(&roots));
        let Some((certificate, key)) = &files.own else {
            return Ok(Self {
                subject: None,
                certificate: None,
                client: client_config(client.with_no_client_auth()),
                servers: None,
            });
        };
        let chain = certificates(certificate)?;
        let key = private_key(key)?;
        let subject = Subject::from_certificate(&chain[0])?;
        // `covey cert` also loads the CA's own files.
        if !cas.contains(&chain[0]) && !is_signed(&roots, &chain)? {
            return Err(Error::Untrusted {
                certificate: certificate.clone(),
                ca: files.ca.clone(),
            });
        }
        let own = client.with_client_auth_cert(chain.clone(), key.clone_key());
        let server = |clients| server_config(&roots, &chain, &key, clients);
        Ok(Self {
            subject: Some(subject),
            certificate: chain.first().cloned(),
            client: client_config(own.map_err(Error::mismatch)?),
            servers: Some((server(Some(min_version))?, server(None)?)),
        })
    }
}

/// Whether one of these CAs signed the certificate. Expiry is ignored, since a running node reloads a renewed one.
fn is_signed(roots: &Arc<RootCertStore>, chain: &[CertificateDer<'static>]) -> Result<bool, Error> {
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), provider());
    let verifier = verifier.build().map_err(Error::mismatch)?;
    let checked = verifier.verify_client_cert(&chain[0], &chain[1..], UnixTime::now());
    Ok(match checked {
        Ok(_) => true,
        Err(rustls::Error::InvalidCertificate(reason)) => matches!(
            reason,
            CertificateError::Expired
                | CertificateError::ExpiredContext { .. }
                | CertificateError::NotValidYet
                | CertificateError::NotValidYetContext { .. }
        ),
        Err(_) => false,
    })
}

/// The crypto provider for all connections.
#[allow(
    deprecated,
    reason = "`ring` has no post-quantum key exchange; the provider that does needs extra build tools (`docs/internals/design/security.md`)"
)]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

fn client_config(mut config: ClientConfig) -> Arc<ClientConfig> {
    // Outgoing connections always use HTTP/2.
    config.alpn_protocols = vec![PROTOCOLS[0].to_vec()];
    Arc::new(config)
}

/// `clients` sets the minimum TLS version and makes client certificates optional. `None` requires mTLS, for nodes.
fn server_config(
    roots: &Arc<RootCertStore>,
    chain: &[CertificateDer<'static>],
    key: &PrivateKeyDer<'static>,
    clients: Option<MinTlsVersion>,
) -> Result<Arc<ServerConfig>, Error> {
    let provider = provider();
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), Arc::clone(&provider));
    let verifier = match clients {
        None => verifier.build(),
        Some(_) => verifier.allow_unauthenticated().build(),
    };
    let versions: &[&SupportedProtocolVersion] = match clients {
        Some(MinTlsVersion::Tls12) => &[&TLS13, &TLS12],
        Some(MinTlsVersion::Tls13) | None => &[&TLS13],
    };
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)
        .map_err(Error::mismatch)?
        .with_client_cert_verifier(verifier.map_err(Error::mismatch)?)
        .with_single_cert(chain.to_vec(), key.clone_key())
        .map_err(Error::mismatch)?;
    config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
    Ok(Arc::new(config))
}

/// Reads one or more certificates from a PEM file.
pub(crate) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let text = read(path)?;
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    parsed
        .ok()
        .filter(|parsed| !parsed.is_empty())
        .ok_or_else(|| Error::Pem {
            path: path.to_owned(),
            what: "certificate",
        })
}

pub(crate) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, Error> {
    PrivateKeyDer::from_pem_slice(&read(path)?).map_err(|_| Error::Pem {
        path: path.to_owned(),
        what: "key",
    })
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    fs::read(path).map_err(|source| Error::File {
        path: path.to_owned(),
        source,
    })
}
