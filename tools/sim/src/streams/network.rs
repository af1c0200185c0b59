//! Carries a node's calls to the groups. Requests and responses are delayed and lost independently, so they also overtake each other.

use std::sync::Arc;
use std::time::Duration;

use covey_state::{Command, GroupId, Rejection};
use covey_streams::{Applied, Error};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::cluster::{Cluster, Sim};
use super::group::Group;
use super::node;

/// The timeout of a background request. It is longer than the outbox's grace period, as in production.
pub(super) const TIMEOUT: Duration = Duration::from_secs(15);
/// The longest time for which a message is under way.
pub(super) const DELAY_MS_MAX: u64 = 4_000;
/// How long a node waits for the response to a proposal before it sends the request again.
const RETRY_INTERVAL: Duration = Duration::from_millis(700);

/// The state of the network. Its rates are probabilities per message.
#[derive(Debug, Clone, Copy)]
pub(super) struct Weather {
    pub(super) latency_ms_max: u64,
    pub(super) delay_rate: f64,
    pub(super) loss_rate: f64,
    /// That the node crashes while it waits for the message.
    pub(super) crash_rate: f64,
}

/// One node's access to the groups, for one request.
#[derive(Clone)]
pub(super) struct Access {
    pub(super) sim: Sim,
    pub(super) node: usize,
    /// The number of the node's crashes before the request.
    pub(super) life: u64,
    pub(super) deadline: Instant,
}

/// What happens to one request.
struct Attempt {
    incarnation: u64,
    /// The time that each message takes; `None` if it is lost.
    request: Option<Duration>,
    response: Option<Duration>,
}

impl Weather {
    pub(super) const CALM: Self = Self {
        latency_ms_max: 5,
        delay_rate: 0.0,
        loss_rate: 0.0,
        crash_rate: 0.0,
    };
}

impl Access {
    /// The same node's access for a new request.
    pub(super) fn with_timeout(&self, timeout: Duration) -> Self {
        Self {
            deadline: Instant::now() + timeout,
            ..self.clone()
        }
    }

    /// Runs a linearizable read in a group.
    pub(super) async fn read<T: Send>(
        &self,
        group: GroupId,
        read: impl Fn(&Group) -> Result<T, Rejection> + Send + Sync,
    ) -> Result<T, Error> {
        self.query(group, |cluster| read(&cluster.groups[&group].data))
            .await
    }

    /// Like [`Self::read`], for a function that sees the whole cluster at the time of the read.
    pub(super) async fn query<T: Send>(
        &self,
        group: GroupId,
        query: impl Fn(&mut Cluster) -> Result<T, Rejection> + Send + Sync,
    ) -> Result<T, Error> {
        let query = &query;
        self.retry(group, |attempt| async move {
            // sleep: the clock is simulated.
            sleep(attempt.request?).await;
            let result = {
                let mut cluster = self.sim.lock();
                serves(&cluster, group, attempt.incarnation).then(|| query(&mut cluster))?
            };
            // sleep: the clock is simulated.
            sleep(attempt.response?).await;
            Some(result)
        })
        .await
    }

    /// Commits a command. A request that is under way takes effect even if its node gives up or crashes.
    pub(super) async fn commit(&self, group: GroupId, command: Command) -> Result<Applied, Error> {
        let request = &{
            let mut cluster = self.sim.lock();
            let skew_micros = cluster.nodes[self.node].skew_micros;
            Arc::new(cluster.request(command, skew_micros))
        };
        self.retry(group, |attempt| async move {
            let delay = attempt.request?;
            let (respond, response) = oneshot::channel();
            let sim = self.sim.clone();
            let request = Arc::clone(request);
            self.sim.spawn(async move {
                // sleep: the clock is simulated.
                sleep(delay).await;
                let mut cluster = sim.lock();
                if serves(&cluster, group, attempt.incarnation) {
                    drop(respond.send(cluster.apply(group, &request)));
                }
            });
            let result = timeout(RETRY_INTERVAL, response).await.ok()?.ok()?;
            // sleep: the clock is simulated.
            sleep(attempt.response?).await;
            Some(result)
        })
        .await
    }

    /// Runs until the deadline.
    pub(super) async fn in_time<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let result = timeout_at(self.deadline, work).await;
        result.unwrap_or_else(|elapsed| Err(Error::Io(Box::new(elapsed))))
    }

    /// Makes attempts until one returns a response.
    async fn retry<T, F: Future<Output = Option<Result<T, Rejection>>>>(
        &self,
        group: GroupId,
        send: impl Fn(Attempt) -> F,
    ) -> Result<T, Error> {
        self.in_time(async {
            loop {
                if let Some(attempt) = self.attempt(group)
                    && let Some(result) = send(attempt).await
                {
                    self.may_crash().await;
                    return Ok(result?);
                }
                self.sim.pause(100, 600).await;
            }
        })
        .await
    }

    /// Decides the fate of a request; `None` if the node cannot send any.
    fn attempt(&self, group: GroupId) -> Option<Attempt> {
        let mut cluster = self.sim.lock();
        let node = &cluster.nodes[self.node];
        if node.life != self.life || node.is_isolated() || Instant::now() >= self.deadline {
            return None;
        }
        Some(Attempt {
            incarnation: cluster.groups.get(&group)?.incarnation,
            request: transit(&mut cluster, "lost requests"),
            response: transit(&mut cluster, "lost responses"),
        })
    }

    /// Sometimes crashes the node between a call and the code after it.
    async fn may_crash(&self) {
        let is_dead = {
            let mut cluster = self.sim.lock();
            let rate = cluster.weather.crash_rate;
            if cluster.nodes[self.node].life == self.life && cluster.rng.gen_bool(rate) {
                cluster.note("crashes during a call", self.node);
                node::crash(&self.sim, &mut cluster, self.node);
            }
            cluster.nodes[self.node].life != self.life
        };
        if is_dead {
            std::future::pending::<()>().await;
        }
    }
}

/// The time that a message takes; `None` if it is lost, which is counted under this name.
fn transit(cluster: &mut Cluster, loss: &'static str) -> Option<Duration> {
    let weather = cluster.weather;
    if cluster.rng.gen_bool(weather.loss_rate) {
        cluster.tally.count(loss);
        return None;
    }
    if cluster.rng.gen_bool(weather.delay_rate) {
        cluster.tally.count("delayed messages");
        return Some(cluster.duration(100, DELAY_MS_MAX));
    }
    Some(cluster.duration(1, weather.latency_ms_max))
}

fn serves(cluster: &Cluster, group: GroupId, incarnation: u64) -> bool {
    let hosted = cluster.groups.get(&group);
    hosted.is_some_and(|it| it.incarnation == incarnation && !it.is_lost && it.elected_at <= Instant::now())
}
