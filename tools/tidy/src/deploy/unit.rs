//! Checks the systemd unit: known sections and keys, and the hardening options for a network service.

use std::fs;
use std::process::Command;

use super::violation;
use crate::tree::SourceFile;
use crate::violation::Violation;

/// The allowed keys of each section: the subset of systemd's keys that was checked against its documentation.
const KEYS: [(&str, &[&str]); 3] = [
    (
        "Unit",
        &[
            "Description",
            "Documentation",
            "After",
            "Wants",
            "StartLimitIntervalSec",
            "StartLimitBurst",
        ],
    ),
    ("Service", &SERVICE_KEYS),
    ("Install", &["WantedBy"]),
];

const SERVICE_KEYS: [&str; 39] = [
    "AmbientCapabilities",
    "CapabilityBoundingSet",
    "DynamicUser",
    "EnvironmentFile",
    "ExecStart",
    "KillSignal",
    "LimitNOFILE",
    "LockPersonality",
    "MemoryDenyWriteExecute",
    "NoNewPrivileges",
    "OOMScoreAdjust",
    "PrivateDevices",
    "PrivateMounts",
    "PrivateTmp",
    "PrivateUsers",
    "ProtectClock",
    "ProtectControlGroups",
    "ProtectHome",
    "ProtectHostname",
    "ProtectKernelLogs",
    "ProtectKernelModules",
    "ProtectKernelTunables",
    "ProtectProc",
    "ProtectSystem",
    "RemoveIPC",
    "Restart",
    "RestartSec",
    "RestrictAddressFamilies",
    "RestrictNamespaces",
    "RestrictRealtime",
    "RestrictSUIDSGID",
    "StateDirectory",
    "StateDirectoryMode",
    "SystemCallArchitectures",
    "SystemCallErrorNumber",
    "SystemCallFilter",
    "TimeoutStopSec",
    "Type",
    "UMask",
];

/// Options of `[Service]` that must have exactly these values.
const HARDENING: [(&str, &str); 12] = [
    ("DynamicUser", "yes"),
    ("CapabilityBoundingSet", ""),
    ("MemoryDenyWriteExecute", "yes"),
    ("NoNewPrivileges", "yes"),
    ("PrivateDevices", "yes"),
    ("PrivateTmp", "yes"),
    ("ProtectHome", "yes"),
    ("ProtectKernelModules", "yes"),
    ("ProtectKernelTunables", "yes"),
    ("ProtectSystem", "strict"),
    ("RestrictNamespaces", "yes"),
    ("SystemCallArchitectures", "native"),
];

/// A `key=value` line with its section.
pub(super) struct Setting<'a> {
    pub(super) line: usize,
    pub(super) section: &'a str,
    pub(super) key: &'a str,
    pub(super) value: &'a str,
}

/// Reports malformed lines, unknown sections and keys, missing options, and weakened hardening.
pub(super) fn check(file: &SourceFile) -> Vec<Violation> {
    let (settings, mut violations) = parse(file);
    for setting in &settings {
        let known = KEYS.iter().find(|(section, _)| *section == setting.section);
        if !known.is_some_and(|(_, keys)| keys.contains(&setting.key)) {
            let advice = format!(
                "[{}] {}: not a known key; check systemd's manual, then add it",
                setting.section, setting.key
            );
            violations.push(violation(&file.path, setting.line, advice));
        }
    }
    let service = |key: &str| {
        settings
            .iter()
            .find(|setting| setting.section == "Service" && setting.key == key)
    };
    if !service("ExecStart").is_some_and(|setting| setting.value.starts_with('/')) {
        violations.push(violation(
            &file.path,
            1,
            "[Service] needs ExecStart with an absolute path",
        ));
    }
    for (key, value) in HARDENING {
        if service(key).is_none_or(|setting| setting.value != value) {
            violations.push(violation(
                &file.path,
                1,
                format!("hardening: [Service] needs {key}={value}"),
            ));
        }
    }
    violations
}

/// The options of a unit, with a violation for each malformed line.
pub(super) fn parse(file: &SourceFile) -> (Vec<Setting<'_>>, Vec<Violation>) {
    let (mut settings, mut violations) = (Vec::new(), Vec::new());
    let mut section = "";
    for (index, line) in file.text.lines().enumerate() {
        let line_number = index + 1;
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            section = name;
        } else if let Some((key, value)) = line.split_once('=') {
            settings.push(Setting {
                line: line_number,
                section,
                key: key.trim(),
                value: value.trim(),
            });
        } else {
            violations.push(violation(
                &file.path,
                line_number,
                "neither a section, a setting nor a comment",
            ));
        }
    }
    (settings, violations)
}

/// The messages of `systemd-analyze verify`, if it is installed. The unit's binary is replaced by `true`, because it is not
/// installed.
pub(super) fn run_systemd_analyze(file: &SourceFile) -> Vec<Violation> {
    let directory = tempfile::tempdir().expect("a temporary directory can be created");
    let copy = directory.path().join("covey.service");
    fs::write(&copy, file.text.replace("/usr/bin/covey", "/bin/true")).expect("the copy can be written");
    let Ok(output) = Command::new("systemd-analyze")
        .args(["verify", "--man=no"])
        .arg(&copy)
        .output()
    else {
        return Vec::new();
    };
    if output.status.success() {
        return Vec::new();
    }
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    let messages = stderr.lines().filter(|line| line.contains("covey.service"));
    messages
        .map(|line| violation(&file.path, 1, format!("systemd-analyze: {line}")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advice(text: &str) -> String {
        let violations = check(&SourceFile::sample("covey.service", text));
        violations
            .iter()
            .map(|violation| format!("{violation}\n"))
            .collect()
    }

    #[test]
    fn lines_and_keys_are_checked() {
        let advice = advice(
            "[Service]\nExecStart=/usr/bin/covey start\nExecSart=/bin/true\nwords\n[Servce]\nType=exec\n",
        );
        assert!(
            advice.contains("covey.service:3: deploy: [Service] ExecSart"),
            "{advice}"
        );
        assert!(advice.contains("covey.service:4: deploy: neither"), "{advice}");
        assert!(
            advice.contains("covey.service:6: deploy: [Servce] Type"),
            "{advice}"
        );
    }

    #[test]
    fn dropped_hardening_is_reported() {
        let advice = advice("[Service]\nExecStart=covey\nProtectSystem=full\n");
        assert!(advice.contains("needs ProtectSystem=strict"), "{advice}");
        assert!(advice.contains("needs NoNewPrivileges=yes"), "{advice}");
        assert!(
            advice.contains("needs ExecStart with an absolute path"),
            "{advice}"
        );
    }
}
