//! `covey model alias`: moves aliases, protects them, and shows how they moved.

use covey_client::Client;
use covey_proto::v1;
use covey_state::Timestamp;

use crate::cell;
use crate::error::CliError;
use crate::output::{Listing, Output, moment, remark, version};

/// Verbs of `covey model alias`.
#[derive(Debug, clap::Subcommand)]
pub enum Alias {
    /// Point an alias to a version, or take it away
    #[command(after_help = "Examples:\n  \
        covey model alias set flight_delay champion 2 --reason 'better in June'\n  \
        covey model alias set flight_delay champion 3 --expected 2\n  \
        covey model alias set flight_delay canary --remove")]
    Set {
        /// The model
        model: String,
        /// The alias
        alias: String,
        /// The version to point to
        #[arg(required_unless_present = "remove", value_parser = clap::value_parser!(u64).range(1..))]
        version: Option<u64>,
        /// Take the alias away
        #[arg(long, conflicts_with = "version")]
        remove: bool,
        /// Take it away although deployments serve it; their replicas stay with the version that they have
        #[arg(long, requires = "remove")]
        force: bool,
        /// Refuse unless it points to this version now; 0: to nothing
        #[arg(long, value_name = "VERSION")]
        expected: Option<u64>,
        /// Why, for the history
        #[arg(long, default_value = "")]
        reason: String,
    },
    /// Have an alias move only by the word of two people
    #[command(
        after_help = "Examples:\n  covey model alias protect flight_delay champion\n\n\
        One person then approves a move, and another one makes it. Jobs and pipelines cannot."
    )]
    Protect {
        /// The model
        model: String,
        /// The alias
        alias: String,
        /// Set it free again
        #[arg(long)]
        lift: bool,
    },
    /// Approve one move of a protected alias, which somebody else then makes
    #[command(after_help = "Examples:\n  covey model alias approve flight_delay champion 3")]
    Approve {
        /// The model
        model: String,
        /// The alias
        alias: String,
        /// The version that it may point to
        #[arg(required_unless_present = "remove", value_parser = clap::value_parser!(u64).range(1..))]
        version: Option<u64>,
        /// It may be taken away
        #[arg(long, conflicts_with = "version")]
        remove: bool,
    },
    /// List the protected aliases, with the approvals that wait
    #[command(after_help = "Examples:\n  covey model alias protected")]
    Protected,
    /// List what an alias pointed to, when, and who moved it
    #[command(after_help = "Examples:\n  \
        covey model alias history flight_delay champion\n  \
        covey model alias history flight_delay champion --at 2013-06-01T12:00:00Z")]
    History {
        /// The model
        model: String,
        /// The alias
        alias: String,
        /// Only what it pointed to at this time
        #[arg(long, value_name = "TIME", value_parser = cell::moment_option)]
        at: Option<Timestamp>,
    },
}

impl Alias {
    pub(super) async fn run(self, client: &Client, output: Output) -> Result<(), CliError> {
        match self {
            Self::Set {
                model,
                alias,
                version,
                remove: _,
                force,
                expected,
                reason,
            } => {
                let said = version.map_or_else(|| "nothing".to_owned(), |number| format!("version {number}"));
                remark(&format!("pointing `{alias}` of model `{model}` to {said}"));
                let version = version.unwrap_or(0);
                let request = v1::SetAliasRequest {
                    model,
                    alias,
                    version,
                    expected,
                    reason,
                    force,
                };
                client.registry().set_alias(request).await?;
            }
            Self::Protect { model, alias, lift } => {
                client
                    .registry()
                    .protect_alias(v1::ProtectAliasRequest { model, alias, lift })
                    .await?;
            }
            Self::Approve {
                model,
                alias,
                version,
                ..
            } => {
                let version = version.unwrap_or(0);
                client
                    .registry()
                    .approve_alias(v1::ApproveAliasRequest {
                        model,
                        alias,
                        version,
                    })
                    .await?;
                remark("next: somebody else makes the move with `covey model alias set`");
            }
            Self::Protected => protected(client).await?.print(output),
            Self::History { model, alias, at } => {
                let at_micros = at.map(Timestamp::micros);
                let request = v1::AliasHistoryRequest {
                    model,
                    alias,
                    at_micros,
                };
                let reply = client.registry().alias_history(request).await?.into_inner();
                history(reply.moves).print(output);
            }
        }
        Ok(())
    }
}

fn history(moves: Vec<v1::AliasMove>) -> Listing {
    let mut listing = Listing::new(&["at", "version", "previous", "by", "reason"]);
    for moved in moves {
        listing.row([
            moment(moved.at_micros),
            version(moved.version),
            version(moved.previous),
            moved.by.into(),
            moved.reason.into(),
        ]);
    }
    listing
}

async fn protected(client: &Client) -> Result<Listing, CliError> {
    let reply = client.registry().list_models(v1::ListModelsRequest {}).await?;
    let mut listing = Listing::new(&["model", "alias", "approved by", "to version"]);
    for model in reply.into_inner().models {
        for (alias, approval) in model.protected {
            listing.row([
                model.name.clone().into(),
                alias.into(),
                approval.by.into(),
                version(approval.version),
            ]);
        }
    }
    Ok(listing)
}
