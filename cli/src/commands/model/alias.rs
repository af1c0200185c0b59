//! `covey model alias`: sets and protects aliases, and shows their history.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output, print_notice, timestamp_json, version, warn};
use covey_client::Client;
use covey_proto::v1;
use covey_state::Timestamp;

use crate::{cell, takeover};

/// Subcommands of `covey model alias`.
#[derive(Debug, clap::Subcommand)]
pub enum Alias {
    /// Assign an alias to a version, or remove it
    #[command(after_help = "Examples:\n  \
        covey model alias set flight_delay champion 2 --reason 'better in June'\n  \
        covey model alias set flight_delay champion 3 --expected 2\n  \
        covey model alias set flight_delay canary --remove")]
    Set {
        /// Name of the model
        model: String,
        /// Name of the alias
        alias: String,
        /// Version to assign the alias to
        #[arg(required_unless_present = "remove", value_parser = clap::value_parser!(u64).range(1..))]
        version: Option<u64>,
        /// Remove the alias
        #[arg(long, conflicts_with = "version")]
        remove: bool,
        /// Remove the alias even if deployments use it. Their replicas keep serving their current version. With a version, move the
        /// alias even if that changes a declared meaning of their predictions
        #[arg(long)]
        force: bool,
        /// Fail instead of warning if the version's predictions have another meaning, such as a class index instead of a probability
        #[arg(long, conflicts_with_all = ["force", "remove"])]
        check_meaning: bool,
        /// Fail unless the alias currently points to this version. Use 0 to require that it is unset
        #[arg(long, value_name = "VERSION")]
        expected: Option<u64>,
        /// Reason to record in the alias history
        #[arg(long, default_value = "")]
        reason: String,
    },
    /// Require a second user's approval to change an alias
    #[command(
        after_help = "Examples:\n  covey model alias protect flight_delay champion\n\n\
        One user approves each change, and a different user applies it. Jobs and pipelines cannot change a\n\
        protected alias. A deployment that follows the alias is protected too: approve its changes with --approve."
    )]
    Protect {
        /// Name of the model
        model: String,
        /// Name of the alias
        alias: String,
        /// Remove the protection from the alias
        #[arg(long)]
        lift: bool,
    },
    /// Approve one change to a protected alias, for another user to apply
    #[command(after_help = "Examples:\n  covey model alias approve flight_delay champion 3")]
    Approve {
        /// Name of the model
        model: String,
        /// Name of the alias
        alias: String,
        /// Version to approve for the alias
        #[arg(required_unless_present = "remove", value_parser = clap::value_parser!(u64).range(1..))]
        version: Option<u64>,
        /// Approve removing the alias
        #[arg(long, conflicts_with = "version")]
        remove: bool,
    },
    /// List protected aliases and their pending approvals
    #[command(after_help = "Examples:\n  covey model alias protected")]
    Protected,
    /// List the changes to an alias, with the version, time and user
    #[command(after_help = "Examples:\n  \
        covey model alias history flight_delay champion\n  \
        covey model alias history flight_delay champion --at 2013-06-01T12:00:00Z")]
    History {
        /// Name of the model
        model: String,
        /// Name of the alias
        alias: String,
        /// Only show the version that the alias pointed to at this time
        #[arg(long, value_name = "TIME", value_parser = cell::parse_timestamp)]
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
                check_meaning,
                expected,
                reason,
            } => {
                let target =
                    version.map_or_else(|| "nothing".to_owned(), |number| format!("version {number}"));
                let notice = format!("`{alias}` of model `{model}` now points to {target}");
                let version = version.unwrap_or(0);
                let request = v1::SetAliasRequest {
                    model,
                    alias,
                    version,
                    expected,
                    reason,
                    force,
                    check_meaning,
                };
                let reply = client.registry().set_alias(request.clone()).await?;
                reply.get_ref().warnings.iter().for_each(|it| warn(it));
                print_notice(&notice);
                takeover::confirm(client, &request.model, &request.alias, version).await;
            }
            Self::Protect { model, alias, lift } => {
                protect(client, v1::ProtectAliasRequest { model, alias, lift }).await?;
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
                print_notice("next: another user applies the change with `covey model alias set`");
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

/// Protects or unprotects an alias. Protecting one that is not set is allowed, but may be a typo.
async fn protect(client: &Client, request: v1::ProtectAliasRequest) -> Result<(), CliError> {
    client.registry().protect_alias(request.clone()).await?;
    let v1::ProtectAliasRequest { model, alias, lift } = request;
    if lift {
        return Ok(());
    }
    let notice = format!(
        "model `{model}` has no alias `{alias}` yet, so setting it needs an approval; if that is a typo, repeat this with --lift"
    );
    let request = v1::AliasHistoryRequest {
        model,
        alias,
        at_micros: None,
    };
    // The protection is in place, so a failure to look up the alias is not the command's failure.
    let is_unset = match client.registry().alias_history(request).await {
        Ok(reply) => reply
            .into_inner()
            .moves
            .last()
            .is_none_or(|last| last.version == 0),
        Err(status) => status.code() == tonic::Code::NotFound,
    };
    if is_unset {
        print_notice(&notice);
    }
    Ok(())
}

fn history(moves: Vec<v1::AliasMove>) -> Listing {
    let mut listing = Listing::new(&["at", "version", "previous", "by", "reason"]);
    for change in moves {
        listing.row([
            timestamp_json(change.at_micros),
            version(change.version),
            version(change.previous),
            change.by.into(),
            change.reason.into(),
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
