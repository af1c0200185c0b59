//! `covey token`: makes, lists and revokes API tokens.

use covey_proto::v1;
use covey_state::access::Secret;
use covey_state::{Length, Timestamp};

use crate::access::Access;
use crate::error::CliError;
use crate::output::{Card, Listing, moment, remark};

/// Verbs of `covey token`.
#[derive(Debug, clap::Subcommand)]
pub enum Token {
    /// Make a token and show it, this once
    #[command(after_help = "Examples:\n  \
        covey token create ci --role engineer --expires 90d\n  \
        covey token create checkout --role service --expires 365d --output json\n  \
        covey token create node-4 --role node --expires 1h --once      for the node that joins with it\n\n\
        The cluster keeps a digest of it only, so nobody can look it up later.\n\
        Whoever has it sends `authorization: Bearer TOKEN`, or it as the password of HTTP Basic.")]
    Create {
        /// Its name, under which its requests are known
        name: String,
        /// The role of whoever shows it: see `covey auth roles`
        #[arg(long, value_name = "ROLE")]
        role: String,
        /// When it ends, from now on
        #[arg(long, default_value = "90d", value_name = "LENGTH")]
        expires: Length,
        /// Good for one request, such as the joining of a node
        #[arg(long)]
        once: bool,
    },
    /// List the tokens, without their secrets
    #[command(after_help = "Examples:\n  covey token list\n  covey token list --output json")]
    List,
    /// Make a token worthless
    #[command(after_help = "Examples:\n  covey token revoke ci")]
    Revoke {
        /// Its name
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
                    ..v1::CreateTokenRequest::default()
                };
                let token = client.access().create_token(request).await?.into_inner();
                card(&token).with("token", secret.reveal()).print(access.output);
                remark("keep it now: it is not shown again");
            }
            Self::List => {
                let reply = client.access().list_tokens(v1::ListTokensRequest {}).await?;
                let titles = ["token", "role", "state", "expires", "last used", "created by"];
                let mut listing = Listing::new(&titles);
                for token in reply.into_inner().tokens {
                    listing.row([
                        token.name.into(),
                        token.role.into(),
                        token.state.into(),
                        moment(token.expires_at_micros),
                        moment(token.used_at_micros.unwrap_or(0)),
                        token.created_by.into(),
                    ]);
                }
                listing.print(access.output);
            }
            Self::Revoke { name } => {
                let request = v1::RevokeTokenRequest { name };
                let token = client.access().revoke_token(request).await?.into_inner();
                card(&token).print(access.output);
            }
        }
        Ok(())
    }
}

fn card(token: &v1::Token) -> Card {
    Card::default()
        .with("name", token.name.clone())
        .with("role", token.role.clone())
        .with("state", token.state.clone())
        .with("expires", moment(token.expires_at_micros))
}

/// This machine's time.
pub(crate) fn now() -> Timestamp {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let micros = since.unwrap_or_default().as_micros();
    Timestamp::from_micros(i64::try_from(micros).unwrap_or(i64::MAX))
}
