//! Credentials for a joining node: a certificate if the cluster uses TLS, or else a token if authentication is enabled.

use std::net::IpAddr;

use covey_cli_core::clock::now;
use covey_cli_core::error::CliError;
use covey_cli_core::output::print_notice;
use covey_client::Client;
use covey_proto::v1;
use covey_state::access::{NODE, Secret};
use covey_state::time_span::HOUR;
use tonic::{Code, Status};

use crate::commands::cert::CertDirectory;

/// The join token's lifetime in microseconds.
const TOKEN_TTL: i64 = HOUR;

/// The credential in a new node's start command.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum JoinCredential {
    /// No credential: authentication is disabled, or an admin has to create the token.
    Nothing,
    /// An API token.
    Token(String),
    /// A token that the node exchanges for its certificate.
    Invitation(String),
    /// The name of a certificate that the user still has to create.
    Certificate(String),
}

impl JoinCredential {
    /// Adds the credential to the start command of a node at `host`.
    pub(super) fn add_to_command(&self, command: &str, host: &str) -> String {
        let is_local = host
            .parse::<IpAddr>()
            .map_or(host == "localhost", |address| address.is_loopback());
        let insecure = if is_local { "" } else { " --insecure" };
        match self {
            Self::Nothing => format!("{command}{insecure}"),
            Self::Token(token) => format!("COVEY_TOKEN={token} {command}{insecure}"),
            Self::Invitation(token) => format!("COVEY_TOKEN={token} {command}"),
            Self::Certificate(name) => {
                format!("{command} --tls-ca ca.crt --tls-cert {name}.crt --tls-key {name}.key")
            }
        }
    }
}

/// Prepares the cluster for a node at `host`. `authority` is the directory that may hold the CA key.
pub(super) async fn prepare(
    client: &Client,
    status: &v1::ClusterStatus,
    host: &str,
    authority: &CertDirectory,
) -> Result<JoinCredential, CliError> {
    if status
        .nodes
        .iter()
        .all(|node| node.certificate_ends_at_micros == 0)
    {
        return token(client).await;
    }
    let tokens = client.access().list_tokens(v1::ListTokensRequest {}).await;
    let tokens = unless_rejected(tokens)?.map(|reply| reply.into_inner().tokens);
    let name = free_name(status, &tokens.unwrap_or_default());
    if let Some((invitation, bundle)) = authority.invite(&name, host)? {
        let secret = Secret::new(invitation.secret());
        if unless_rejected(create_token(client, token_name(&name), &secret, bundle).await)?.is_some() {
            return Ok(JoinCredential::Invitation(invitation.reveal()));
        }
    }
    print_notice(&format!(
        "first create its certificate with `covey cert create-node {name} --host {host}`, and copy ca.crt, {name}.crt and {name}.key to it; \
         or have an admin who has ca.key run this command, and nothing has to be copied"
    ));
    Ok(JoinCredential::Certificate(name))
}

/// Returns `None` if the caller lacks permission, or the cluster version does not support tokens.
fn unless_rejected<T>(result: Result<T, Status>) -> Result<Option<T>, Status> {
    match result {
        Err(status) if matches!(status.code(), Code::PermissionDenied | Code::FailedPrecondition) => Ok(None),
        result => result.map(Some),
    }
}

/// A certificate name that no node or invitation uses. A name belongs permanently to the first node that presents it.
fn free_name(status: &v1::ClusterStatus, tokens: &[v1::Token]) -> String {
    let is_free = |name: &String| {
        let invited = token_name(name);
        status.nodes.iter().all(|node| node.certificate != *name)
            && tokens.iter().all(|token| token.name != invited)
    };
    let mut names = (status.nodes.len() + 1..).map(|number| format!("covey-{number}"));
    names.find(is_free).expect("there are more numbers than nodes")
}

fn token_name(node: &str) -> String {
    format!("join-{node}")
}

/// A new token for one node without a certificate, if the cluster requires one.
async fn token(client: &Client) -> Result<JoinCredential, CliError> {
    let settings = client
        .access()
        .get_access_settings(v1::GetAccessSettingsRequest {})
        .await;
    match settings {
        Ok(settings) if !settings.get_ref().authentication => return Ok(JoinCredential::Nothing),
        // Older releases require no token.
        Err(status) if status.code() == Code::Unimplemented => return Ok(JoinCredential::Nothing),
        Err(status) if status.code() == Code::PermissionDenied => {
            print_notice(
                "the node needs a token: ask an admin for `covey token create NAME --role node --once`",
            );
            return Ok(JoinCredential::Nothing);
        }
        Err(status) => return Err(status.into()),
        Ok(_) => {}
    }
    let secret = Secret::new(rand::random());
    let name = token_name(&secret.digest().to_string()[..8]);
    create_token(client, name, &secret, Vec::new()).await?;
    Ok(JoinCredential::Token(secret.reveal()))
}

async fn create_token(client: &Client, name: String, secret: &Secret, bundle: Vec<u8>) -> Result<(), Status> {
    let request = v1::CreateTokenRequest {
        name,
        role: NODE.to_owned(),
        secret_sha256: secret.digest().to_string(),
        expires_at_micros: now().plus_micros(TOKEN_TTL).micros(),
        once: true,
        parcel: bundle.into(),
        project: String::new(),
    };
    client.access().create_token(request).await?;
    print_notice("the token is valid for one node and expires in an hour");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn insecure_flag_is_only_added_for_remote_nodes_without_certificates() {
        let token = || "t".to_owned();
        for (credential, host, expected) in [
            (JoinCredential::Nothing, "127.0.0.1", "start"),
            (
                JoinCredential::Token(token()),
                "10.0.0.3",
                "COVEY_TOKEN=t start --insecure",
            ),
            (
                JoinCredential::Invitation(token()),
                "10.0.0.3",
                "COVEY_TOKEN=t start",
            ),
            (
                JoinCredential::Certificate("c".to_owned()),
                "10.0.0.3",
                "start --tls-ca ca.crt --tls-cert c.crt --tls-key c.key",
            ),
        ] {
            assert_eq!(credential.add_to_command("start", host), expected);
        }
    }

    #[test]
    fn pending_invitations_get_distinct_names() {
        let node = |certificate: &str| v1::Node {
            certificate: certificate.to_owned(),
            ..v1::Node::default()
        };
        let status = v1::ClusterStatus {
            nodes: vec![node("covey-1"), node("covey-3")],
            ..v1::ClusterStatus::default()
        };
        let invited = v1::Token {
            name: "join-covey-4".to_owned(),
            ..v1::Token::default()
        };
        assert_eq!(free_name(&status, &[]), "covey-4");
        assert_eq!(free_name(&status, &[invited]), "covey-5");
    }
}
