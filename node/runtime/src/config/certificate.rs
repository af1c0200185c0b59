//! The node's TLS files: CA, certificate and key.

use std::path::{Path, PathBuf};

use covey_tls::{Files, Holder, Identity, MinTlsVersion, Subject};

use crate::error::{Failure, chain};

/// The paths of the CA, certificate and key that the cluster issued to a node.
pub fn received_files(data_dir: &Path) -> [PathBuf; 3] {
    ["ca.crt", "node.crt", "node.key"].map(|name| data_dir.join("tls").join(name))
}

/// Loads the CA, certificate and key, if configured. `min_version` is the minimum TLS version for clients.
pub(super) fn open(
    files: [Option<PathBuf>; 3],
    min_version: MinTlsVersion,
) -> Result<Option<Identity>, Failure> {
    let (ca, own) = match files {
        [None, None, None] if min_version == MinTlsVersion::Tls12 => {
            let reason = "the node has no certificate, so TLS is off; set --tls-ca, --tls-cert and --tls-key";
            return Err(Failure::invalid("allow-tls12", reason));
        }
        [None, None, None] => return Ok(None),
        [Some(ca), Some(certificate), Some(key)] => (ca, Some((certificate, key))),
        _ => {
            let reason = "--tls-ca, --tls-cert and --tls-key must be used together; set all three, or none";
            return Err(Failure::invalid("tls-cert", reason));
        }
    };
    let identity = Identity::open_for(Files { ca, own }, min_version)
        .map_err(|error| Failure::invalid("tls-cert", chain(&error)))?;
    match identity.subject() {
        Some(Subject {
            holder: Holder::Node(_),
            ..
        }) => Ok(Some(identity)),
        other => {
            let owner = other.map_or_else(String::new, |subject| subject.to_string());
            let reason =
                format!("it is the certificate of {owner}; create one with `covey cert create-node`");
            Err(Failure::invalid("tls-cert", reason))
        }
    }
}

/// Rejects a certificate that does not cover the advertised host, because verification would fail.
pub(super) fn check_host(identity: &Identity, field: &str, address: &str) -> Result<(), Failure> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    if identity.names(host) {
        return Ok(());
    }
    let name = identity.subject();
    let name = name.as_ref().and_then(Subject::node).unwrap_or("NAME");
    let reason = format!(
        "it does not name `{host}`, at which others reach this node ({field}); reissue it with `covey cert create-node {name} --host {host}`"
    );
    Err(Failure::invalid("tls-cert", reason))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use covey_tls::CertificateAuthority;

    use super::*;

    #[test]
    fn node_requires_a_node_certificate_with_matching_key_and_ca() {
        let directory = tempfile::tempdir().unwrap();
        let validity = Duration::from_secs(60);
        let ca = CertificateAuthority::create("test", validity).unwrap();
        let authority = CertificateAuthority::open(&ca.certificate, &ca.key).unwrap();
        let user = Holder::User {
            name: "ada".to_owned(),
            groups: Vec::new(),
        };
        let path = |name: &str| directory.path().join(name);
        std::fs::write(path("ca.crt"), ca.certificate).unwrap();
        for (name, holder) in [("n1", Holder::Node("n1".to_owned())), ("ada", user)] {
            let signed = authority
                .sign(&holder, &["10.0.0.1".to_owned()], validity)
                .unwrap();
            std::fs::write(path(&format!("{name}.crt")), signed.certificate).unwrap();
            std::fs::write(path(&format!("{name}.key")), signed.key).unwrap();
        }
        let paths = |files: [&str; 3]| files.map(|name| (!name.is_empty()).then(|| path(name)));
        let with = |files| open(paths(files), MinTlsVersion::Tls13);
        let identity = with(["ca.crt", "n1.crt", "n1.key"]).unwrap().unwrap();
        assert!(check_host(&identity, "peer-advertise", "10.0.0.1:7401").is_ok());
        let message = check_host(&identity, "peer-advertise", "10.0.0.2:7401").unwrap_err();
        let command = "covey cert create-node n1 --host 10.0.0.2";
        assert!(message.to_string().contains(command), "{message}");
        assert!(with(["", "", ""]).unwrap().is_none());
        let message = open(paths(["", "", ""]), MinTlsVersion::Tls12)
            .unwrap_err()
            .to_string();
        assert!(message.starts_with("allow-tls12 is invalid"), "{message}");
        for (files, expected) in [
            (["", "n1.crt", "n1.key"], "must be used together"),
            (["ca.crt", "n1.crt", "ada.key"], "do not match"),
            (["ca.crt", "ada.crt", "ada.key"], "user ada of cluster test"),
            (["ca.crt", "nobody.crt", "n1.key"], "nobody.crt"),
        ] {
            let message = with(files).unwrap_err().to_string();
            assert!(message.contains(expected), "{message}");
        }
    }
}
