//! Gets the certificate of a new node from the cluster, before the node starts.
//!
//! Invariants: the token is sent only to a node whose certificate the invitation's CA signed; an interrupted start can be retried
//! with the same token until it expires.

use std::fs;

use anyhow::{Context as _, anyhow};
use covey_client::Client;
use covey_membership::split_addresses;
use covey_proto::metadata::REQUEST_ID;
use covey_proto::v1;
use covey_runtime::config::{Options, received_files};
use covey_runtime::identity::DataDir;
use covey_state::access::Secret;
use covey_tls::{Files, Identity, Invitation};
use tonic::Request;

/// The file next to the certificate with the digest of the token that claimed it.
const TOKEN_DIGEST_FILE: &str = "token.sha256";

/// Claims this invitation's certificate from the comma-separated `addresses` and stores it in the data directory. Does nothing if
/// the node already has it, has one configured, or belongs to a cluster.
pub(crate) async fn claim_certificate(
    options: Options,
    addresses: &str,
    invitation: &str,
) -> anyhow::Result<()> {
    let options = options.with_file()?;
    if options.tls_cert.is_some() {
        return Ok(());
    }
    let invitation: Invitation = invitation.parse()?;
    let data = DataDir::lock(&options.data_dir())?;
    let [ca, certificate, key] = received_files(&options.data_dir());
    let secret = Secret::new(invitation.secret());
    // Until the node has joined, a new invitation replaces the certificate: the first may have had the wrong address.
    let digest_path = certificate.with_file_name(TOKEN_DIGEST_FILE);
    let digest = secret.digest().to_string();
    if data.identity()?.is_some() || fs::read_to_string(&digest_path).is_ok_and(|stored| stored == digest) {
        return Ok(());
    }
    invitation.write_ca_bundle(&ca)?;

    let mut addresses = split_addresses(addresses);
    let first = Client::builder(addresses.next().context("--join has no address")?);
    let client = addresses.fold(first, covey_client::Builder::endpoint);
    let client = client.tls(Identity::open(Files { ca, own: None })?);
    let client = client.token(&secret.reveal()).connect().await?;

    let mut request = Request::new(v1::ClaimCertificateRequest {});
    let id = data.certificate_request()?.simple().to_string();
    let id = id.parse().expect("hexadecimal digits are ASCII");
    request.metadata_mut().insert(REQUEST_ID, id);
    let reply = client.access().claim_certificate(request).await;
    let reply =
        reply.map_err(|status| anyhow!("cannot get a certificate from the cluster: {}", status.message()))?;
    let signed = invitation.open(reply.into_inner().parcel.into())?;
    signed.write(&certificate, &key)?;
    fs::write(&digest_path, digest).with_context(|| format!("cannot write `{}`", digest_path.display()))
}
