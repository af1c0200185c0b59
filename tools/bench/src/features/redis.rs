//! A Redis server and a pipelining client.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::values::{COLUMNS, ENTITIES, entity_values, name};
use crate::serving::baselines::BaselineServer;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Read buffer size.
const READ_BYTES: usize = 64 << 10;
/// Entities per write pipeline.
const PIPELINE_ENTITIES: u64 = 1_000;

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
pub(super) struct Redis(BaselineServer);

impl Redis {
    /// Starts a server with all entities' features. Prints a notice and returns `None` if Redis is not installed.
    pub(super) async fn start(root: &Path, sync: Sync) -> Result<Option<Self>> {
        let options: &[&str] = match sync {
            Sync::Never => &[],
            Sync::Always => &["--appendonly", "yes", "--appendfsync", "always"],
        };
        let Some(peer) = BaselineServer::redis(&root.join(format!("redis-{sync:?}")), options).await? else {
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
        for first in (0..ENTITIES).step_by(usize::try_from(PIPELINE_ENTITIES)?) {
            let entities = first..(first + PIPELINE_ENTITIES).min(ENTITIES);
            for layout in [Layout::Hash, Layout::Packed] {
                let mut writes = Writes::new(layout);
                entities
                    .clone()
                    .for_each(|entity| writes.add(entity, &entity_values(entity)));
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
    responses: Vec<u8>,
    position: usize,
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
            responses: Vec::new(),
            position: 0,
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
        let mut values = Vec::with_capacity(entities.len() * COLUMNS);
        for _ in entities {
            let fields = self.header(b'*').await?;
            ensure!(fields == COLUMNS, "Redis returned {fields} fields");
            for _ in 0..fields {
                values.push(std::str::from_utf8(self.value().await?)?.parse()?);
            }
        }
        Ok(values)
    }

    /// Reads features from one packed value per entity.
    pub(super) async fn packed(&mut self, entities: &[u64]) -> Result<Vec<f64>> {
        let keys: Vec<String> = entities.iter().map(|entity| format!("packed:{entity}")).collect();
        let mut command = vec![b"MGET".as_slice()];
        command.extend(keys.iter().map(String::as_bytes));
        self.command(&command);
        self.send().await?;
        let mut values = Vec::with_capacity(entities.len() * COLUMNS);
        for _ in 0..self.header(b'*').await? {
            let (chunks, rest) = self.value().await?.as_chunks();
            ensure!(rest.is_empty(), "Redis returned a truncated value");
            values.extend(chunks.iter().map(|bytes| f64::from_le_bytes(*bytes)));
        }
        Ok(values)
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

    fn command(&mut self, args: &[&[u8]]) {
        self.commands
            .extend_from_slice(format!("*{}\r\n", args.len()).as_bytes());
        args.iter().for_each(|arg| bulk(&mut self.commands, arg));
    }

    /// Sends the commands.
    async fn send(&mut self) -> Result<()> {
        self.responses.drain(..self.position);
        self.position = 0;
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
        let begin = self.position;
        while self.responses.len() < begin + length + 2 {
            self.receive().await?;
        }
        self.position = begin + length + 2;
        Ok(&self.responses[begin..begin + length])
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
        let begin = self.position;
        let mut searched = begin;
        loop {
            if let Some(length) = self.responses[searched..].iter().position(|byte| *byte == b'\n') {
                self.position = searched + length + 1;
                return Ok(self.responses[begin..self.position].trim_ascii_end());
            }
            searched = self.responses.len();
            self.receive().await?;
        }
    }

    async fn receive(&mut self) -> Result<()> {
        self.responses.reserve(READ_BYTES);
        let received = timeout(RESPONSE_TIMEOUT, self.stream.read_buf(&mut self.responses)).await;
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
        let arg = |column| {
            let mut arg = Vec::new();
            bulk(&mut arg, name(column).as_bytes());
            arg
        };
        Self {
            layout,
            commands: Vec::new(),
            count: 0,
            names: std::array::from_fn(arg),
        }
    }

    /// Adds the command for an entity.
    pub(super) fn add(&mut self, entity: u64, values: &[f64; COLUMNS]) {
        match self.layout {
            Layout::Hash => self.add_hash(entity, values),
            Layout::Packed => self.add_packed(entity, values),
        }
        self.count += 1;
    }

    fn add_packed(&mut self, entity: u64, values: &[f64; COLUMNS]) {
        let buffer = &mut self.commands;
        buffer.extend_from_slice(b"*3\r\n");
        bulk(buffer, b"SET");
        bulk(buffer, format!("packed:{entity}").as_bytes());
        bulk(buffer, values.map(f64::to_le_bytes).as_flattened());
    }

    fn add_hash(&mut self, entity: u64, values: &[f64; COLUMNS]) {
        let buffer = &mut self.commands;
        let mut text = Vec::new();
        append(buffer, format_args!("*{}\r\n", 2 + 2 * COLUMNS));
        bulk(buffer, b"HSET");
        bulk(buffer, format!("entity:{entity}").as_bytes());
        for (name, number) in self.names.iter().zip(values) {
            text.clear();
            append(&mut text, format_args!("{number}"));
            buffer.extend_from_slice(name);
            bulk(buffer, &text);
        }
    }
}

fn append(buffer: &mut Vec<u8>, text: std::fmt::Arguments<'_>) {
    std::io::Write::write_fmt(buffer, text).expect("writing to a Vec cannot fail");
}

/// Appends a RESP bulk string.
fn bulk(buffer: &mut Vec<u8>, arg: &[u8]) {
    append(buffer, format_args!("${}\r\n", arg.len()));
    buffer.extend_from_slice(arg);
    buffer.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn fragmented_responses_are_parsed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.set_nodelay(true).unwrap();
            let response = format!("*{COLUMNS}\r\n{}", "$4\r\n-1.5\r\n".repeat(COLUMNS));
            for part in response.as_bytes().chunks(7) {
                stream.write_all(part).await.unwrap();
                stream.flush().await.unwrap();
            }
            stream.write_all(b"-ERR unknown\r\n").await.unwrap();
            stream
        });
        let mut redis = RedisClient::connect(&address).await.unwrap();
        assert_eq!(redis.fields(&[7]).await.unwrap(), [-1.5; COLUMNS]);
        let error = redis.packed(&[7]).await.unwrap_err().to_string();
        assert!(error.contains("-ERR unknown"), "{error}");
        server.await.unwrap();
    }
}
