//! Whom a certificate is for. It stands in the alternative names, as `covey://CLUSTER/node/NAME` or `covey://CLUSTER/user/NAME`, and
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

/// Who shows a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Holder {
    /// A node of the cluster, by its name.
    Node(String),
    /// A user or a program.
    User {
        /// Its name.
        name: String,
        /// The groups that it belongs to.
        groups: Vec<String>,
    },
}

/// Whom a certificate is for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    /// The name of the cluster whose authority has signed it.
    pub cluster: String,
    /// Who shows it.
    pub holder: Holder,
    /// When it ends, in seconds since 1970.
    pub ends_at: i64,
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
    /// The name of the node that it is for; `None` if it is for a user.
    pub fn node(&self) -> Option<&str> {
        match &self.holder {
            Holder::Node(name) => Some(name),
            Holder::User { .. } => None,
        }
    }

    /// Reads whom a certificate is for.
    ///
    /// # Errors
    /// When it names nobody, or more than one.
    pub fn of(certificate: &CertificateDer<'_>) -> Result<Self, Error> {
        let foreign = |reason: &str| Error::Foreign(reason.to_owned());
        let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| foreign("it is damaged"))?;
        let names = parsed.subject_alternative_name().ok().flatten();
        let names = names.iter().flat_map(|names| &names.value.general_names);
        let uris = names.filter_map(|name| match name {
            GeneralName::URI(uri) => uri.strip_prefix(SCHEME),
            _ => None,
        });
        let (mut found, mut groups) = (None, Vec::new());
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
        let (cluster, is_node, name) = found.ok_or_else(|| foreign("it names no node and no user"))?;
        Ok(Self {
            cluster,
            holder: match is_node {
                true => Holder::Node(name),
                false => Holder::User { name, groups },
            },
            ends_at: parsed.validity().not_after.timestamp(),
        })
    }
}

/// The alternative name for a kind and a name in a cluster.
pub(crate) fn uri(cluster: &str, kind: &str, name: &str) -> String {
    format!("{SCHEME}{cluster}/{kind}/{name}")
}

/// Refuses names that could be read as something else in an alternative name.
pub(crate) fn check_name(name: &str) -> Result<(), Error> {
    let fits = |c: char| c.is_ascii_alphanumeric() || "._@-".contains(c);
    match !name.is_empty() && name.len() <= NAME_MAX && name.chars().all(fits) {
        true => Ok(()),
        false => Err(Error::Name(name.escape_debug().to_string())),
    }
}
