//! Per-node findings: reachability, disks, clocks, limits, memory, certificates and background tasks. Pure.

use covey_files::format_timestamp;
use covey_proto::node::v1::{FailingTask, Machine};
use covey_proto::v1::{Finding, Node, Severity};
use covey_runtime::byte_count::ByteCount;
use covey_state::Timestamp;
use covey_state::time_span::DAY;

use super::{TaskCauses, finding};

/// The disk usage that triggers a warning, in percent.
const DISK_WARNING_PERCENT: f64 = 85.0;
/// The clock offset that triggers a warning. NTP keeps clocks closer than this.
const CLOCK_WARNING_MS: i64 = 1_000;
/// With a lower limit, the stores keep reopening files and few clients can connect.
const OPEN_FILES_MIN: u64 = 16_384;
/// How long before expiry a certificate triggers a warning, in microseconds.
const EXPIRY_WARNING_MICROS: i64 = 30 * DAY;
/// How long a background task must fail to trigger a notice. An election causes shorter failures.
const TASK_NOTICE_SECONDS: u64 = 5;
/// How long it must fail to trigger a warning. Shorter failures are normal while nodes restart.
const TASK_WARNING_SECONDS: u64 = 300;

/// All findings for a node.
pub(super) fn examine(
    now: Timestamp,
    node: &Node,
    machine: Option<&Machine>,
    causes: TaskCauses,
) -> Vec<Finding> {
    if !node.reachable {
        let severity = if node.dead { Severity::Critical } else { Severity::Warning };
        let id = &node.id;
        let what = "it is unreachable";
        let next = format!(
            "check its log and restart it; if its data is lost, start an empty node at its address with `covey start --join HOST:PORT \
             --replace`; to do without it, if enough nodes remain: `covey node decommission {id}`"
        );
        return vec![finding(severity, ("node", &subject(node)), what, next)];
    }
    let machine_findings = machine.into_iter().flat_map(|machine| {
        let found = [
            open_files(node, machine),
            memory(node, machine),
            tasks(node, machine, Severity::Warning, causes),
            tasks(node, machine, Severity::Notice, causes),
        ];
        found.into_iter().flatten()
    });
    let found = [disk(node), clock(node), certificate(now, node)];
    found.into_iter().flatten().chain(machine_findings).collect()
}

fn subject(node: &Node) -> String {
    format!("node/{}", node.id)
}

fn disk(node: &Node) -> Option<Finding> {
    let free = ByteCount(node.disk_free_bytes);
    let used = node.disk_bytes.saturating_sub(node.disk_free_bytes);
    let used = 100.0 * used as f64 / node.disk_bytes.max(1) as f64;
    let (severity, what) = match node.disk_full {
        true => (
            Severity::Critical,
            format!("its disk is full ({free} free): it rejects new data"),
        ),
        false if used >= DISK_WARNING_PERCENT => (
            Severity::Warning,
            format!("its disk is {used:.0} % full ({free} free)"),
        ),
        false => return None,
    };
    let next = "remove other files from the volume of its data directory, enlarge it, shorten the `retention` of feature views, or add a \
                node: `covey node add`";
    Some(finding(severity, ("disk", &subject(node)), what, next))
}

fn clock(node: &Node) -> Option<Finding> {
    let seconds = node.clock_ahead_ms as f64 / 1_000.0;
    let (severity, consequence) = match node.clock_doubted {
        true => (Severity::Critical, ": it rejects writes"),
        false if node.clock_ahead_ms.abs() >= CLOCK_WARNING_MS => (Severity::Warning, ""),
        false => return None,
    };
    let what = format!("its clock differs by {seconds:+.1} s from the others{consequence}");
    let next = "check its time synchronization (NTP), for example with `timedatectl`";
    Some(finding(severity, ("clock", &subject(node)), what, next))
}

fn certificate(now: Timestamp, node: &Node) -> Option<Finding> {
    let expires_at = node.certificate_ends_at_micros;
    if expires_at == 0 || expires_at > now.plus_micros(EXPIRY_WARNING_MICROS).micros() {
        return None;
    }
    let (severity, verb) = if expires_at <= now.micros() {
        (Severity::Critical, "expired")
    } else {
        (Severity::Warning, "expires")
    };
    let what = format!("its certificate {verb} at {}", format_timestamp(expires_at));
    let next = format!(
        "create a new one with `covey cert create-node {}`, and replace the files on the node",
        node.certificate
    );
    Some(finding(severity, ("certificate", &subject(node)), what, next))
}

fn open_files(node: &Node, machine: &Machine) -> Option<Finding> {
    let open = machine.open_files;
    let max = machine.open_files_max;
    let severity = match max {
        _ if open.saturating_mul(10) >= max.saturating_mul(9) => Severity::Critical,
        0..OPEN_FILES_MIN => Severity::Warning,
        _ => return None,
    };
    let what = format!("it may open {max} files, and has {open} open");
    let next = format!(
        "raise the limit to at least {OPEN_FILES_MIN} (`LimitNOFILE` of the systemd unit, `ulimit -n`), and restart it"
    );
    Some(finding(severity, ("limits", &subject(node)), what, next))
}

fn memory(node: &Node, machine: &Machine) -> Option<Finding> {
    let budget = machine.memory_bytes;
    let total = machine.memory_of_machine_bytes;
    if total == 0 || budget <= total / 10 * 9 {
        return None;
    }
    let what = format!(
        "its memory budget is {} of {} available: it risks an OOM kill",
        ByteCount(budget),
        ByteCount(total)
    );
    let next = "set `--memory` to at most 75% of the available memory, and restart it";
    Some(finding(Severity::Warning, ("memory", &subject(node)), what, next))
}

/// The tasks whose failures have this severity, followed by their causes.
fn tasks(node: &Node, machine: &Machine, severity: Severity, causes: TaskCauses) -> Option<Finding> {
    let all = machine.failing_tasks.iter();
    let failing: Vec<&FailingTask> = all.filter(|task| task_severity(task) == Some(severity)).collect();
    if failing.is_empty() {
        return None;
    }
    let names: Vec<String> = failing.iter().copied().map(describe_task).collect();
    let mut parts = vec![format!("background tasks keep failing: {}", names.join(", "))];
    for task in failing {
        let cause = match causes {
            TaskCauses::Kind => &task.cause_kind,
            TaskCauses::Message => &task.cause,
        };
        // Nodes of release 0.4 report no cause.
        if !cause.is_empty() {
            parts.push(format!("{}: {cause}", task.name));
        }
    }
    let next = "see the warnings in its log, which `covey debug bundle` collects";
    Some(finding(
        severity,
        ("tasks", &subject(node)),
        parts.join("; "),
        next,
    ))
}

/// A single failure of a task that runs rarely stays a notice until its retry fails too.
fn task_severity(task: &FailingTask) -> Option<Severity> {
    if task.repeated_seconds.unwrap_or(task.failing_seconds) >= TASK_WARNING_SECONDS {
        Some(Severity::Warning)
    } else if task.failing_seconds >= TASK_NOTICE_SECONDS {
        Some(Severity::Notice)
    } else {
        None
    }
}

fn describe_task(task: &FailingTask) -> String {
    let name = &task.name;
    match task.last_success_seconds {
        Some(seconds @ 0..60) => format!("{name} (last success {seconds} s ago)"),
        Some(seconds) => format!("{name} (last success {} min ago)", seconds / 60),
        None => format!("{name} (no success since the node started)"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::from_micros(100 * DAY);

    fn node() -> Node {
        Node {
            id: "n2".to_owned(),
            reachable: true,
            disk_bytes: 1_000,
            disk_free_bytes: 500,
            ..Node::default()
        }
    }

    fn machine() -> Machine {
        Machine {
            open_files: 100,
            open_files_max: 65_536,
            memory_bytes: 4 << 30,
            memory_of_machine_bytes: 8 << 30,
            ..Machine::default()
        }
    }

    /// The severity and the topic of each finding.
    fn summarize(node: &Node, machine: &Machine) -> Vec<(Severity, String)> {
        let found = examine(NOW, node, Some(machine), TaskCauses::Kind).into_iter();
        found.map(|finding| (finding.severity(), finding.topic)).collect()
    }

    #[test]
    fn healthy_node_has_no_findings_and_unreachable_node_has_one() {
        assert_eq!(summarize(&node(), &machine()), []);
        let unreachable = Node {
            reachable: false,
            disk_full: true,
            ..node()
        };
        assert_eq!(
            summarize(&unreachable, &machine()),
            [(Severity::Warning, "node".to_owned())]
        );
    }

    #[test]
    fn task_is_reported_with_its_last_success_once_it_has_failed_for_minutes() {
        let task = |name: &str, failing_seconds, last_success_seconds| FailingTask {
            name: name.to_owned(),
            failing_seconds,
            last_success_seconds,
            ..FailingTask::default()
        };
        let failing_tasks = vec![
            task("retention", 600, Some(1_230)),
            task("alerts", 299, None),
            task("backfill", 300, None),
            task("audit", 5, Some(7)),
            task("reclaim", 4, None),
        ];
        let machine = Machine {
            failing_tasks,
            ..machine()
        };
        let found = examine(NOW, &node(), Some(&machine), TaskCauses::Message);
        let severities: Vec<Severity> = found.iter().map(Finding::severity).collect();
        assert_eq!(severities, [Severity::Warning, Severity::Notice]);
        let texts: Vec<&str> = found.iter().map(|it| it.what.as_str()).collect();
        assert_eq!(
            texts,
            [
                "background tasks keep failing: retention (last success 20 min ago), backfill (no success since the node started)",
                "background tasks keep failing: alerts (no success since the node started), audit (last success 7 s ago)"
            ]
        );
    }

    #[test]
    fn single_failure_of_a_daily_task_is_only_a_notice() {
        let scrub = |repeated_seconds| FailingTask {
            failing_seconds: 90_000,
            repeated_seconds: Some(repeated_seconds),
            ..FailingTask::default()
        };
        assert_eq!(task_severity(&scrub(0)), Some(Severity::Notice));
        assert_eq!(task_severity(&scrub(86_400)), Some(Severity::Warning));
    }

    #[test]
    fn task_error_is_reduced_to_its_kind_unless_the_caller_may_see_its_message() {
        let task = FailingTask {
            name: "retention".to_owned(),
            failing_seconds: 600,
            last_success_seconds: Some(660),
            cause: "view `salaries` does not exist".to_owned(),
            cause_kind: "not_found".to_owned(),
            repeated_seconds: Some(600),
        };
        let machine = Machine {
            failing_tasks: vec![task],
            ..machine()
        };
        let what = |causes| examine(NOW, &node(), Some(&machine), causes).remove(0).what;
        let prefix = "background tasks keep failing: retention (last success 11 min ago); retention: ";
        assert_eq!(what(TaskCauses::Kind), format!("{prefix}not_found"));
        assert_eq!(
            what(TaskCauses::Message),
            format!("{prefix}view `salaries` does not exist")
        );
    }

    #[test]
    fn node_problems_are_reported_with_the_right_severity() {
        let is = |severity, topic: &str| vec![(severity, topic.to_owned())];
        let check = |node| summarize(&node, &machine());
        let tight = Node {
            disk_free_bytes: 150,
            ..node()
        };
        assert_eq!(check(tight), is(Severity::Warning, "disk"));
        let full = Node {
            disk_full: true,
            ..node()
        };
        assert_eq!(check(full), is(Severity::Critical, "disk"));
        let late = Node {
            clock_ahead_ms: -1_500,
            ..node()
        };
        assert_eq!(check(late), is(Severity::Warning, "clock"));
        let suspect = Node {
            clock_doubted: true,
            ..node()
        };
        assert_eq!(check(suspect), is(Severity::Critical, "clock"));
        let expires_at = |days| Node {
            certificate_ends_at_micros: days * DAY,
            ..node()
        };
        assert_eq!(check(expires_at(129)), is(Severity::Warning, "certificate"));
        assert_eq!(check(expires_at(99)), is(Severity::Critical, "certificate"));
        assert_eq!(check(expires_at(131)), []);
        let few = Machine {
            open_files_max: 1_024,
            ..machine()
        };
        assert_eq!(summarize(&node(), &few), is(Severity::Warning, "limits"));
        let none_left = Machine {
            open_files: 60_000,
            ..machine()
        };
        assert_eq!(summarize(&node(), &none_left), is(Severity::Critical, "limits"));
        let greedy = Machine {
            memory_bytes: 8 << 30,
            ..machine()
        };
        assert_eq!(summarize(&node(), &greedy), is(Severity::Warning, "memory"));
    }
}
