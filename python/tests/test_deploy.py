"""The Debian package contains a working binary, and the Helm chart's pods form a cluster."""

from __future__ import annotations

import re
import shlex
import shutil
from typing import Any

import pytest
import yaml
from manual import ROOT, Reader, commands

import covey

needs_helm = pytest.mark.skipif(not shutil.which("helm"), reason="there is no Helm on this machine")
CHART = f"helm template covey {ROOT / 'deploy' / 'helm'}"


def documented(part: str) -> str:
    """The first command of the manual with this part."""
    return next(command for command in commands("docs/operations/kubernetes.md") if part in command)


@pytest.mark.skipif(not shutil.which("dpkg-shlibdeps"), reason="this is no Debian")
def test_the_debian_package_has_the_program_its_unit_and_settings_that_an_upgrade_keeps(
    reader: Reader,
) -> None:
    package = reader.type(f"{ROOT / 'deploy' / 'package.sh'} {covey.node.find_program()} .").strip()
    assert reader.type(f"dpkg-deb --field {package} Version").strip() == covey.__version__
    assert "libstdc++6" in reader.type(f"dpkg-deb --field {package} Depends")
    reader.type(f"dpkg-deb --raw-extract {package} root")
    unit = (reader.folder / "root/lib/systemd/system/covey.service").read_text()
    executable, settings = (
        re.findall(rf"^{key}=(\S+)", unit, re.M)[0] for key in ("ExecStart", "EnvironmentFile")
    )
    assert covey.__version__ in reader.type(f"root{executable} --version")
    assert (reader.folder / "root/DEBIAN/conffiles").read_text().split() == [settings]
    assert (reader.folder / f"root{settings}").stat().st_mode & 0o007 == 0, "it may hold a token"


def test_the_chart_has_the_version_of_the_program() -> None:
    assert yaml.safe_load((ROOT / "deploy/helm/Chart.yaml").read_text())["appVersion"] == covey.__version__


@needs_helm
def test_the_chart_wants_an_image_and_a_word_on_tls(reader: Reader) -> None:
    assert "tlsSecret" in reader.type(f"{CHART} --set image.repository=covey", code=1)
    assert "image.repository" in reader.type(f"{CHART} --set insecure=true", code=1)
    assert "HTTPS" not in reader.type(f"{CHART} --set image.repository=covey,insecure=true")


def start_pod(reader: Reader, container: dict[str, Any], number: int) -> None:
    """Runs the command of a container as Kubernetes does, with ports of this machine for its names."""
    pod = f"covey-{number}"
    fields = {"metadata.name": pod, "metadata.labels['topology.kubernetes.io/zone']": f"zone-{number}"}
    variables = []
    for variable in container["env"]:
        value = (
            variable["value"]
            if "value" in variable
            else fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
        )
        value = value.replace("$(POD)", pod).replace("0.0.0.0", f"{pod}.covey-nodes.ml.svc")  # noqa: S104
        value = re.sub(r"covey-(\d)\.covey-nodes\.ml\.svc:740", r"127.0.0.1:74\1", value)
        value = value.replace("/var/lib/covey", pod).replace("/etc/covey/tls", "covey-certs")
        variables.append(f"{variable['name']}={value}")
    reader.type(f"env {shlex.join([*variables, *container['command']])} &")


@needs_helm
def test_the_pods_of_the_chart_make_a_cluster_with_tls_and_pass_their_probes(reader: Reader) -> None:
    reader.type(documented("cert create-ca"))
    reader.type(documented("for pod in").replace("--host", "--host 127.0.0.1 --host", 1))
    rendered = reader.type(documented("helm install").replace("helm install covey deploy/helm", CHART))
    nodes = next(each for each in yaml.safe_load_all(rendered) if each["kind"] == "StatefulSet")["spec"]
    (container,) = nodes["template"]["spec"]["containers"]
    for number in reversed(range(nodes["replicas"])):
        start_pod(reader, container, number)
    for number in range(nodes["replicas"]):
        for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
            get = container[probe]["httpGet"]
            address = f"{get['scheme']}://127.0.0.1:74{number}0{get['path']}"
            reader.until(
                f"curl -so /dev/null -w %{{http_code}} --cacert covey-certs/ca.crt {address} || true", "200"
            )
    status = reader.json("covey status --endpoint https://127.0.0.1:7400 --ca covey-certs/ca.crt")
    assert sorted(node["zone"] for node in status["nodes"]) == ["zone-0", "zone-1", "zone-2"]
