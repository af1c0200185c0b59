//! `covey token`: creates, lists and revokes API tokens.

use covey_cli_core::clock::now;
use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, print_notice, timestamp_json};
use covey_client::Client;
use covey_proto::metadata::ALL_PROJECTS;
use covey_proto::v1;
use covey_state::TimeSpan;
use covey_state::access::Secret;

use crate::access::Access;

/// Subcommands of `covey token`.
#[derive(Debug, clap::Subcommand)]
pub enum Token {
    /// Create an API token. The secret is shown only once
    #[command(after_help = "Examples:\n  \
        covey token create ci --role engineer --expires 90d\n  \
        covey token create checkout --role service --expires 365d --output json\n  \
        covey token create team --role engineer --project risk         valid in one project only\n  \
        covey token create node-4 --role node --expires 1h --once      single-use join token\n\n\
        The cluster stores only a hash of the token, so it cannot be retrieved later. Clients send it as\n\
        `authorization: Bearer TOKEN`, or as the password in HTTP Basic authentication.\n\n\
        While COVEY_PROJECT is set, --project is required: a project, or `*` for the whole cluster.")]
    Create {
        /// Name of the token, used to identify its requests
        name: String,
        /// Role to grant to the token. See `covey auth roles`
        #[arg(long, value_name = "ROLE")]
        role: String,
        /// Time until the token expires
        #[arg(long, default_value = "90d", value_name = "LENGTH")]
        expires: TimeSpan,
        /// Make the token valid for a single request, such as a node join
        #[arg(long)]
        once: bool,
    },
    /// List tokens, omitting their secrets
    #[command(after_help = "Examples:\n  covey token list\n  covey token list --output json")]
    List,
    /// Revoke a token
    #[command(after_help = "Examples:\n  covey token revoke ci")]
    Revoke {
        /// Name of the token
        name: String,
    },
}

impl Token {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        match self {
            Self::Create {
                name,
                role,
                expires,
                once,
            } => {
                let secret = Secret::new(rand::random());
                let request = v1::CreateTokenRequest {
                    name,
                    role,
                    secret_sha256: secret.digest().to_string(),
                    expires_at_micros: now().plus_micros(expires.micros()).micros(),
                    once,
                    project: token_project(access)?,
                    ..v1::CreateTokenRequest::default()
                };
                covey_definitions::require_projects(&client, &request.project).await?;
                let created = client.access().create_token(request).await;
                let token = match created {
                    Ok(reply) => reply.into_inner(),
                    Err(status) => return Err(creation_error(&client, status).await),
                };
                card(&token).with("token", secret.reveal()).print(access.output);
                print_notice("save the token now: it is not shown again");
            }
            Self::List => {
                let reply = client.access().list_tokens(v1::ListTokensRequest {}).await?;
                let titles = [
                    "token",
                    "role",
                    "state",
                    "expires",
                    "last used",
                    "created by",
                    "project",
                ];
                let mut listing = Listing::new(&titles);
                for token in reply.into_inner().tokens {
                    listing.row([
                        token.name.into(),
                        token.role.into(),
                        token.state.into(),
                        timestamp_json(token.expires_at_micros),
                        timestamp_json(token.used_at_micros.unwrap_or(0)),
                        token.created_by.into(),
                        token.project.into(),
                    ]);
                }
                listing.print(access.output);
            }
            Self::Revoke { name } => {
                let request = v1::RevokeTokenRequest { name };
                let token = client.access().revoke_token(request).await?.into_inner();
                card(&token).print(access.output);
                super::owner::warn_about_stopped(&client, &token.name).await;
            }
        }
        Ok(())
    }
}

/// Explains a name that is taken, possibly by a token that has ended.
async fn creation_error(client: &Client, status: tonic::Status) -> CliError {
    if status.code() != tonic::Code::AlreadyExists {
        return status.into();
    }
    let listed = client.access().list_tokens(v1::ListTokensRequest {}).await;
    let tokens = listed.map(|reply| reply.into_inner().tokens).unwrap_or_default();
    let message = status.message();
    let is_ended =
        |token: &&v1::Token| token.state != "good" && message.contains(&format!("`{}`", token.name));
    match tokens.iter().find(is_ended) {
        Some(token) => CliError::rejected(
            format!("{message}, and is {}", token.state),
            "choose another name; a name cannot be reused until 30 days after its token has ended",
        ),
        None => CliError::rejected(message, "choose another name; see `covey token list`"),
    }
}

/// The project that a new token is limited to; empty for the whole cluster. The environment does not decide that.
fn token_project(access: &Access) -> Result<String, CliError> {
    match access.selected_project() {
        None | Some(ALL_PROJECTS) => Ok(String::new()),
        Some(project) if access.explicit_project().is_some() => Ok(project.to_owned()),
        Some(project) => Err(CliError::usage(
            format!("COVEY_PROJECT is `{project}`, so the token's project must be given explicitly"),
            format!(
                "pass --project {project} to limit the token to it, or --project '*' for the whole cluster"
            ),
        )),
    }
}

fn card(token: &v1::Token) -> Card {
    let card = Card::default()
        .with("name", token.name.clone())
        .with("role", token.role.clone())
        .with("state", token.state.clone())
        .with("expires", timestamp_json(token.expires_at_micros));
    if token.project.is_empty() {
        card
    } else {
        card.with("project", token.project.clone())
    }
}
