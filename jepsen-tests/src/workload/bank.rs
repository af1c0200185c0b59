//! Each client moves money between the accounts of its own bank: a transfer pushes two rows of one group together. All clients
//! read the accounts of any bank. Every read, however stale, must show the full amount of money, and the state after one of the
//! transfers.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use covey_proto::v1::consistency::{Kind, Linearizable, Local};
use parking_lot::Mutex;
use rand::Rng;
use rand::seq::SliceRandom;

use super::catalog::{ACCOUNT_BALANCE, ACCOUNT_STEP, ACCOUNTS};
use super::{Workload, WorkloadKind};
use crate::client::{CallError, Client, SequencedPush, rows};
use crate::history::{Call, OpResponse, Outcome, ReadConsistency};
use crate::waiting::pause;

/// The number of accounts of a bank.
pub(crate) const ACCOUNTS_PER_BANK: usize = 5;
/// The initial balance of an account.
pub(crate) const OPENING_BALANCE: i64 = 100;
/// Maximum names tried to find accounts in the same group.
const NAMES_MAX: usize = 1 << 18;
/// The CRC-32C polynomial, with its bits reversed.
const CRC32C: u32 = 0x82f6_3b78;
/// Maximum attempts while the cluster has no faults.
const TRIES_MAX: usize = 60;
/// The pause between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The state of a bank, as known to its client.
#[derive(Debug, Clone, Default)]
struct Bank {
    /// The names of the accounts, which all belong to one group.
    accounts: Vec<String>,
    balances: Vec<i64>,
    /// The number of completed transfers.
    step: u64,
    /// The number of pushes that never took effect; their sequence numbers are not used again.
    abandoned: u64,
    /// The transfer whose outcome is unknown, with the time of its first push.
    pending: Option<(Transfer, u64)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Transfer {
    from: usize,
    to: usize,
    amount: i64,
}

/// The banks, one for each client.
pub(super) struct Banks(Vec<Mutex<Bank>>);

impl Banks {
    /// Creates a bank for each of `clients` clients.
    pub(super) fn new(clients: usize) -> Self {
        Self((0..clients).map(|_| Mutex::default()).collect())
    }

    fn bank(&self, number: usize) -> Bank {
        self.0[number].lock().clone()
    }

    fn store(&self, number: usize, bank: Bank) {
        *self.0[number].lock() = bank;
    }

    /// Begins a transfer, or retries the pending one. Returns whether it took effect.
    async fn transfer(&self, client: &mut Client) -> bool {
        let number = client.number();
        let mut bank = self.bank(number);
        let (transfer, called_us) = bank
            .pending
            .unwrap_or_else(|| (choose(client, &bank), client.now_us()));
        bank.pending = Some((transfer, called_us));
        let push = bank.push(number, transfer);
        let applied = match client.push_until_known(&push).await {
            Ok(_) => Some(true),
            // The transfer can no longer take effect, and a retry would not show whether it did. The balances show it.
            Err(CallError::Forgotten(_)) => bank.is_pending_applied(client).await,
            // After a rejection or an unknown outcome, retry the same transfer, so that each state follows from the previous one.
            Err(_) => None,
        };
        match applied {
            Some(true) => {
                bank.apply(transfer);
                let outcome = Outcome::Ok {
                    answer: OpResponse::Done,
                };
                record_transfer(client, number, bank.step, transfer, called_us, outcome);
            }
            Some(false) => bank.abandon(),
            None => {}
        }
        self.store(number, bank);
        applied == Some(true)
    }
}

impl Bank {
    fn push(&self, number: usize, transfer: Transfer) -> SequencedPush {
        let accounts = [transfer.from, transfer.to].map(|index| self.accounts[index].clone());
        let balances = vec![
            self.balances[transfer.from] - transfer.amount,
            self.balances[transfer.to] + transfer.amount,
        ];
        let step = self.step + 1;
        SequencedPush {
            view: ACCOUNTS,
            rows: rows(
                &accounts,
                &[("balance", balances), ("step", vec![step.cast_signed(); 2])],
            ),
            producer: format!("bank-{number}"),
            sequence: step + self.abandoned,
        }
    }

    fn apply(&mut self, transfer: Transfer) {
        self.balances[transfer.from] -= transfer.amount;
        self.balances[transfer.to] += transfer.amount;
        self.step += 1;
        self.pending = None;
    }

    /// Drops the pending transfer, which did not take effect and cannot do so later.
    fn abandon(&mut self) {
        self.abandoned += 1;
        self.pending = None;
    }

    /// Whether the accounts show the state after the pending transfer; `None` if they cannot be read.
    async fn is_pending_applied(&self, client: &mut Client) -> Option<bool> {
        let fresh = Kind::Linearizable(Linearizable {});
        let features = client.read(ACCOUNTS, &self.accounts, fresh).await.ok()?;
        let steps = features.numbers(ACCOUNT_STEP).ok()?;
        Some(steps.contains(&(self.step + 1)))
    }
}

#[tonic::async_trait]
impl Workload for Banks {
    async fn prepare(&self, client: &mut Client) -> Result<()> {
        let accounts = colocated_accounts(client.number(), client.groups_max())?;
        let opening = vec![OPENING_BALANCE; ACCOUNTS_PER_BANK];
        let push = SequencedPush {
            view: ACCOUNTS,
            rows: rows(
                &accounts,
                &[("balance", opening.clone()), ("step", vec![0; ACCOUNTS_PER_BANK])],
            ),
            producer: format!("bank-{}-opening", client.number()),
            sequence: 1,
        };
        let positions = push_with_retries(client, &push).await?;
        ensure!(
            positions.len() == 1,
            "the accounts {accounts:?} are in several groups"
        );
        let bank = Bank {
            accounts,
            balances: opening,
            ..Bank::default()
        };
        self.store(client.number(), bank);
        Ok(())
    }

    async fn step(&self, client: &mut Client) -> bool {
        client.switch_node();
        if client.rng.gen_bool(0.5) {
            return self.transfer(client).await;
        }
        let number = client.rng.gen_range(0..self.0.len());
        let fresh = match client.rng.gen_range(0..3) {
            0 => ReadConsistency::Linearizable,
            1 => ReadConsistency::Bounded(1_000),
            _ => ReadConsistency::Local,
        };
        read_accounts(client, number, &self.bank(number).accounts, fresh).await
    }

    async fn finish(&self, client: &mut Client) -> Result<()> {
        for _ in 0..TRIES_MAX {
            client.switch_node();
            if self.bank(client.number()).pending.is_none() || self.transfer(client).await {
                break;
            }
            pause(RETRY_INTERVAL).await;
        }
        let number = client.number();
        if let Some((transfer, called_us)) = self.bank(number).pending {
            let why = "the retry failed after the cluster recovered".to_owned();
            let step = self.bank(number).step + 1;
            record_transfer(
                client,
                number,
                step,
                transfer,
                called_us,
                Outcome::Unknown { why },
            );
        }
        for _ in 0..TRIES_MAX {
            client.switch_node();
            if read_accounts(
                client,
                number,
                &self.bank(number).accounts,
                ReadConsistency::Linearizable,
            )
            .await
            {
                return Ok(());
            }
            pause(RETRY_INTERVAL).await;
        }
        bail!("bank {number} could not be read after the cluster recovered")
    }
}

fn choose(client: &mut Client, bank: &Bank) -> Transfer {
    let mut indices: Vec<usize> = (0..ACCOUNTS_PER_BANK).collect();
    indices.shuffle(&mut client.rng);
    Transfer {
        from: indices[0],
        to: indices[1],
        // The limit makes an account's overdraft grow only slowly, however long the run.
        amount: client
            .rng
            .gen_range(1..=20 + bank.balances[indices[0]].clamp(0, 2 * OPENING_BALANCE) / 2),
    }
}

/// Finds names of accounts that are in one group, even after splits into `groups` groups.
fn colocated_accounts(bank: usize, groups: u64) -> Result<Vec<String>> {
    let names = (0..NAMES_MAX).map(|name| format!("account-{bank}-{name}"));
    // The first bank is in the last child, so that it moves in every split.
    let residue = groups - 1 - bank as u64 % groups;
    let colocated = names.filter(|name| u64::from(key_hash(name)) % groups == residue);
    let accounts: Vec<String> = colocated.take(ACCOUNTS_PER_BANK).collect();
    ensure!(
        accounts.len() == ACCOUNTS_PER_BANK,
        "no {ACCOUNTS_PER_BANK} accounts of one group among {NAMES_MAX}"
    );
    Ok(accounts)
}

/// The hash whose low bits select the group of a string key: the CRC-32C of its bytes and a terminator.
fn key_hash(key: &str) -> u32 {
    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * CRC32C);
    let add = |crc: u32, byte: u8| (0..u8::BITS).fold(crc ^ u32::from(byte), shift);
    !key.bytes().chain([0xff]).fold(u32::MAX, add)
}

/// Writes rows while the cluster has no faults.
async fn push_with_retries(
    client: &mut Client,
    push: &SequencedPush,
) -> Result<Vec<covey_proto::v1::LogPosition>> {
    let mut last = None;
    for _ in 0..TRIES_MAX {
        match client.push_until_known(push).await {
            Ok(positions) => return Ok(positions),
            Err(error) => last = Some(error),
        }
        pause(RETRY_INTERVAL).await;
    }
    bail!("a bank could not be opened: {last:?}")
}

fn record_transfer(
    client: &Client,
    number: usize,
    step: u64,
    transfer: Transfer,
    called_us: u64,
    outcome: Outcome,
) {
    let Transfer { from, to, amount } = transfer;
    let call = Call::Transfer {
        step,
        from,
        to,
        amount,
    };
    client.record(WorkloadKind::Bank.name(), &key(number), call, called_us, outcome);
}

fn key(number: usize) -> String {
    format!("bank-{number}")
}

async fn read_accounts(
    client: &mut Client,
    number: usize,
    accounts: &[String],
    fresh: ReadConsistency,
) -> bool {
    let kind = match fresh {
        ReadConsistency::Bounded(millis) => Kind::BoundedMs(millis),
        ReadConsistency::Local | ReadConsistency::OwnWrites => Kind::Local(Local {}),
        ReadConsistency::Linearizable => Kind::Linearizable(Linearizable {}),
    };
    let called_us = client.now_us();
    let result = client.read(ACCOUNTS, accounts, kind).await;
    let response = result.and_then(|features| {
        Ok(OpResponse::Accounts {
            balances: features.integers(ACCOUNT_BALANCE, 0)?,
            steps: features.numbers(ACCOUNT_STEP)?,
        })
    });
    let outcome = match response {
        Ok(answer) => Outcome::Ok { answer },
        Err(error) => error.into_read_outcome(),
    };
    let succeeded = matches!(outcome, Outcome::Ok { .. });
    client.record(
        WorkloadKind::Bank.name(),
        &key(number),
        Call::Read { fresh },
        called_us,
        outcome,
    );
    succeeded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn abandoned_transfer_reuses_its_step_but_not_its_sequence_number() {
        let transfer = |to| Transfer {
            from: 0,
            to,
            amount: 5,
        };
        let mut bank = Bank {
            accounts: (0..ACCOUNTS_PER_BANK).map(|index| index.to_string()).collect(),
            balances: vec![OPENING_BALANCE; ACCOUNTS_PER_BANK],
            pending: Some((transfer(1), 7)),
            ..Bank::default()
        };
        let first = bank.push(0, transfer(1));
        bank.abandon();
        assert_eq!(bank.pending, None);
        let second = bank.push(0, transfer(2));
        assert_eq!((first.sequence, second.sequence), (1, 2));
        let steps = |push: &SequencedPush| push.rows.columns.last().cloned();
        assert_eq!(steps(&first), steps(&second));
        bank.apply(transfer(2));
        assert_eq!((bank.step, bank.push(0, transfer(1)).sequence), (1, 3));
    }
}
