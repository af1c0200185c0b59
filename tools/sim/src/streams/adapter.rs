//! Gives the production code of [`covey_streams`] its access to the simulated groups.

use std::sync::Arc;

use covey_state::Value;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::rows::last_copies::EventCopy;
use covey_state::rows::read::{self, AsOf, ReadTime, RowStatus};
use covey_state::{Command, GroupId, Key, Record, Rejection, ViewId};
use covey_streams::erased::search::{ErasedPage, ErasedSearch};
use covey_streams::events::{self, StoredEvents};
use covey_streams::joins::JoinedRow;
use covey_streams::{Applied, Call, Catalog, Error, Groups, Scan};
use futures::future::try_join_all;
use tokio::time::Instant;

use super::erasure::suppression;
use super::group::{Control, IN_MEMORY};
use super::network::{Access, TIMEOUT};

impl Access {
    /// The same node's access for a new background request.
    pub(super) fn fresh(&self) -> Self {
        self.with_timeout(TIMEOUT)
    }

    /// The node's copy of the catalog.
    pub(super) fn control(&self) -> Arc<Control> {
        Arc::clone(&self.sim.lock().nodes[self.node].control)
    }

    pub(super) async fn sync_control(&self) -> Result<Arc<Control>, Error> {
        let read = self.query(GroupId::CONTROL, |cluster| Ok(Arc::clone(&cluster.control)));
        let control = read.await?;
        self.sim.lock().nodes[self.node].learn(&control);
        Ok(self.control())
    }

    /// Commits a command in the data groups that `includes` selects, also in those that are split off meanwhile.
    pub(super) async fn broadcast(
        &self,
        command: &Command,
        includes: impl Fn(GroupId) -> bool + Send + Sync,
    ) -> Result<(), Error> {
        let mut pending = Vec::from_iter(self.control().stream().span.roots());
        while let Some(group) = pending.pop() {
            if includes(group) {
                self.fresh().commit(group, command.clone()).await?;
                pending.extend(self.fresh().children(group).await?);
            } else {
                pending.extend(self.control().slots.cuts_of(group).iter().map(|cut| cut.child));
            }
        }
        Ok(())
    }
}

impl Groups for Access {
    fn renewed(&self) -> Box<dyn Groups> {
        Box::new(self.fresh())
    }

    fn deadline(&self) -> Instant {
        self.deadline
    }

    fn catalog(&self) -> Arc<dyn Catalog> {
        self.control()
    }

    fn sync_catalog(&self) -> Call<'_, Arc<dyn Catalog>> {
        Box::pin(async {
            let catalog: Arc<dyn Catalog> = self.sync_control().await?;
            Ok(catalog)
        })
    }

    fn leads(&self, group: GroupId) -> bool {
        self.sim.lock().nodes[self.node].led.contains(&group)
    }

    fn applied_index(&self, group: GroupId) -> Option<u64> {
        let cluster = self.sim.lock();
        let hosted = cluster.groups.get(&group).filter(|it| !it.is_lost)?;
        Some(hosted.data.index)
    }

    fn get(&self, group: GroupId, key: Key) -> Call<'_, Option<Record>> {
        Box::pin(self.read(group, move |data| Ok(data.get(&key))))
    }

    fn scan(&self, group: GroupId, scan: Scan) -> Call<'_, Vec<(Key, Record)>> {
        Box::pin(self.read(group, move |data| {
            Ok(data.scan(&scan.from, |key| (scan.in_range)(&scan.from, key), scan.limit))
        }))
    }

    /// The delay of the response stands for the lag of a replica.
    fn scan_local(&self, group: GroupId, scan: Scan) -> Call<'_, Vec<(Key, Record)>> {
        self.scan(group, scan)
    }

    fn read_events(
        &self,
        stream: ViewId,
        ids: Vec<(GroupId, Vec<EntityKey>)>,
    ) -> Call<'_, Vec<StoredEvents>> {
        let reads = ids.into_iter().map(|(group, ids)| {
            self.read(group, move |data| {
                if data.has_moved(ids.iter()) {
                    return Err(Rejection::Moved(group));
                }
                Ok(events::read(&data.state, stream, &ids).expect(IN_MEMORY))
            })
        });
        Box::pin(try_join_all(reads))
    }

    fn read_joined(
        &self,
        view: &InstalledView,
        column: usize,
        rows: Vec<(GroupId, Vec<JoinedRow>)>,
    ) -> Call<'_, Vec<Vec<Value>>> {
        let mut reads = Vec::new();
        for (group, rows) in rows {
            let view = view.clone();
            reads.push(self.read(group, move |data| {
                if data.has_moved(rows.iter().map(|(entity, _)| entity)) {
                    return Err(Rejection::Moved(group));
                }
                let value = |(entity, at): &JoinedRow| {
                    let as_of = AsOf {
                        read_time: ReadTime::Before(*at),
                        through: None,
                    };
                    let row = read::latest_row(&data.state, entity, &view, as_of).expect(IN_MEMORY);
                    let ttl = view.definition.ttl_micros;
                    let row =
                        row.filter(|it| read::row_status(it.event_time, ttl, *at) == RowStatus::Present);
                    row.map_or(Value::Null, |it| it.value(column).clone())
                };
                Ok(rows.iter().map(value).collect())
            }));
        }
        Box::pin(futures::future::try_join_all(reads))
    }

    fn read_copies(
        &self,
        group: GroupId,
        view: ViewId,
        events: Vec<(EntityKey, EntityKey)>,
    ) -> Call<'_, Vec<Option<EventCopy>>> {
        Box::pin(self.read(group, move |data| {
            if data.has_moved(events.iter().map(|(entity, _)| entity)) {
                return Err(Rejection::Moved(group));
            }
            Ok(events::read_copies(&data.state, view, &events).expect(IN_MEMORY))
        }))
    }

    fn find_erased(&self, group: GroupId, search: ErasedSearch) -> Call<'_, ErasedPage> {
        Box::pin(self.read(group, move |data| Ok(search.run(&data.state).expect(IN_MEMORY))))
    }

    fn propose(&self, group: GroupId, command: Command) -> Call<'_, Applied> {
        Box::pin(self.commit(group, command))
    }

    fn follow_split(&self, group: GroupId, known: u64) -> Call<'_, ()> {
        Box::pin(self.in_time(async move {
            while self.control().last_cut(group) <= known {
                self.sim.pause(20, 300).await;
            }
            Ok(())
        }))
    }

    fn children(&self, group: GroupId) -> Call<'_, Vec<GroupId>> {
        Box::pin(async move {
            let cuts = self.read(group, |data| Ok(data.cuts())).await?;
            if let Some(last) = cuts.last() {
                self.follow_split(group, last.index - 1).await?;
            }
            Ok(cuts.iter().map(|cut| cut.child).collect())
        })
    }

    fn install_schema<'a>(&'a self, view: &'a InstalledView) -> Call<'a, ()> {
        Box::pin(async move {
            suppression::replicate(self, |_| true).await?;
            self.broadcast(&Command::InstallSchema(view.clone()), |_| true)
                .await
        })
    }

    fn activate<'a>(&'a self, view: &'a InstalledView) -> Call<'a, ()> {
        let command = Command::ActivateView {
            name: view.definition.name.clone(),
            schema_version: view.schema_version,
        };
        Box::pin(async { self.commit(GroupId::CONTROL, command).await.map(drop) })
    }
}
