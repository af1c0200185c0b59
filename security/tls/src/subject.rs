//! Certificate subjects, encoded in SAN URIs as `covey://CLUSTER/node/NAME` or `covey://CLUSTER/user/NAME`, and
//! `covey://CLUSTER/group/NAME` for each group of a user.

use std::fmt;

use rustls::pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer as _;

use crate::error::Error;

const SCHEME: &str = "covey://";
/// The longest name of a cluster, a node, a user or a group.
const NAME_MAX: usize = 63;

/// The owner of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Holder {
    /// A node of the cluster, by its name.
    Node(String),
    /// A user or a service.
    User {
        name: String,
        /// The groups that it belongs to.
        groups: Vec<String>,
    },
}

/// The identity in a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    /// The name of the cluster whose CA signed it.
    pub cluster: String,
    /// Its owner.
    pub holder: Holder,
    /// Expiry, in seconds since the Unix epoch.
    pub expires_at: i64,
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.holder {
            Holder::Node(name) => write!(f, "node {name} of cluster {}", self.cluster),
            Holder::User { name, .. } => write!(f, "user {name} of cluster {}", self.cluster),
        }
    }
}

impl Subject {
    /// The node name, or `None` for a user certificate.
    pub fn node(&self) -> Option<&str> {
        match &self.holder {
            Holder::Node(name) => Some(name),
            Holder::User { .. } => None,
        }
    }

    /// Parses a certificate's subject.
    ///
    /// # Errors
    /// When it does not name exactly one holder.
    pub fn from_certificate(certificate: &CertificateDer<'_>) -> Result<Self, Error> {
        let foreign = |reason: &str| Error::Foreign(reason.to_owned());
        let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| foreign("it is malformed"))?;
        let names = parsed.subject_alternative_name().ok().flatten();
        let names = names.iter().flat_map(|names| &names.value.general_names);
        let uris = names.filter_map(|name| match name {
            GeneralName::URI(uri) => uri.strip_prefix(SCHEME),
            _ => None,
        });
        let mut found = None;
        let mut groups = Vec::new();
        for uri in uris {
            let parts: Vec<&str> = uri.split('/').collect();
            match parts[..] {
                [_, "group", name] => groups.push(name.to_owned()),
                [cluster, kind @ ("node" | "user"), name] if found.is_none() => {
                    found = Some((cluster.to_owned(), kind == "node", name.to_owned()));
                }
                _ => return Err(foreign("it names more than one holder, or an unknown kind")),
            }
        }
        let (cluster, is_node, name) = found.ok_or_else(|| foreign("it names neither a node nor a user"))?;
        Ok(Self {
            cluster,
            holder: if is_node { Holder::Node(name) } else { Holder::User { name, groups } },
            expires_at: parsed.validity().not_after.timestamp(),
        })
    }
}

/// The SAN URI for a kind and a name in a cluster.
pub(crate) fn uri(cluster: &str, kind: &str, name: &str) -> String {
    format!("{SCHEME}{cluster}/{kind}/{name}")
}

/// Rejects names that would be ambiguous in a SAN URI.
pub(crate) fn check_name(name: &str) -> Result<(), Error> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._@-".contains(c);
    if !name.is_empty() && name.len() <= NAME_MAX && name.chars().all(is_allowed) {
        Ok(())
    } else {
        Err(Error::Name(name.escape_debug().to_string()))
    }
}
