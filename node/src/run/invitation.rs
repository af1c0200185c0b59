//! Gets the certificate of a new node from the cluster, before the node starts.
//!
//! Invariants: the token is shown only to a node that the invitation's authority has signed for; a start that is interrupted can be
//! repeated with the same token while that has not expired.

use std::fs;

use anyhow::{Context as _, anyhow};
use covey_client::Client;
use covey_membership::each_address;
use covey_proto::metadata::REQUEST_ID;
use covey_proto::v1;
use covey_runtime::config::{Options, received_files};
use covey_runtime::identity::DataDir;
use covey_state::access::Secret;
use covey_tls::{Files, Identity, Invitation};
use tonic::Request;

/// The file beside the certificate with the digest of the token that it was given for.
const CLAIMED: &str = "token.sha256";

/// Asks the nodes at `addresses`, separated by commas, for the certificate that waits for this invitation, and keeps it in the data
/// directory. Does nothing if the node has it already, is given one by its options, or belongs to a cluster.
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
    // Until it has joined, another invitation brings the node another certificate: the first may have been for a wrong address.
    let (claimed, digest) = (certificate.with_file_name(CLAIMED), secret.digest().to_string());
    if data.identity()?.is_some() || fs::read_to_string(&claimed).is_ok_and(|known| known == digest) {
        return Ok(());
    }
    invitation.write_authorities(&ca)?;

    let mut addresses = each_address(addresses);
    let first = Client::builder(addresses.next().context("--join names no node")?);
    let client = addresses.fold(first, covey_client::Builder::endpoint);
    let client = client.tls(Identity::open(Files { ca, own: None })?);
    let client = client.token(&secret.reveal()).connect().await?;

    let mut request = Request::new(v1::ClaimCertificateRequest {});
    let id = data.certificate_request()?.simple().to_string();
    let id = id.parse().expect("hexadecimal digits are ASCII");
    request.metadata_mut().insert(REQUEST_ID, id);
    let reply = client.access().claim_certificate(request).await;
    let reply = reply
        .map_err(|status| anyhow!("the cluster gives this node no certificate: {}", status.message()))?;
    let signed = invitation.open(reply.into_inner().parcel.into())?;
    signed.write(&certificate, &key)?;
    fs::write(&claimed, digest).with_context(|| format!("cannot write `{}`", claimed.display()))
}
