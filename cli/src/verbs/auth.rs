//! `covey auth`: shows who may do what, and turns authentication on and off.

use covey_proto::v1;

use super::context::identity_card;
use crate::access::Access;
use crate::error::CliError;
use crate::output::{Card, Listing, Output, remark, say};
use covey_client::Client;
use covey_state::access::Limits;

/// Verbs of `covey auth`.
#[derive(Debug, clap::Subcommand)]
pub enum Auth {
    /// Show how the cluster sees you
    #[command(after_help = "Examples:\n  covey auth whoami")]
    Whoami,
    /// Ask whether you, a user or a token may do something, and why; exit code 1 if not
    #[command(after_help = "Examples:\n  \
        covey auth can-i predict deployment/fraud\n  \
        covey auth can-i predict deployment/fraud --as alice --group risk\n  \
        covey auth can-i alter model/fraud --as token:ci\n\n\
        Actions: describe, read, write, predict, alter, join, run.\n\
        Objects: cluster, access, audit, and KIND/NAME or KIND/* of namespace, entity, view, column, service, dataset, artifact,\n\
        model, deployment, job, pipeline and experiment.")]
    CanI {
        /// What is to be done
        action: String,
        /// With what
        object: String,
        /// Somebody else: the name of a user, or token:NAME
        #[arg(long = "as", value_name = "WHO")]
        who: Option<String>,
        /// A group of that user; repeat it for several
        #[arg(long = "group", value_name = "GROUP", requires = "who")]
        groups: Vec<String>,
    },
    /// List the roles and what they allow
    #[command(
        after_help = "Examples:\n  covey auth roles\n\nMake your own with `kind: Role` and `covey apply`."
    )]
    Roles,
    /// List who has which role
    #[command(
        after_help = "Examples:\n  covey auth bindings\n\nMake them with `kind: RoleBinding` and `covey apply`."
    )]
    Bindings,
    /// Remove a role that nobody has
    #[command(after_help = "Examples:\n  covey auth remove-role fraud-team")]
    RemoveRole {
        /// Its name
        name: String,
    },
    /// Take back what a binding gives
    #[command(after_help = "Examples:\n  covey auth remove-binding fraud-team")]
    RemoveBinding {
        /// Its name
        name: String,
    },
    /// Let every request prove who sends it
    #[command(after_help = "Examples:\n  \
        covey token create root --role admin --expires 365d\n  \
        covey login --endpoint http://127.0.0.1:7400\n  \
        covey auth enable\n\n\
        It needs a good token with the role `admin`. If the last one ends, start a node with --without-authentication.")]
    Enable,
    /// Let everybody do everything, under any name
    #[command(after_help = "Examples:\n  covey auth disable")]
    Disable,
}

impl Auth {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        match self {
            Self::Whoami => {
                let identity = client.access().who_am_i(v1::WhoAmIRequest {}).await?;
                identity_card(&identity.into_inner()).print(access.output);
            }
            Self::CanI {
                action,
                object,
                who,
                groups,
            } => {
                let request = v1::CanIRequest {
                    action,
                    object,
                    r#as: who.unwrap_or_default(),
                    groups,
                };
                return can_i(&client, access.output, request).await;
            }
            Self::Roles => roles(&client, access.output).await?,
            Self::Bindings => {
                let request = v1::ListRoleBindingsRequest {};
                let reply = client.access().list_role_bindings(request).await?;
                let mut listing = Listing::new(&["binding", "role", "subjects"]);
                for binding in reply.into_inner().bindings {
                    listing.row([binding.name.into(), binding.role.into(), binding.subjects.into()]);
                }
                listing.print(access.output);
            }
            Self::RemoveRole { name } => {
                client
                    .access()
                    .remove_role(v1::RemoveRoleRequest { name })
                    .await?;
            }
            Self::RemoveBinding { name } => {
                let request = v1::RemoveRoleBindingRequest { name };
                client.access().remove_role_binding(request).await?;
            }
            Self::Enable => switch(&client, access.output, true).await?,
            Self::Disable => switch(&client, access.output, false).await?,
        }
        Ok(())
    }
}

async fn can_i(client: &Client, output: Output, request: v1::CanIRequest) -> Result<(), CliError> {
    let reply = client.access().can_i(request).await?.into_inner();
    match output {
        Output::Table => {
            let answer = if reply.allowed { "yes" } else { "no" };
            say(&format!("{answer}: {}", reply.reason));
        }
        Output::Json => Card::default()
            .with("allowed", reply.allowed)
            .with("reason", reply.reason)
            .print(output),
    }
    match reply.allowed {
        true => Ok(()),
        false => Err(CliError::refused(
            "that is not allowed",
            "an admin can give a role with `kind: RoleBinding` or `covey token create`",
        )),
    }
}

async fn roles(client: &Client, output: Output) -> Result<(), CliError> {
    let reply = client.access().list_roles(v1::ListRolesRequest {}).await?;
    let mut listing = Listing::new(&["role", "built in", "allows", "limits", "description"]);
    for role in reply.into_inner().roles {
        let grant = |grant: &v1::Grant| {
            let names = match grant.names.as_slice() {
                [all] if all == "*" => String::new(),
                names => format!(" {}", names.join(", ")),
            };
            format!("{}: {}{names}", grant.actions.join(", "), grant.kinds.join(", "))
        };
        let allows: Vec<String> = role.grants.iter().map(grant).collect();
        listing.row([
            role.name.into(),
            role.built_in.into(),
            allows.join("; ").into(),
            limits_text(role.limits.unwrap_or_default().into()).into(),
            role.description.into(),
        ]);
    }
    listing.print(output);
    Ok(())
}

fn limits_text(limits: Limits) -> String {
    let each = limits.named().into_iter();
    let each = each.filter_map(|(limit, most)| Some(format!("{limit} {}", most?)));
    each.collect::<Vec<_>>().join(", ")
}

/// Turns authentication on or off, and leaves the other settings as they are.
async fn switch(client: &Client, output: Output, authentication: bool) -> Result<(), CliError> {
    let known = client
        .access()
        .get_access_settings(v1::GetAccessSettingsRequest {})
        .await?;
    let wanted = v1::AccessSettings {
        authentication,
        ..known.into_inner()
    };
    let settings = client.access().set_access_settings(wanted).await?.into_inner();
    Card::default()
        .with("authentication", settings.authentication)
        .print(output);
    if authentication {
        if client.access().who_am_i(v1::WhoAmIRequest {}).await.is_err() {
            remark("you show no token yourself: `covey login` with that of an admin comes next");
        }
        remark("tools that read /metrics need a token with the role `viewer` from now on");
    }
    Ok(())
}
