//! `covey feature`: shows the catalog, writes rows, reads feature vectors.

mod dead_letters;
mod entities;
mod erase;
mod erasures;
mod get;
mod grant;
mod index;
mod nearest;
mod push;
mod rows;
mod search;
mod show;
mod suppression;
mod usage;

pub(crate) use push::Push;
pub(crate) use push::stream::event_types;
pub(crate) use rows::{AsOf, Rows};

use covey_cli_core::error::CliError;
use covey_cli_core::output::Card;
use covey_client::{Client, with_long_timeout};
use covey_files::ColumnTypes;
use covey_proto::convert::{data_type, declared_type};
use covey_proto::v1;
use covey_state::access::project::SEPARATOR;

use crate::access::Access;

/// Subcommands of `covey feature`.
#[derive(Debug, clap::Subcommand)]
pub enum Feature {
    /// List feature views
    #[command(after_help = "Examples:\n  covey feature list\n  covey feature list --output json")]
    List,
    /// Show a feature view's columns, conditions and aggregates
    #[command(after_help = "Examples:\n  covey feature show weather")]
    Show {
        /// Name of the feature view
        view: String,
    },
    /// Let a project's deployed models use a PII column that stays masked for its members
    #[command(
        after_help = "Examples:\n  covey feature grant cards salary --to ads --project risk\n\n\
        Adds to the column's `model_readers`. Predictions can reveal the values that a model receives."
    )]
    Grant {
        #[command(flatten)]
        column: grant::GrantedColumn,
        /// Projects whose models may use the column, which can include its own
        #[arg(long, required = true, value_delimiter = ',', value_name = "PROJECT")]
        to: Vec<String>,
    },
    /// Revoke the grant of a PII column to a project's models
    #[command(
        after_help = "Examples:\n  covey feature revoke cards salary --from ads --project risk\n\n\
        Deployments that depend on the grant reject predictions from then on."
    )]
    Revoke {
        #[command(flatten)]
        column: grant::GrantedColumn,
        /// Projects to remove from the column's `model_readers`
        #[arg(long, required = true, value_delimiter = ',', value_name = "PROJECT")]
        from: Vec<String>,
    },
    /// Ingest rows from files into a feature view
    #[command(after_help = "Examples:\n  \
        covey feature push weather --file weather.parquet --rename time_hour=event_time\n  \
        covey feature push weather --file today.csv --producer station-7\n  \
        covey feature push planes --file planes.parquet --event-time 2012-01-01\n  \
        covey feature push sales --file sales.csv.gz --check-first\n  \
        covey feature push sales --file umsatz.csv --decimal-separator comma --date-order dmy\n  \
        covey feature push sales --file exports/sales --strict\n\n\
        The file must contain the join keys, the view's columns and `event_time`. Directories are read\n\
        recursively, several files at a time.\n\n\
        Previously ingested rows are skipped, so you can push the entire file or directory again after a\n\
        failure, or after correcting or adding rows. Invalid rows are rejected with a line number and\n\
        reason, and the remaining rows are ingested.")]
    Push(Push),
    /// Read a feature service's values for one or more entities
    #[command(after_help = "Examples:\n  \
        covey feature get flight_delay --entity origin=JFK --entity carrier=UA --entity tailnum=N14228 ...\n  \
        covey feature get flight_delay --file flights.csv --as-of 2013-07-01T12:00:00Z")]
    Get(get::Get),
    /// Find the nearest neighbors of a vector or entity
    #[command(after_help = "Examples:\n  \
        covey feature nearest items --entity item_id=42\n  \
        covey feature nearest items --vector 0.25,-1,0.5 --by euclidean --count 20\n  \
        covey feature nearest items --entity item_id=42 --filter 'in_stock and price < 20' --exclude item_id=7\n\n\
        The search is approximate if the column has an index, and exact otherwise.")]
    Nearest(nearest::Nearest),
    /// Show the state of a feature view's vector indexes on the connected node
    #[command(after_help = "Examples:\n  covey feature index items\n  covey feature index items --wait")]
    Index(index::Index),
    /// Search entities, views, features and services by name, description, owner and tags
    #[command(
        after_help = "Examples:\n  covey feature search payment\n  covey feature search risk-team gold --output json"
    )]
    Search {
        /// Search terms. All must match, ignoring case
        #[arg(required = true)]
        words: Vec<String>,
    },
    /// Show which services, models and deployments use each feature
    #[command(
        after_help = "Examples:\n  covey feature usage\n  covey feature usage weather\n  covey feature usage --unused\n\n\
        Covers each model's latest version and any versions with an alias. Clients that read a feature\n\
        service directly are not tracked."
    )]
    Usage {
        /// Only show features in this view
        view: Option<String>,
        /// Only show features that no model or deployment uses
        #[arg(long)]
        unused: bool,
    },
    /// Show data freshness and missing values for a feature view
    #[command(after_help = "Examples:\n  covey feature freshness weather")]
    Freshness {
        /// Name of the feature view
        view: String,
    },
    /// List, replay or discard a view's rejected rows
    #[command(after_help = "Examples:\n  \
        covey feature dead-letters weather --limit 20\n  \
        covey feature dead-letters weather --replay\n  \
        covey feature dead-letters weather --discard --source stations\n\n\
        A replay uses the current definitions of the view and its sources. It is safe to repeat or\n\
        interrupt: no row is stored twice. Rows that are still invalid remain, with their new reason.")]
    DeadLetters(dead_letters::DeadLetters),
    /// Repair the order of simultaneous events in the views of a stored stream
    #[command(after_help = "Examples:\n  covey feature repair-order payments\n\n\
        Run it once for each stored stream if the cluster was restored, or a group recovered, before\n\
        cluster version 5. It is safe to repeat or interrupt, and earlier training sets still rebuild.")]
    RepairOrder {
        /// Name of the stored stream
        stream: String,
    },
    /// Permanently erase the stored data of one or more entities
    #[command(after_help = "Examples:\n  \
        covey feature erase --entity card_id=4711 --dry-run\n  \
        covey feature erase --entity card_id=4711 --rewrite-datasets\n  \
        covey feature erase --entity card_id=4711 --replace-backups /backups/fraud\n  \
        covey feature erase --file leavers.csv --output json\n\n\
        Deletes the entities' rows, history, window aggregates, dead letters and logged predictions, and\n\
        any training sets that contain them. This cannot be undone. The output lists the data that was\n\
        erased and the locations that were not searched. Sources then skip their rows up to\n\
        the time of the erasure; later events are stored as usual.")]
    Erase(erase::Erase),
    /// List the erasures that are running or were interrupted
    #[command(after_help = "Examples:\n  covey feature erasures\n\n\
        An interrupted erasure is resumed automatically, once all groups are available.")]
    Erasures,
    /// Manage the suppression list, which keeps the rows of erased entities from returning
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey feature suppression export erased.list\n  \
            covey feature suppression remove --entity card_id=4711"
    )]
    Suppression(suppression::Suppression),
    /// Manage feature services
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey feature service list\n  \
            covey feature service show flight_delay"
    )]
    Service(Service),
}

/// Subcommands of `covey feature service`.
#[derive(Debug, clap::Subcommand)]
pub enum Service {
    /// List feature services
    #[command(after_help = "Examples:\n  covey feature service list")]
    List,
    /// Show a feature service's features, in vector order
    #[command(after_help = "Examples:\n  covey feature service show flight_delay")]
    Show {
        /// Name of the feature service
        service: String,
    },
    /// Remove a feature service
    #[command(after_help = "Examples:\n  covey feature service remove flight_delay_plain")]
    Remove {
        /// Name of the feature service
        service: String,
    },
}

impl Feature {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        match self {
            Self::List => show::views(&catalog(&client).await?).print(access.output),
            Self::Show { view } => show::view(&catalog(&client).await?, &view, access.output)?,
            Self::Grant { column, to } => column.grant(&client, to, access.output).await?,
            Self::Revoke { column, from } => column.revoke(&client, from, access.output).await?,
            Self::Push(push) => return push.run(&client, access.output).await,
            Self::Get(get) => return get.run(&client, access.output).await,
            Self::Erase(erase) => return erase.run(&client, access.output).await,
            Self::Erasures => return erasures::list(&client, access.output).await,
            Self::Suppression(command) => return command.run(&client, access.output).await,
            Self::Nearest(nearest) => return nearest.run(&client, access.output).await,
            Self::Index(index) => return index.run(&client, access.output).await,
            Self::Search { words } => search::find(&catalog(&client).await?, &words).print(access.output),
            Self::Usage { view, unused } => {
                let definitions = catalog(&client).await?;
                let listing = usage::list(&client, &definitions, view.as_deref(), unused).await?;
                listing.print(access.output);
            }
            Self::Freshness { view } => {
                let request = v1::ProfileViewRequest { view };
                let profile = client.features().profile_view(request).await?.into_inner();
                show::freshness(&profile, access.output);
            }
            Self::DeadLetters(letters) => return letters.run(&client, access.output).await,
            Self::RepairOrder { stream } => {
                let request = with_long_timeout(v1::RepairEventOrderRequest { view: stream });
                let reply = client.features().repair_event_order(request).await?.into_inner();
                let card = Card::default().with("changed events", reply.changed_events);
                card.print(access.output);
            }
            Self::Service(Service::List) => show::services(&catalog(&client).await?).print(access.output),
            Self::Service(Service::Show { service }) => {
                show::service(&catalog(&client).await?, &service)?.print(access.output);
            }
            Self::Service(Service::Remove { service }) => {
                let request = v1::RemoveServiceRequest { name: service };
                client.features().remove_service(request).await?;
            }
        }
        Ok(())
    }
}

/// Fetches the cluster's catalog.
pub(crate) async fn catalog(client: &Client) -> Result<v1::Catalog, CliError> {
    Ok(client
        .features()
        .get_catalog(v1::GetCatalogRequest {})
        .await?
        .into_inner())
}

/// Finds a view in the catalog.
pub(crate) fn find_view<'a>(
    catalog: &'a v1::Catalog,
    name: &str,
) -> Result<(&'a v1::InstalledView, &'a v1::FeatureView), CliError> {
    let defined = |installed: &'a v1::InstalledView| Some((installed, installed.definition.as_ref()?));
    let found = catalog
        .views
        .iter()
        .filter_map(defined)
        .find(|(_, view)| view.name == name);
    let hint = if name.contains(SEPARATOR) {
        "see `covey feature list`; for a view that is not shared with you, select its project with --project"
    } else {
        "see `covey feature list`"
    };
    found.ok_or_else(|| CliError::rejected(format!("view `{name}` does not exist"), hint))
}

/// The types of all join keys of the catalog, by name. The project's own entities take precedence over those of shared views.
pub(crate) fn join_key_types(catalog: &v1::Catalog) -> ColumnTypes {
    let own = catalog.entities.iter().filter(|it| !it.name.contains(SEPARATOR));
    key_types(catalog.entities.iter().chain(own))
}

/// The types of these entities' join keys. The last key of a name wins.
fn key_types<'a>(entities: impl Iterator<Item = &'a v1::Entity>) -> ColumnTypes {
    let keys = entities.flat_map(|entity| &entity.join_keys);
    keys.filter_map(|key| Some((key.name.clone(), data_type(key.data_type, "data_type").ok()?)))
        .collect()
}

/// The types of the columns of a request to a service, by name: join keys and request features.
pub(crate) fn request_types(catalog: &v1::Catalog, service: &str) -> ColumnTypes {
    let mut types = join_key_types(catalog);
    let service = catalog.services.iter().filter(|known| known.name == service);
    // Two projects may give a join key different types.
    for selection in service.clone().flat_map(|service| &service.views) {
        if let Ok((_, view)) = find_view(catalog, &selection.view) {
            types.extend(key_types(
                catalog.entities.iter().filter(|it| it.name == view.entity),
            ));
        }
    }
    for (join_key, alias) in service
        .clone()
        .flat_map(|service| &service.views)
        .flat_map(|view| &view.keys)
    {
        if let Some(known) = types.get(join_key).copied() {
            types.insert(alias.clone(), known);
        }
    }
    for feature in service.flat_map(|service| &service.request) {
        if let Ok(known) = declared_type(feature.data_type, feature.element, feature.dimension) {
            types.insert(feature.name.clone(), known);
        }
    }
    types
}

/// The join keys by which a service looks up its features, as its callers name them.
pub(crate) fn key_names(catalog: &v1::Catalog, service: &str) -> Vec<String> {
    let service = catalog.services.iter().filter(|known| known.name == service);
    let computed = service.clone().flat_map(|service| &service.transformations);
    let computed: Vec<&String> = computed.map(|it| &it.name).collect();
    let mut names = Vec::new();
    for selection in service.flat_map(|service| &service.views) {
        let Ok((_, view)) = find_view(catalog, &selection.view) else {
            continue;
        };
        let known = catalog.entities.iter().filter(|known| known.name == view.entity);
        for key in known.flat_map(|entity| &entity.join_keys) {
            let name = selection.keys.get(&key.name).unwrap_or(&key.name);
            let is_supplied = !covey_state::catalog::is_lookup_key(name) && !computed.contains(&name);
            if is_supplied && !names.contains(name) {
                names.push(name.clone());
            }
        }
    }
    names
}
