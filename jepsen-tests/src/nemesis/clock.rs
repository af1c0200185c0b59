//! Moves the wall clock of one node relative to the others, and back.

use std::time::Duration;

use anyhow::Result;
use rand::Rng;
use rand_xoshiro::Xoshiro256PlusPlus;

use super::Effect;
use crate::fleet::Fleet;
use crate::waiting::pause;
use crate::waiting::until;
use crate::workload::clock_probe;

/// The size of a jump, in seconds.
const JUMP_SECONDS: std::ops::RangeInclusive<i64> = 30..=300;
/// Time limit for a node to show its new time, if no other fault affects it.
const OBSERVE_TIMEOUT: Duration = Duration::from_secs(8);

/// Moves a node's clock, and corrects it after a while.
pub(super) async fn jump(
    fleet: &Fleet,
    victim: usize,
    duration: Duration,
    rng: &mut Xoshiro256PlusPlus,
) -> Result<Effect> {
    let magnitude = rng.gen_range(JUMP_SECONDS);
    let seconds = if rng.gen_bool(0.5) { magnitude } else { -magnitude };
    let clocks = fleet.clocks()?;
    clocks.set_skew(victim, seconds)?;
    pause(duration).await;
    let observed = until("the clock has jumped", OBSERVE_TIMEOUT, async || {
        let ahead = clock_probe::clock_ahead(fleet, victim).await.ok()? - clocks.ahead();
        Some(ahead).filter(|ahead| (ahead - seconds).abs() <= clock_probe::PRECISION)
    })
    .await;
    clocks.set_skew(victim, 0)?;
    Ok(Effect {
        nodes: vec![victim],
        description: format!("the clock jumps by {seconds:+} s for {} ms", duration.as_millis()),
        evidence: match &observed {
            Ok(ahead) => format!("a read at the node was {ahead:+} s off"),
            Err(error) => format!("{error:#}"),
        },
        took_effect: observed.is_ok(),
    })
}
