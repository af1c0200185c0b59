//! `covey feature push --replace`: the rows go into a load, which takes the place of the view's rows only if all of them are in.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Output, remark};
use covey_client::Client;
use covey_proto::v1;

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

    /// What pushes name.
    pub(super) const fn id(&self) -> u32 {
        self.id
    }

    /// Switches the view over if every row was taken, and prints what became of them.
    pub(super) async fn end(self, sent: Result<Tally, CliError>, output: Output) -> Result<(), CliError> {
        let (view, is_whole) = (self.view, sent.as_ref().is_ok_and(Tally::is_whole));
        let request = v1::EndLoadRequest {
            view: view.to_owned(),
            load: self.id,
            abandon: !is_whole,
        };
        let ended = self.client.features().end_load(request).await;
        let stays = format!("view `{view}` keeps the rows that it had");
        let tally = sent.map_err(|error| error.during(&stays))?;
        if !is_whole {
            // A load that could not be abandoned ends by itself.
            tally.show(output);
            return Err(match tally.is_clean() {
                true => CliError::refused(format!("there are no rows; {stays}"), "check --file"),
                false => CliError::refused(
                    format!("rows were refused; {stays}"),
                    "correct the file by the reasons above",
                ),
            });
        }
        let version = ended?.into_inner().schema_version;
        tally.show(output);
        remark(&format!(
            "view `{view}` has these rows and no others, as version {version}"
        ));
        Ok(())
    }
}
