//! Server CPU time per single-entity read on one node, compared with Redis `HMGET`. Every client has its own connection and one
//! request in flight.

use std::path::Path;

use anyhow::{Context, Result};

use super::load::{Cell, Session};
use super::redis::{self, Redis};
use super::store::{self, Reader};
use super::{ROUNDS, SATURATING_CLIENTS};
use crate::single_node::SingleNode;

/// How an entity is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Call {
    Redis,
    Unary,
    Stream,
}

/// Returns the CPU time and throughput of each call and concurrency. A call's ratio is the worse of those at each concurrency.
/// Prints a notice and returns nothing if Redis is not installed.
pub(crate) async fn measure(binary: &Path, directory: &Path) -> Result<Vec<(String, f64)>> {
    let node = SingleNode::start(binary, directory, &store::definition()).await?;
    let Some(redis) = Redis::start(directory, redis::Sync::Never).await? else {
        return Ok(Vec::new());
    };
    store::fill(&mut node.connect().await?.features()).await?;
    let mut calls = vec![(Call::Redis, "redis"), (Call::Unary, "unary")];
    let opened = node.connect().await?.feature_stream().await.map(drop);
    match opened {
        Ok(()) => calls.push((Call::Stream, "stream")),
        Err(status) if status.code() == tonic::Code::Unimplemented => {
            println!("{} has no streaming reads", binary.display());
        }
        Err(status) => return Err(status).context("opening a stream"),
    }
    let mut results = Vec::new();
    let mut worst = [0.0_f64; 2];
    for clients in [1, SATURATING_CLIENTS] {
        let mut cells: Vec<Cell> = calls.iter().map(|_| Cell::default()).collect();
        for _ in 0..ROUNDS {
            for ((call, _), cell) in calls.iter().zip(&mut cells) {
                measure_round(cell, *call, clients, &node, &redis).await?;
            }
        }
        for ((_, name), cell) in calls.iter().zip(&cells) {
            let name = format!("single_read_{name}_c{clients}");
            results.push((format!("{name}_cpu_us"), cell.cpu_ms() * 1e3));
            results.push((format!("{name}_p50_ms"), cell.latency(0.5)));
            results.push((format!("{name}_per_second"), cell.per_second()));
        }
        for (ratio, cell) in worst.iter_mut().zip(&cells[1..]) {
            *ratio = ratio.max(cell.cpu_ms() / cells[0].cpu_ms());
        }
    }
    redis.stop().await?;
    node.stop().await?;
    let names = ["single_read_cpu_ratio", "single_read_stream_cpu_ratio"].map(str::to_owned);
    let ratios = names.into_iter().zip(worst).take(calls.len() - 1);
    Ok(ratios.chain(results).collect())
}

async fn measure_round(
    cell: &mut Cell,
    call: Call,
    clients: usize,
    node: &SingleNode,
    redis: &Redis,
) -> Result<()> {
    let mut sessions = Vec::new();
    for _ in 0..clients {
        sessions.push(match call {
            Call::Redis => Session::Redis(redis.connect().await?),
            Call::Unary => Session::Covey(Reader::Unary(node.connect().await?.features())),
            Call::Stream => Session::Covey(Reader::Stream(node.connect().await?.feature_stream().await?)),
        });
    }
    let processes = match call {
        Call::Redis => vec![redis.id()?],
        Call::Unary | Call::Stream => node.process_ids(),
    };
    cell.measure(sessions, 1, &processes).await
}
