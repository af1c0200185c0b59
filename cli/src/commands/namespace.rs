//! `covey namespace`: manages namespaces, which have separate groups and declare their regions and the failures to survive.

use std::time::Duration;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, print_notice};
use covey_cli_core::waiting::{PollOutcome, wait_for};
use covey_client::Client;
use covey_proto::v1;
use covey_state::TimeSpan;

use crate::access::Access;
use crate::residency;

/// The failure that a namespace must tolerate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Survive {
    /// Tolerate a zone failure: at least three voters in the primary region, and a learner in every other region
    Zone,
    /// Tolerate a region failure: at least five voters, with two in the primary region and at most two in any region
    Region,
}

/// Home and goal.
#[derive(Debug, clap::Args)]
pub struct Policy {
    /// Primary region, which hosts the leaders of the namespace's Raft groups
    #[arg(long, value_name = "REGION", requires = "survive")]
    home: Option<String>,
    /// Type of failure that the namespace must tolerate
    #[arg(long, value_enum, requires = "home")]
    survive: Option<Survive>,
}

/// The thresholds for automatic splits.
#[derive(Debug, clap::Args)]
pub struct Thresholds {
    /// Split a group whose size on disk exceeds this many MiB
    #[arg(long, value_name = "NUMBER")]
    size_mib: Option<u32>,
    /// Split a group that handles more than this many log entries and reads per second
    #[arg(long, value_name = "NUMBER")]
    load: Option<u64>,
    /// Stop splitting automatically when the namespace has this many groups [default: 256]
    #[arg(long, value_name = "NUMBER")]
    max_groups: Option<u64>,
    /// Turn automatic splits off
    #[arg(long, conflicts_with_all = ["size_mib", "load", "max_groups"])]
    off: bool,
}

/// Subcommands of `covey namespace`.
#[derive(Debug, clap::Subcommand)]
pub enum Namespace {
    /// List namespaces
    #[command(after_help = "Examples:\n  covey namespace list\n  covey namespace list --output json")]
    List,
    /// Show a namespace and whether it meets its fault tolerance goal and region restriction
    #[command(after_help = "Examples:\n  covey namespace show default")]
    Show {
        /// Name of the namespace
        name: String,
    },
    /// Create a namespace with dedicated Raft groups
    #[command(after_help = "Examples:\n  \
        covey namespace create payments --home eu --survive region --groups 8\n  \
        covey namespace create scratch\n\n\
        To store an entity's rows only in these groups, set `namespace: payments` in its YAML definition.")]
    Create {
        /// Name of the namespace
        name: String,
        #[command(flatten)]
        policy: Policy,
        /// Number of Raft groups to partition the rows across. Must be a power of two. `covey namespace split` adds more later
        #[arg(long, default_value_t = 1, value_name = "NUMBER")]
        groups: u64,
        /// Store and process the namespace's data only on nodes in these regions (comma-separated)
        #[arg(long, value_name = "REGIONS", value_delimiter = ',')]
        regions: Vec<String>,
        /// How long to wait for the groups to be created. Use 0s to return immediately
        #[arg(long, default_value = "2m", value_name = "LENGTH")]
        wait: TimeSpan,
    },
    /// Set a namespace's primary region and fault tolerance goal. Omit both options to clear them
    #[command(after_help = "Examples:\n  \
        covey namespace set default --home eu --survive zone\n  \
        covey namespace set payments --home us --survive region")]
    Set {
        /// Name of the namespace
        name: String,
        #[command(flatten)]
        policy: Policy,
    },
    /// Restrict a namespace's data to regions (data residency), and wait until none of it is stored elsewhere
    #[command(after_help = "Examples:\n  \
        covey namespace restrict payments --regions eu\n  \
        covey namespace restrict payments --lift")]
    Restrict {
        /// Name of the namespace
        name: String,
        /// Regions whose nodes may store and process its data (comma-separated). Replaces the earlier ones
        #[arg(
            long,
            value_name = "REGIONS",
            value_delimiter = ',',
            required_unless_present = "lift"
        )]
        regions: Vec<String>,
        /// Remove the restriction
        #[arg(long, conflicts_with = "regions")]
        lift: bool,
        /// How long to wait for data outside the regions to be moved and deleted. Use 0s to return immediately
        #[arg(long, default_value = "10m", value_name = "LENGTH")]
        wait: TimeSpan,
    },
    /// Split a namespace's Raft groups until it has the given number, while reads and writes continue
    #[command(after_help = "Examples:\n  covey namespace split default --groups 16\n\n\
        Splits cannot be undone. To stop early, run the command with the current number of groups.")]
    Split {
        /// Name of the namespace
        name: String,
        /// Total number of Raft groups. A power of two gives groups of equal size
        #[arg(long, value_name = "NUMBER")]
        groups: u64,
        /// How long to wait for the splits. Use 0s to return immediately
        #[arg(long, default_value = "10m", value_name = "LENGTH")]
        wait: TimeSpan,
    },
    /// Split a namespace's Raft groups automatically by size or load. Replaces the earlier thresholds
    #[command(after_help = "Examples:\n  \
        covey namespace auto-split default --size-mib 16384 --load 5000\n  \
        covey namespace auto-split default --off")]
    AutoSplit {
        /// Name of the namespace
        name: String,
        #[command(flatten)]
        thresholds: Thresholds,
    },
}

impl Policy {
    /// The request that sets this policy and changes nothing else.
    fn into_request(self, name: &str) -> v1::PutNamespaceRequest {
        let survive = match self.survive {
            None => v1::Survival::Unspecified,
            Some(Survive::Zone) => v1::Survival::Zone,
            Some(Survive::Region) => v1::Survival::Region,
        };
        v1::PutNamespaceRequest {
            name: name.to_owned(),
            home: self.home.unwrap_or_default(),
            survive: survive.into(),
            ..v1::PutNamespaceRequest::default()
        }
    }
}

impl Namespace {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        match self {
            Self::List => listing(&list(&client).await?).print(access.output),
            Self::Show { name } => show(&client, &name).await?.print(access.output),
            Self::Restrict {
                name,
                regions,
                lift,
                wait,
            } => {
                restrict(&client, &name, if lift { Vec::new() } else { regions }, wait).await?;
                show(&client, &name).await?.print(access.output);
            }
            Self::Create {
                name,
                policy,
                groups,
                regions,
                wait,
            } => {
                if list(&client).await?.iter().any(|existing| existing.name == name) {
                    let message = format!("namespace `{name}` already exists");
                    return Err(CliError::rejected(
                        message,
                        "change it with `covey namespace set`",
                    ));
                }
                let request = v1::PutNamespaceRequest {
                    groups,
                    regions: (!regions.is_empty()).then(|| covey_definitions::regions(regions)),
                    ..policy.into_request(&name)
                };
                covey_definitions::put_namespace(&client, request).await?;
                if wait.micros() > 0 {
                    wait_until_created(&client, &name, wait.duration()).await?;
                }
                card(&find(&client, &name).await?).print(access.output);
            }
            Self::Set { name, policy } => {
                find(&client, &name).await?;
                let changed = covey_definitions::put_namespace(&client, policy.into_request(&name)).await?;
                card(&changed).print(access.output);
                print_notice("replicas move automatically; see `covey status`");
            }
            Self::Split { name, groups, wait } => {
                split(&client, &name, groups, wait).await?;
                card(&find(&client, &name).await?).print(access.output);
            }
            Self::AutoSplit { name, thresholds } => {
                set_auto_split(&client, &name, thresholds).await?;
                card(&find(&client, &name).await?).print(access.output);
            }
        }
        Ok(())
    }
}

/// All namespaces.
pub(crate) async fn list(client: &Client) -> Result<Vec<v1::Namespace>, CliError> {
    let request = v1::ListNamespacesRequest::default();
    Ok(client
        .cluster()
        .list_namespaces(request)
        .await?
        .into_inner()
        .namespaces)
}

/// Waits until all groups of a namespace exist.
pub(crate) async fn wait_until_created(client: &Client, name: &str, wait: Duration) -> Result<(), CliError> {
    wait_for(
        &format!("creating the groups of namespace {name}"),
        wait,
        async || {
            let created = find(client, name).await?.made;
            Ok(if created {
                PollOutcome::Reached(())
            } else {
                PollOutcome::Pending("some are still pending".to_owned())
            })
        },
    )
    .await
}

async fn split(client: &Client, name: &str, groups: u64, wait: TimeSpan) -> Result<(), CliError> {
    let request = v1::SplitNamespaceRequest {
        name: name.to_owned(),
        groups,
    };
    client.cluster().split_namespace(request).await?;
    if wait.micros() == 0 {
        return Ok(());
    }
    wait_for(
        &format!("splitting namespace {name}"),
        wait.duration(),
        async || {
            let done = find(client, name).await?.current_groups;
            Ok(if done >= groups {
                PollOutcome::Reached(())
            } else {
                PollOutcome::Partial {
                    done,
                    total: groups,
                    text: "groups".to_owned(),
                }
            })
        },
    )
    .await
}

async fn set_auto_split(client: &Client, name: &str, thresholds: Thresholds) -> Result<(), CliError> {
    if thresholds.size_mib.is_none() && thresholds.load.is_none() && !thresholds.off {
        return Err(CliError::usage(
            format!("no threshold was given for namespace `{name}`"),
            "pass --size-mib, --load or both, or --off",
        ));
    }
    let auto = v1::AutoSplit {
        bytes: u64::from(thresholds.size_mib.unwrap_or(0)) << 20,
        load: thresholds.load.unwrap_or(0),
        max_groups: thresholds.max_groups,
    };
    let request = v1::SetAutoSplitRequest {
        name: name.to_owned(),
        auto_split: (!thresholds.off).then_some(auto),
    };
    client.cluster().set_auto_split(request).await?;
    Ok(())
}

async fn find(client: &Client, name: &str) -> Result<v1::Namespace, CliError> {
    let existing = list(client)
        .await?
        .into_iter()
        .find(|existing| existing.name == name);
    existing.ok_or_else(|| {
        let message = format!("namespace `{name}` does not exist");
        CliError::rejected(
            message,
            "see `covey namespace list`, or create it with `covey namespace create`",
        )
    })
}

/// Replaces a namespace's regions, and keeps its policy.
async fn restrict(client: &Client, name: &str, regions: Vec<String>, wait: TimeSpan) -> Result<(), CliError> {
    let existing = find(client, name).await?;
    let request = v1::PutNamespaceRequest {
        name: existing.name,
        home: existing.home,
        survive: existing.survive,
        groups: 0,
        regions: Some(covey_definitions::regions(regions)),
    };
    covey_definitions::put_namespace(client, request).await?;
    if wait.micros() > 0 {
        residency::wait_until_confined(client, name, wait.duration()).await?;
    }
    Ok(())
}

/// A namespace's card, with the state of its restriction.
async fn show(client: &Client, name: &str) -> Result<Card, CliError> {
    let namespace = find(client, name).await?;
    let state = if namespace.regions.is_empty() {
        None
    } else {
        match residency::pending(client, name).await? {
            pending if pending.is_empty() => Some("complete".to_owned()),
            pending => Some(format!("incomplete: {}", pending.join("; "))),
        }
    };
    Ok(card(&namespace).with("residency", state))
}

fn listing(namespaces: &[v1::Namespace]) -> Listing {
    let mut listing = Listing::new(&[
        "namespace",
        "groups",
        "home",
        "survive",
        "made",
        "broken",
        "regions",
    ]);
    for namespace in namespaces {
        listing.row([
            namespace.name.clone().into(),
            groups_text(namespace).into(),
            namespace.home.clone().into(),
            survive_text(namespace).into(),
            namespace.made.into(),
            namespace.broken.clone().into(),
            namespace.regions.join(",").into(),
        ]);
    }
    listing
}

fn card(namespace: &v1::Namespace) -> Card {
    let auto = namespace.auto_split.as_ref();
    let nonzero = |number: &u64| *number > 0;
    Card::default()
        .with("namespace", namespace.name.clone())
        .with("groups", groups_text(namespace))
        .with("home", namespace.home.clone())
        .with("survive", survive_text(namespace))
        .with("made", namespace.made)
        .with("broken", namespace.broken.clone())
        .with("group count", namespace.current_groups.max(namespace.groups))
        .with("target groups", Some(namespace.target_groups).filter(nonzero))
        .with("split above bytes", auto.map(|auto| auto.bytes).filter(nonzero))
        .with("split above load", auto.map(|auto| auto.load).filter(nonzero))
        .with("max groups", auto.and_then(|auto| auto.max_groups))
        .with("regions", namespace.regions.join(","))
}

/// The groups as ranges, such as `1-4,9-9`.
fn groups_text(namespace: &v1::Namespace) -> String {
    if !namespace.group_ids.is_empty() {
        let runs = namespace.group_ids.chunk_by(|group, next| group + 1 == *next);
        let ranges: Vec<String> = runs
            .map(|run| format!("{}-{}", run[0], run[run.len() - 1]))
            .collect();
        return ranges.join(",");
    }
    // Earlier releases report only the first group and the number.
    let last = namespace.first_group + namespace.groups.max(1) - 1;
    format!("{}-{last}", namespace.first_group)
}

fn survive_text(namespace: &v1::Namespace) -> &'static str {
    match namespace.survive() {
        v1::Survival::Unspecified => "",
        v1::Survival::Zone => "zone",
        v1::Survival::Region => "region",
    }
}
