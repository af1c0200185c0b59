//! A request is applied once, however often it is sent: it creates one version, and every response returns that version.

use std::collections::BTreeMap;

use super::{Property, StepView, appends};
use crate::event::Event;

/// Compares the requests with the versions that they created.
#[derive(Default)]
pub(super) struct AppliedOnce {
    /// The version that each request created.
    versions: BTreeMap<String, (String, u64)>,
    /// The request that created each version.
    creators: BTreeMap<(String, u64), String>,
}

impl Property for AppliedOnce {
    fn name(&self) -> &'static str {
        "applied once"
    }

    fn check(&mut self, step: &StepView<'_>) -> Result<(), String> {
        for event in step.events {
            if let Event::Applied(applied) = event
                && let Some(version) = &applied.made
            {
                self.record(&applied.request, version.clone())?;
            }
        }
        for appended in appends(step) {
            self.record(&appended.request, (appended.model.clone(), appended.number))?;
        }
        Ok(())
    }
}

impl AppliedOnce {
    fn record(&mut self, request: &str, version: (String, u64)) -> Result<(), String> {
        let first = self
            .versions
            .entry(request.to_owned())
            .or_insert_with(|| version.clone());
        if *first != version {
            return Err(format!("request {request} created {first:?} and {version:?}"));
        }
        let creator = self
            .creators
            .entry(version.clone())
            .or_insert_with(|| request.to_owned());
        if creator != request {
            return Err(format!(
                "version {version:?} was created by request {creator} and by request {request}"
            ));
        }
        Ok(())
    }
}
