//! Narrows a scan to one group and some columns, for clients that read a view in parallel.

use std::collections::BTreeMap;

use covey_runtime::error::Failure;
use covey_state::catalog::InstalledView;
use covey_state::{DataType, GroupId};

use super::Scan;
use crate::push::CREATED_TIME;

/// The position in [`crate::group::SpinePage::columns`] that selects a row's created time. It needs cluster version 3.
pub const CREATED_TIME_POSITION: usize = usize::MAX - 1;

impl Scan {
    /// The schema that the scan reads.
    pub fn view(&self) -> &InstalledView {
        &self.view
    }

    /// Reads only the entities that this group owned at `index`. History is read as of `index`; the newest rows are at least that recent.
    pub async fn restrict(&mut self, group: GroupId, index: u64) -> Result<(), Failure> {
        let position = BTreeMap::from([(group, index)]);
        let catalog = self.ctx.groups.catalog_for(&self.caller, &position).await?;
        if !self.view.span.contains(catalog.slots.root(group)) {
            let reason = format!("view `{}` has no rows in {group}", self.view.definition.name);
            return Err(Failure::invalid("group", reason));
        }
        self.groups = Some(vec![(group, index)]);
        Ok(())
    }

    /// Reads only the wanted columns of the view. The join keys and the event time remain.
    pub fn retain_columns(&mut self, is_wanted: impl Fn(&str) -> bool) {
        let all = self.page.columns.iter().copied().zip(self.values.iter().cloned());
        let (positions, values) = all.filter(|(_, (name, _))| is_wanted(name)).unzip();
        self.page.columns = positions;
        self.values = values;
    }

    /// Returns null for the hidden join keys. Only a key that is generated from a PII column can be hidden.
    pub fn mask_keys(&mut self, is_hidden: impl Fn(&str) -> bool) {
        let keys = self.view.join_keys.iter().enumerate();
        let hidden = keys.filter(|(_, key)| is_hidden(&key.name));
        self.masked_keys = hidden.map(|(position, _)| position).collect();
    }

    /// Appends the column `created_time`.
    pub fn add_created_time(&mut self) {
        self.page.columns.push(CREATED_TIME_POSITION);
        self.values.push((CREATED_TIME.to_owned(), DataType::Timestamp));
    }
}
