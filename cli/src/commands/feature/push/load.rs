//! `covey feature push --replace`: stages the rows in a bulk load, which replaces the view's rows only if all are accepted.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Output, print_notice};
use covey_client::Client;
use covey_proto::v1;
use tokio::signal::unix::{SignalKind, signal};

use super::tally::Tally;

/// An open load.
pub(super) struct Load<'a> {
    client: &'a Client,
    view: &'a str,
    id: u32,
}

impl<'a> Load<'a> {
    pub(super) async fn begin(client: &'a Client, view: &'a str) -> Result<Self, CliError> {
        let request = v1::BeginLoadRequest {
            view: view.to_owned(),
        };
        let id = client.features().begin_load(request).await?.into_inner().load;
        Ok(Self { client, view, id })
    }

    /// The load ID to send with each push.
    pub(super) const fn id(&self) -> u32 {
        self.id
    }

    /// Turns Ctrl-C and SIGTERM into an error of `sending`, so that the load is abandoned.
    pub(super) async fn until_interrupted(
        sending: impl Future<Output = Result<Tally, CliError>>,
    ) -> Result<Tally, CliError> {
        let signals = [SignalKind::interrupt(), SignalKind::terminate()].map(signal);
        let [Ok(mut interrupt), Ok(mut terminate)] = signals else {
            return sending.await;
        };
        tokio::select! {
            sent = sending => return sent,
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        Err(CliError::rejected("interrupted", "push the input again"))
    }

    /// Commits the load if every row was accepted, and prints the outcome.
    pub(super) async fn end(self, sent: Result<Tally, CliError>, output: Output) -> Result<(), CliError> {
        let view = self.view;
        let is_complete = sent.as_ref().is_ok_and(Tally::all_accepted);
        let end = async |abandon| {
            let view = view.to_owned();
            let load = self.id;
            let request = v1::EndLoadRequest { view, load, abandon };
            self.client.features().end_load(request).await
        };
        let response = end(!is_complete).await;
        if is_complete && response.is_err() {
            // This has no effect if the view has switched. If abandoning a load fails, it expires automatically.
            let _ = end(true).await;
        }
        let unchanged = format!("view `{view}` is unchanged");
        let tally = sent.map_err(|error| error.during(&unchanged))?;
        if !is_complete {
            tally.show(output);
            return Err(if tally.is_clean() {
                CliError::rejected(format!("there are no rows; {unchanged}"), "check --file")
            } else {
                CliError::rejected(
                    format!("{}; {unchanged}", tally.fault()),
                    "fix the errors listed above",
                )
            });
        }
        let version = response?.into_inner().schema_version;
        tally.show(output);
        print_notice(&format!(
            "replaced all rows of view `{view}`, as version {version}"
        ));
        Ok(())
    }
}
