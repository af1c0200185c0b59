//! `covey feature dead-letters`: lists, replays or discards the rejected rows of a view.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, print_notice, timestamp_json, warn};
use covey_client::Client;
use covey_proto::v1;
use covey_state::Value;
use serde_json::Value as Json;

use crate::cell;

/// The number of characters of raw content in a table.
const RAW_CHARS_MAX: usize = 80;

/// Arguments of `covey feature dead-letters`.
#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("action").args(["replay", "discard"])))]
pub struct DeadLetters {
    /// Name of the feature view
    view: String,
    /// Maximum number of rows to list
    #[arg(long, default_value_t = 100, conflicts_with = "action")]
    limit: u32,
    /// Decode and validate all dead letters again, and store the rows that are now valid
    #[arg(long)]
    replay: bool,
    /// Permanently delete all dead letters
    #[arg(long)]
    discard: bool,
    /// Replay or discard only the dead letters of this source
    #[arg(long, requires = "action")]
    source: Option<String>,
}

impl DeadLetters {
    /// Whether it only lists the dead letters.
    pub(crate) const fn is_read_only(&self) -> bool {
        !(self.replay || self.discard)
    }

    pub(super) async fn run(self, client: &Client, output: Output) -> Result<(), CliError> {
        match (self.replay, self.discard) {
            (true, _) => self.replay_all(client).await?.print(output),
            (_, true) => self.discard_all(client).await?.print(output),
            (false, false) => self.list(client, output).await?.print(output),
        }
        Ok(())
    }

    async fn list(self, client: &Client, output: Output) -> Result<Listing, CliError> {
        let view = self.view;
        let limit = self.limit;
        let request = v1::ListDeadLettersRequest { view, limit };
        let reply = client.features().list_dead_letters(request).await?.into_inner();
        if reply.stored > reply.letters.len() as u64 {
            let listed = reply.letters.len();
            let stored = reply.stored;
            print_notice(&format!("showing the newest {listed} of {stored} dead letters"));
        }
        if reply.evicted > 0 {
            warn(&format!(
                "{} older dead letters were evicted at the limit",
                reply.evicted
            ));
        }
        if reply.expired > 0 {
            print_notice(&format!("{} older dead letters have expired", reply.expired));
        }
        listing(reply.letters, output)
    }

    async fn replay_all(self, client: &Client) -> Result<Card, CliError> {
        let mut request = v1::ReplayDeadLettersRequest {
            view: self.view,
            source: self.source.unwrap_or_default(),
            page_token: String::new(),
        };
        let mut totals = v1::ReplayDeadLettersReply::default();
        loop {
            let page = client
                .features()
                .replay_dead_letters(request.clone())
                .await?
                .into_inner();
            totals.resolved += page.resolved;
            totals.superseded += page.superseded;
            totals.rejected += page.rejected;
            totals.skipped += page.skipped;
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                break;
            }
        }
        if totals.skipped > 0 {
            warn(&format!(
                "{} dead letters were skipped: either their source has `mode: follow`, so fix the table instead, or they have \
                 neither a complete row nor raw content that a source can decode, so send them again",
                totals.skipped
            ));
        }
        let remaining = totals.rejected + totals.skipped;
        if remaining > 0 {
            let view = &request.view;
            warn(&format!(
                "{remaining} dead letters remain; see `covey feature dead-letters {view}`"
            ));
        }
        Ok(Card::default()
            .with("resolved", totals.resolved)
            .with("superseded", totals.superseded)
            .with("rejected", totals.rejected)
            .with("skipped", totals.skipped))
    }

    async fn discard_all(self, client: &Client) -> Result<Card, CliError> {
        let mut request = v1::DiscardDeadLettersRequest {
            view: self.view,
            source: self.source.unwrap_or_default(),
            page_token: String::new(),
        };
        let mut discarded: u64 = 0;
        loop {
            let page = client
                .features()
                .discard_dead_letters(request.clone())
                .await?
                .into_inner();
            discarded += page.discarded;
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                return Ok(Card::default().with("discarded", discarded));
            }
        }
    }
}

fn listing(letters: Vec<v1::DeadLetter>, output: Output) -> Result<Listing, CliError> {
    let mut listing = Listing::new(&["at", "event time", "reason", "row", "source", "position", "raw"]);
    for letter in letters {
        let columns = cell::columns_of(letter.row.unwrap_or_default())?;
        let first = |values: Vec<Value>| values.first().map_or(Json::Null, covey_files::to_json);
        let row: serde_json::Map<String, Json> = columns
            .into_iter()
            .map(|(name, values)| (name, first(values)))
            .collect();
        let origin = letter.origin.as_ref();
        listing.row([
            timestamp_json(letter.at_micros),
            timestamp_json(letter.event_time_micros),
            letter.reason.into(),
            Json::Object(row),
            origin.map(|origin| origin.source.clone()).into(),
            origin.map(position).into(),
            origin.and_then(|origin| raw_text(&origin.raw, output)).into(),
        ]);
    }
    Ok(listing)
}

fn position(origin: &v1::dead_letter::Origin) -> String {
    if origin.file.is_empty() {
        format!("partition {}, offset {}", origin.partition, origin.offset)
    } else {
        format!("{}, line {}", origin.file, origin.line)
    }
}

/// Raw content as text, with escapes if it is binary. A table shows only its beginning.
fn raw_text(raw: &[u8], output: Output) -> Option<String> {
    let is_text = |text: &&str| {
        !text
            .chars()
            .any(|it| it.is_control() && !it.is_ascii_whitespace())
    };
    let text = str::from_utf8(raw).ok().filter(is_text);
    let text = text.map_or_else(|| raw.escape_ascii().to_string(), str::to_owned);
    match text.char_indices().nth(RAW_CHARS_MAX) {
        Some((end, _)) if output == Output::Table => Some(format!("{}…", &text[..end])),
        _ => Some(text).filter(|text| !text.is_empty()),
    }
}
