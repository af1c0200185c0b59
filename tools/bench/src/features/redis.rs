//! A Redis server and a pipelining client.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::numbers::{COLUMNS, ENTITIES, name, of};
use crate::serving::peers::Peer;

/// Timeout for a response.
const ANSWERS_WITHIN: Duration = Duration::from_secs(30);
/// Read buffer size.
const READ_BYTES: usize = 64 << 10;
/// Entities per write pipeline.
const WRITTEN_AT_ONCE: u64 = 1_000;

/// When Redis makes a write durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sync {
    /// Data is in memory only.
    Never,
    /// Before responding.
    Always,
}

/// How an entity is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// A hash with one field per feature.
    Hash,
    /// One binary value with all features.
    Packed,
}

/// A running server.
pub(super) struct Redis(Peer);

impl Redis {
    /// Starts a server with all entities' features. Prints a notice and returns `None` if Redis is not installed.
    pub(super) async fn start(root: &Path, sync: Sync) -> Result<Option<Self>> {
        let options: &[&str] = match sync {
            Sync::Never => &[],
            Sync::Always => &["--appendonly", "yes", "--appendfsync", "always"],
        };
        let Some(peer) = Peer::redis(&root.join(format!("redis-{sync:?}")), options).await? else {
            return Ok(None);
        };
        let redis = Self(peer);
        if sync == Sync::Never {
            redis.fill().await?;
        }
        Ok(Some(redis))
    }

    /// Stores each entity twice: as a hash with a field per feature, and as one packed value.
    async fn fill(&self) -> Result<()> {
        let mut client = self.connect().await?;
        for first in (0..ENTITIES).step_by(usize::try_from(WRITTEN_AT_ONCE)?) {
            let entities = first..(first + WRITTEN_AT_ONCE).min(ENTITIES);
            for layout in [Layout::Hash, Layout::Packed] {
                let mut writes = Writes::new(layout);
                entities
                    .clone()
                    .for_each(|entity| writes.add(entity, &of(entity)));
                client.store(&writes).await?;
            }
        }
        Ok(())
    }

    /// A new connection.
    pub(super) async fn connect(&self) -> Result<RedisClient> {
        RedisClient::connect(&self.0.address).await
    }

    /// The process id.
    pub(super) fn id(&self) -> Result<u32> {
        self.0.id()
    }

    /// Stops the server.
    pub(super) async fn stop(self) -> Result<()> {
        self.0.stop().await
    }
}

/// A connection.
pub(super) struct RedisClient {
    stream: TcpStream,
    /// Unsent commands.
    commands: Vec<u8>,
    /// Received bytes and the read position.
    answers: Vec<u8>,
    read: usize,
    /// The encoded field names for `HMGET`.
    fields: Vec<u8>,
}

impl RedisClient {
    async fn connect(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let mut fields = Vec::new();
        (0..COLUMNS).for_each(|column| bulk(&mut fields, name(column).as_bytes()));
        Ok(Self {
            stream,
            commands: Vec::new(),
            answers: Vec::new(),
            read: 0,
            fields,
        })
    }

    /// Reads features with one `HMGET` per entity.
    pub(super) async fn fields(&mut self, entities: &[u64]) -> Result<Vec<f64>> {
        for entity in entities {
            self.commands
                .extend_from_slice(format!("*{}\r\n", COLUMNS + 2).as_bytes());
            bulk(&mut self.commands, b"HMGET");
            bulk(&mut self.commands, format!("entity:{entity}").as_bytes());
            self.commands.extend_from_slice(&self.fields);
        }
        self.send().await?;
        let mut numbers = Vec::with_capacity(entities.len() * COLUMNS);
        for _ in entities {
            let fields = self.header(b'*').await?;
            ensure!(fields == COLUMNS, "Redis returned {fields} fields");
            for _ in 0..fields {
                numbers.push(std::str::from_utf8(self.value().await?)?.parse()?);
            }
        }
        Ok(numbers)
    }

    /// Reads features from one packed value per entity.
    pub(super) async fn packed(&mut self, entities: &[u64]) -> Result<Vec<f64>> {
        let keys: Vec<String> = entities.iter().map(|entity| format!("packed:{entity}")).collect();
        let mut command = vec![b"MGET".as_slice()];
        command.extend(keys.iter().map(String::as_bytes));
        self.command(&command);
        self.send().await?;
        let mut numbers = Vec::with_capacity(entities.len() * COLUMNS);
        for _ in 0..self.header(b'*').await? {
            let (each, rest) = self.value().await?.as_chunks();
            ensure!(rest.is_empty(), "Redis returned a truncated value");
            numbers.extend(each.iter().map(|bytes| f64::from_le_bytes(*bytes)));
        }
        Ok(numbers)
    }

    /// Stores entities and waits for all acknowledgements.
    pub(super) async fn store(&mut self, writes: &Writes) -> Result<()> {
        self.commands.extend_from_slice(&writes.commands);
        self.send().await?;
        for _ in 0..writes.count {
            match writes.layout {
                Layout::Hash => self.header(b':').await.map(drop)?,
                Layout::Packed => self.simple().await?,
            }
        }
        Ok(())
    }

    fn command(&mut self, words: &[&[u8]]) {
        self.commands
            .extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
        words.iter().for_each(|word| bulk(&mut self.commands, word));
    }

    /// Sends the commands.
    async fn send(&mut self) -> Result<()> {
        self.answers.drain(..self.read);
        self.read = 0;
        self.stream.write_all(&self.commands).await?;
        self.commands.clear();
        Ok(())
    }

    /// Reads the next response, which must be a simple string.
    async fn simple(&mut self) -> Result<()> {
        let line = self.line().await?;
        ensure!(
            line.first() == Some(&b'+'),
            "unexpected Redis response: {}",
            line.escape_ascii()
        );
        Ok(())
    }

    async fn value(&mut self) -> Result<&[u8]> {
        let length = self.header(b'$').await?;
        let begin = self.read;
        while self.answers.len() < begin + length + 2 {
            self.receive().await?;
        }
        self.read = begin + length + 2;
        Ok(&self.answers[begin..begin + length])
    }

    /// Parses the integer in a RESP line of this type.
    async fn header(&mut self, kind: u8) -> Result<usize> {
        let line = self.line().await?;
        match line.split_first() {
            Some((found, number)) if *found == kind => Ok(std::str::from_utf8(number)?.parse()?),
            _ => bail!("unexpected Redis response: {}", line.escape_ascii()),
        }
    }

    async fn line(&mut self) -> Result<&[u8]> {
        let begin = self.read;
        let mut searched = begin;
        loop {
            if let Some(length) = self.answers[searched..].iter().position(|byte| *byte == b'\n') {
                self.read = searched + length + 1;
                return Ok(self.answers[begin..self.read].trim_ascii_end());
            }
            searched = self.answers.len();
            self.receive().await?;
        }
    }

    async fn receive(&mut self) -> Result<()> {
        self.answers.reserve(READ_BYTES);
        let received = timeout(ANSWERS_WITHIN, self.stream.read_buf(&mut self.answers)).await;
        let received = received.context("timed out waiting for Redis")??;
        ensure!(received > 0, "Redis closed the connection");
        Ok(())
    }
}

/// Commands that store entities.
pub(super) struct Writes {
    layout: Layout,
    commands: Vec<u8>,
    count: usize,
    /// The field names, encoded as bulk strings.
    names: [Vec<u8>; COLUMNS],
}

impl Writes {
    /// An empty batch.
    pub(super) fn new(layout: Layout) -> Self {
        let word = |column| {
            let mut word = Vec::new();
            bulk(&mut word, name(column).as_bytes());
            word
        };
        Self {
            layout,
            commands: Vec::new(),
            count: 0,
            names: std::array::from_fn(word),
        }
    }

    /// Adds the command for an entity.
    pub(super) fn add(&mut self, entity: u64, numbers: &[f64; COLUMNS]) {
        match self.layout {
            Layout::Hash => self.add_hash(entity, numbers),
            Layout::Packed => self.add_packed(entity, numbers),
        }
        self.count += 1;
    }

    fn add_packed(&mut self, entity: u64, numbers: &[f64; COLUMNS]) {
        let to = &mut self.commands;
        to.extend_from_slice(b"*3\r\n");
        bulk(to, b"SET");
        bulk(to, format!("packed:{entity}").as_bytes());
        bulk(to, numbers.map(f64::to_le_bytes).as_flattened());
    }

    fn add_hash(&mut self, entity: u64, numbers: &[f64; COLUMNS]) {
        let (to, mut text) = (&mut self.commands, Vec::new());
        append(to, format_args!("*{}\r\n", 2 + 2 * COLUMNS));
        bulk(to, b"HSET");
        bulk(to, format!("entity:{entity}").as_bytes());
        for (name, number) in self.names.iter().zip(numbers) {
            text.clear();
            append(&mut text, format_args!("{number}"));
            to.extend_from_slice(name);
            bulk(to, &text);
        }
    }
}

fn append(to: &mut Vec<u8>, text: std::fmt::Arguments<'_>) {
    std::io::Write::write_fmt(to, text).expect("writing to a Vec cannot fail");
}

/// Appends a RESP bulk string.
fn bulk(to: &mut Vec<u8>, word: &[u8]) {
    append(to, format_args!("${}\r\n", word.len()));
    to.extend_from_slice(word);
    to.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn numbers_are_read_however_the_answer_is_cut() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.set_nodelay(true).unwrap();
            let answer = format!("*{COLUMNS}\r\n{}", "$4\r\n-1.5\r\n".repeat(COLUMNS));
            for part in answer.as_bytes().chunks(7) {
                stream.write_all(part).await.unwrap();
                stream.flush().await.unwrap();
            }
            stream.write_all(b"-ERR unknown\r\n").await.unwrap();
            stream
        });
        let mut redis = RedisClient::connect(&address).await.unwrap();
        assert_eq!(redis.fields(&[7]).await.unwrap(), [-1.5; COLUMNS]);
        let refused = redis.packed(&[7]).await.unwrap_err().to_string();
        assert!(refused.contains("-ERR unknown"), "{refused}");
        server.await.unwrap();
    }
}
