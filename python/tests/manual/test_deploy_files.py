"""The Compose file, Containerfile, systemd unit and monitoring files are valid and match the binary.

No container engine is needed. `test_monitoring.py` runs the rules and the dashboard's queries in Prometheus.
"""

from __future__ import annotations

import configparser
import json
import re
import shutil
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest
import reference
import yaml
from dockerfile_parse import DockerfileParser
from support.manual import ROOT

import covey

DEPLOY = ROOT / "deploy"
HARDENING = {
    "CapabilityBoundingSet": "",
    "DynamicUser": "yes",
    "MemoryDenyWriteExecute": "yes",
    "NoNewPrivileges": "yes",
    "PrivateDevices": "yes",
    "PrivateTmp": "yes",
    "ProtectHome": "yes",
    "ProtectKernelModules": "yes",
    "ProtectKernelTunables": "yes",
    "ProtectSystem": "strict",
    "RestrictNamespaces": "yes",
    "SystemCallArchitectures": "native",
}


@pytest.fixture
def compose() -> Any:
    return yaml.safe_load((DEPLOY / "compose.yaml").read_text())


@pytest.fixture
def containerfile() -> DockerfileParser:
    parser = DockerfileParser(str(DEPLOY))
    parser.dockerfile_path = str(DEPLOY / "Containerfile")
    return parser


@pytest.fixture
def image(containerfile: DockerfileParser) -> dict[str, str]:
    """The last value of each instruction in the final stage."""
    steps = [(step["instruction"], step["value"]) for step in containerfile.structure]
    return dict(steps[max(index for index, (name, _) in enumerate(steps) if name == "FROM") :])


@pytest.fixture
def unit() -> configparser.SectionProxy:
    parser = configparser.ConfigParser(strict=False, interpolation=None)
    parser.read(DEPLOY / "covey.service")
    return parser["Service"]


def assert_in_help(arguments: list[str], variables: Iterable[str] = ()) -> None:
    """Asserts that the subcommand exists, and that its help lists the flags and environment variables."""
    text = subprocess.check_output([covey.node.find_binary(), arguments[0], "--help"], text=True)
    flags = [word.partition("=")[0] for word in arguments if word.startswith("--")]
    assert {*flags, *variables} - set(re.findall(r"[\w-]+", text)) == set()


def test_the_compose_file_matches_the_compose_specification() -> None:
    validator = [sys.executable, "-m", "check_jsonschema", "--builtin-schema", "vendor.compose-spec"]
    subprocess.run([*validator, DEPLOY / "compose.yaml"], check=True)


def test_compose_services_are_hardened_and_use_existing_commands(compose: Any) -> None:
    for service in compose["services"].values():
        assert (service["read_only"], service["cap_drop"]) == (True, ["ALL"])
        assert_in_help(service["command"], service["environment"])
        health = service["healthcheck"]
        assert health["test"][:2] == ["CMD", "covey"]
        assert_in_help(health["test"][2:])
        # The schema accepts any string as a duration.
        for key, value in (service | health).items():
            if key.endswith(("interval", "timeout", "period")):
                assert re.fullmatch(r"(\d+(h|m|s|ms))+", value), key


def test_one_compose_service_creates_the_cluster_and_at_least_two_join(compose: Any) -> None:
    commands = [service["command"] for service in compose["services"].values()]
    assert len(commands) >= 3
    assert sum("--init" in command for command in commands) == 1
    assert all(("--init" in command) != ("--join" in command) for command in commands)


def test_one_compose_service_builds_the_image_and_the_others_never_pull_it(compose: Any) -> None:
    services = compose["services"]
    (builder,) = (name for name, service in services.items() if "build" in service)
    build = services[builder]["build"]
    assert (DEPLOY / build["context"] / build["dockerfile"]).samefile(DEPLOY / "Containerfile")
    for name in services.keys() - {builder}:
        assert services[name]["image"] == services[builder]["image"]
        assert (services[name]["pull_policy"], services[name]["depends_on"]) == ("never", [builder])


def test_each_compose_node_has_a_memory_budget_of_1_gib_by_default(compose: Any) -> None:
    budgets = {service["environment"]["COVEY_MEMORY"] for service in compose["services"].values()}
    assert budgets == {"${COVEY_MEMORY:-1GiB}"}


def test_compose_ports_and_volumes_match_the_image(compose: Any, image: dict[str, str]) -> None:
    host_ports, volumes = [], []
    for service in compose["services"].values():
        settings = service["environment"]
        assert set(service.get("depends_on", [])) <= compose["services"].keys()
        api, peer = (settings[f"COVEY_{name}_LISTEN"].split(":")[1] for name in ("API", "PEER"))
        assert image["EXPOSE"].split() == [api, peer]
        ((address, host_port, port),) = (each.split(":") for each in service["ports"])
        assert (address, port) == ("127.0.0.1", api), "an insecure node is published on loopback only"
        ((volume, path),) = (each.split(":") for each in service["volumes"])
        assert path == settings["COVEY_DATA_DIR"] == image["VOLUME"]
        host_ports.append(int(host_port))
        volumes.append(volume)
    assert len(set(host_ports)) == len(host_ports)
    assert sorted(volumes) == sorted(compose["volumes"])


def test_the_containerfile_has_known_instructions_and_stages(containerfile: DockerfileParser) -> None:
    known = "ARG CMD COMMENT COPY ENTRYPOINT ENV EXPOSE FROM LABEL RUN STOPSIGNAL USER VOLUME WORKDIR"
    stages: list[str] = []
    for step in containerfile.structure:
        name, value = step["instruction"], step["value"]
        assert name in known.split()
        if name == "FROM":
            stages.append(value.partition(" AS ")[2])
        elif name != "COMMENT":
            assert value, name
            assert stages or name == "ARG", f"{name} precedes FROM"
            assert set(re.findall(r"--from=(\S+)", value)) <= set(stages[:-1])


def test_base_images_are_pinned_and_only_the_first_has_rust(containerfile: DockerfileParser) -> None:
    (version,) = re.findall(r'^rust-version = "(.*)"', (ROOT / "Cargo.toml").read_text(), re.M)
    build, runtime = containerfile.parent_images
    assert f"/rust:{version}-" in build
    assert re.search(r"/debian:(?!latest)", runtime)


def test_the_image_runs_an_existing_command_without_root_or_a_shell(image: dict[str, str]) -> None:
    assert image.get("USER", "root").split(":")[0] not in ("root", "0")
    # Only the JSON form avoids a shell, which would not forward signals.
    assert json.loads(image["ENTRYPOINT"]) == ["covey"]
    assert_in_help(json.loads(image["CMD"]))


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="systemd is not installed")
def test_systemd_accepts_the_unit_without_warnings(tmp_path: Path) -> None:
    # The executable must exist.
    copy = tmp_path / "covey.service"
    copy.write_text((DEPLOY / copy.name).read_text().replace("/usr/bin/covey", "/bin/true"))
    result = subprocess.run(["systemd-analyze", "verify", copy], capture_output=True, text=True, check=False)
    # An unknown key is only a warning, and other units of this machine may have warnings too.
    assert copy.name not in result.stderr, result.stderr
    assert result.returncode == 0, result.stderr


def test_the_unit_is_hardened(unit: configparser.SectionProxy) -> None:
    assert {key: unit.get(key) for key in HARDENING} == HARDENING


def test_the_unit_uses_existing_flags_and_variables(unit: configparser.SectionProxy) -> None:
    executable, *arguments = unit["ExecStart"].split()
    assert executable == "/usr/bin/covey"
    # Includes the settings that are commented out.
    variables = re.findall(r"^#?([^#\s][^=\n]*)=", (DEPLOY / "covey.env").read_text(), re.M)
    assert {"COVEY_INIT", "COVEY_JOIN"} <= set(variables)
    assert_in_help(arguments, variables)


@pytest.mark.parametrize("name", ["prometheus-rules.yaml", "grafana-dashboard.json"])
def test_queries_use_exported_metrics(name: str) -> None:
    exported = {metric.name for metric in reference.metrics()}
    used = set(re.findall(r"\bcovey_\w+", (DEPLOY / name).read_text())) - exported
    assert {re.sub(r"_(bucket|sum|count)$", "", series) for series in used} - exported == set()


def test_every_alert_has_a_summary_and_the_dashboard_has_panels() -> None:
    for group in yaml.safe_load((DEPLOY / "prometheus-rules.yaml").read_text())["groups"]:
        for rule in group["rules"]:
            assert all((rule["alert"], rule["expr"], rule["annotations"]["summary"]))
    assert json.loads((DEPLOY / "grafana-dashboard.json").read_text())["panels"]
