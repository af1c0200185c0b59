"""The Debian package contains a working binary, and the Helm chart's pods form a cluster."""

from __future__ import annotations

import json
import re
import shlex
import shutil
from typing import Any

import pytest
import yaml
from support.launcher import start_in
from support.manual import ROOT, Shell, commands

import covey

needs_helm = pytest.mark.skipif(not shutil.which("helm"), reason="Helm is not installed")
CHART = f"helm template covey {ROOT / 'deploy' / 'helm'}"


def documented(substring: str) -> str:
    """Returns the first documented command that contains `substring`."""
    return next(command for command in commands("docs/operations/kubernetes.md") if substring in command)


@pytest.mark.skipif(not shutil.which("dpkg-shlibdeps"), reason="requires Debian")
def test_the_debian_package_contains_the_binary_unit_and_conffile(
    shell: Shell,
) -> None:
    command = f"{ROOT / 'deploy' / 'package.sh'} {covey.node.find_binary()} ."
    if "librocksdb" in shell.run(f"ldd {covey.node.find_binary()}"):
        # No Debian package provides the prebuilt RocksDB of a development build.
        assert "rocksdb/prebuilt" in shell.run(f"! {command} 2>&1")
        command += " --ignore-missing-info"
    package = shell.run(command).strip()
    assert shell.run(f"dpkg-deb --field {package} Version").strip() == covey.__version__
    assert "libstdc++6" in shell.run(f"dpkg-deb --field {package} Depends")
    shell.run(f"dpkg-deb --raw-extract {package} root")
    unit = (shell.directory / "root/lib/systemd/system/covey.service").read_text()
    executable, settings = (
        re.findall(rf"^{key}=(\S+)", unit, re.M)[0] for key in ("ExecStart", "EnvironmentFile")
    )
    assert covey.__version__ in shell.run(f"root{executable} --version")
    assert (shell.directory / "root/DEBIAN/conffiles").read_text().split() == [settings]
    assert (shell.directory / f"root{settings}").stat().st_mode & 0o007 == 0, "it may hold a token"


def test_the_chart_version_matches_the_package() -> None:
    assert yaml.safe_load((ROOT / "deploy/helm/Chart.yaml").read_text())["appVersion"] == covey.__version__


@needs_helm
def test_the_chart_requires_an_image_and_a_tls_setting(shell: Shell) -> None:
    assert "tlsSecret" in shell.run(f"{CHART} --set image.repository=covey", code=1)
    assert "image.repository" in shell.run(f"{CHART} --set insecure=true", code=1)
    assert "HTTPS" not in shell.run(f"{CHART} --set image.repository=covey,insecure=true")


@needs_helm
def test_the_schema_rejects_misspelled_and_invalid_values(shell: Shell) -> None:
    chart = f"{CHART} --set image.repository=covey,insecure=true"
    for key, value in [("node", "5"), ("groups", "12"), ("replicationFactor", "2"), ("serving.nodes", "x")]:
        error = shell.run(f"{chart},{key}={value}", code=1)
        assert "schema" in error
        assert key.split(".")[-1] in error


@needs_helm
def test_the_chart_rejects_conflicting_values_and_malformed_quantities(shell: Shell) -> None:
    chart = f"{CHART} --set image.repository=covey,insecure=true,init=fraud"
    for value, message in [
        (r"podLabels.app\.kubernetes\.io/name=x", "podLabels must not set app.kubernetes.io/name"),
        ("resources.limits.memory=lots", "memory"),
        ("serving.resources.requests.cpu=-1", "cpu"),
        ("replicationFactor=5", "replicationFactor=5 exceeds nodes=3"),
    ]:
        assert message in shell.run(f"{chart} --set '{value}'", code=1)
    assert "500m" in shell.run(f"{chart},replicationFactor=5,nodes=5,resources.requests.cpu=500m")


@needs_helm
@pytest.mark.parametrize("release", ["338050b", "b8b6233", "764dcd1"])
@pytest.mark.parametrize("values", ["init=", "init=a,serving.nodes=2,serviceMonitor.enabled=true,groups=2"])
def test_reused_values_render_like_a_new_installation(shell: Shell, release: str, values: str) -> None:
    # `helm upgrade --reuse-values` makes the same replacement.
    chart = shutil.copytree(ROOT / "deploy/helm", shell.directory / "reused")
    shutil.copy(ROOT / f"python/tests/support/helm/values-{release}.yaml", chart / "values.yaml")
    options = f"--set image.repository=covey,insecure=true,{values}"
    assert shell.run(f"helm template covey reused {options}") == shell.run(f"{CHART} {options}")


def test_every_value_that_the_first_chart_lacks_has_a_fallback() -> None:
    paths = "deploy/helm/values", "deploy/helm/added-values", "python/tests/support/helm/values-338050b"
    current, added, first = (yaml.safe_load((ROOT / f"{path}.yaml").read_text()) for path in paths)
    assert first | added == current


@needs_helm
def test_null_removes_a_nested_default(shell: Shell) -> None:
    chart = f"{CHART} --set image.repository=covey,insecure=true,serving.nodes=1"
    assert "4Gi" in shell.run(chart)
    assert "4Gi" not in shell.run(f"{chart},serving.resources=null")


@needs_helm
def test_one_node_is_installed_as_a_conditional_subchart(shell: Shell) -> None:
    shutil.copytree(ROOT / "deploy/helm", shell.directory / "parent/charts/covey")
    dependency = {"name": "covey", "version": covey.__version__, "condition": "covey.enabled"}
    parent = {"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": [dependency]}
    shell.write("parent/Chart.yaml", yaml.safe_dump(parent))
    values = {"image": {"repository": "covey", "tag": 0.2}, "insecure": True, "nodes": 1, "init": "dev"}
    shell.write("parent/values.yaml", yaml.safe_dump({"covey": values}))
    assert "replicas: 1\n" in shell.run("helm template covey parent --set covey.enabled=true")
    assert "StatefulSet" not in shell.run("helm template covey parent --set covey.enabled=false")


@needs_helm
def test_optional_values_reach_both_pools(shell: Shell) -> None:
    issuers = [{"issuer": "https://id.example.org", "client-id": "covey", "ca": "/etc/covey/oidc/ca.crt"}]
    values = {
        "image": {"repository": "covey"},
        "tlsSecret": "tls",
        "init": "fraud",
        "groups": 16,
        "serving": {"nodes": 2},
        "serviceAccount": {"create": True},
        "serviceMonitor": {"enabled": True},
        "podAnnotations": {"team": "risk"},
        "podLabels": {"tier": "ml"},
        "backup": {"allow": ["/backups", "s3://lake/b"], "keySecret": "key"},
        "alertReceiversSecret": "alerts",
        "oidc": {"issuers": issuers, "caConfigMap": "providers"},
        "extraVolumes": [{"name": "shared", "emptyDir": {}}],
        "extraVolumeMounts": [{"name": "shared", "mountPath": "/backups"}],
    }
    shell.write("values.yaml", yaml.safe_dump(values))
    rendered = filter(None, yaml.safe_load_all(shell.run(f"{CHART} --values values.yaml")))
    objects = {(each["kind"], each["metadata"]["name"]): each for each in rendered}
    for name, variable, value in [("covey", "INIT_GROUPS", "16"), ("covey-serving", "SERVE_ONLY", "true")]:
        pod = objects["StatefulSet", name]["spec"]["template"]
        (container,) = pod["spec"]["containers"]
        variables = {each["name"]: each.get("value") for each in container["env"]}
        assert variables[f"COVEY_{variable}"] == value
        assert variables["COVEY_ALLOW_BACKUP"] == "/backups s3://lake/b"
        assert variables["COVEY_ALERT_RECEIVERS"] == "/etc/covey/alerts/receivers.yaml"
        assert yaml.safe_load(variables["COVEY_OIDC_ISSUERS"]) == issuers
        assert variables["JOIN"].startswith("covey-0.covey-nodes.")
        volumes = {"data", *(each["name"] for each in pod["spec"]["volumes"])}
        assert {each["name"] for each in container["volumeMounts"]} == volumes >= {"shared", "backup-key"}
        assert ("ServiceAccount", pod["spec"]["serviceAccountName"]) in objects
        assert pod["metadata"]["annotations"] == {"team": "risk"}
        labels = pod["metadata"]["labels"].items()
        service = objects["Service", f"{name}-nodes"]
        assert service["spec"]["selector"].items() <= labels
        scraped = objects["ServiceMonitor", "covey"]["spec"]["selector"]["matchLabels"]
        assert scraped.items() <= service["metadata"]["labels"].items()
        budgeted = objects["PodDisruptionBudget", "covey"]["spec"]["selector"]["matchLabels"]
        assert (budgeted.items() <= labels) == (name == "covey")


@needs_helm
@pytest.mark.parametrize("version", ["1.28.0", "1.33.5-eks-113cf36", "1.34.0-gke.100", "1.35.1"])
def test_a_rollout_waits_30_seconds_after_each_node_on_every_kubernetes_version(
    shell: Shell, version: str
) -> None:
    options = f"--kube-version {version} --set image.repository=covey,insecure=true,serving.nodes=1"
    rendered = filter(None, yaml.safe_load_all(shell.run(f"{CHART} {options}")))
    waits = []
    for pool in (each["spec"] for each in rendered if each["kind"] == "StatefulSet"):
        probe = pool["template"]["spec"]["containers"][0]["readinessProbe"]
        until_ready = (probe.get("successThreshold", 1) - 1) * probe["periodSeconds"]
        # Earlier controllers ignore minReadySeconds with the Parallel policy.
        after_ready = pool["minReadySeconds"] if int(version.split(".")[1]) >= 34 else 0
        waits.append(until_ready + after_ready)
    assert waits == [30, 30]


def test_the_unit_allows_the_system_calls_that_limit_a_job() -> None:
    filters = re.findall(r"^SystemCallFilter=(.*)", (ROOT / "deploy/covey.service").read_text(), re.M)
    assert {"setpriority", "sched_setaffinity", "setrlimit"} <= set(filters[-1].split())


def start_pod(shell: Shell, container: dict[str, Any], number: int) -> None:
    """Runs a container's command as Kubernetes would, mapping pod DNS names to local ports."""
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
    shell.run(f"env {shlex.join([*variables, *container['command']])} &")


@needs_helm
def test_chart_pods_form_a_tls_cluster_and_pass_their_probes(shell: Shell) -> None:
    shell.run(documented("cert create-ca"))
    shell.run(documented("for pod in"))
    rendered = shell.run(documented("helm install").replace("helm install covey deploy/helm", CHART))
    nodes = next(each for each in yaml.safe_load_all(rendered) if each["kind"] == "StatefulSet")["spec"]
    (container,) = nodes["template"]["spec"]["containers"]
    for number in reversed(range(nodes["replicas"])):
        start_pod(shell, container, number)
    for number in range(nodes["replicas"]):
        for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
            get = container[probe]["httpGet"]
            address = f"{get['scheme']}://127.0.0.1:74{number}0{get['path']}"
            shell.wait_for(
                f"curl -so /dev/null -w %{{http_code}} --cacert covey-certs/ca.crt {address} || true", "200"
            )
    status = shell.json("covey status --endpoint https://127.0.0.1:7400 --ca covey-certs/ca.crt")
    assert sorted(node["zone"] for node in status["nodes"]) == ["zone-0", "zone-1", "zone-2"]


def test_the_kubernetes_guide_reaches_an_authenticated_prediction(shell: Shell) -> None:
    """One node with a pod's certificate stands for the cluster, and loopback for the load balancer."""
    (shell.directory / "examples").symlink_to(ROOT / "examples")
    del shell.environment["COVEY_ENDPOINT"]
    shell.environment["COVEY_CONTEXTS"] = str(shell.directory / "contexts.json")
    shell.run(documented("cert create-ca"))
    shell.run(documented("for pod in"))
    tls = "--tls-ca covey-certs/ca.crt --tls-cert covey-certs/covey-0.crt --tls-key covey-certs/covey-0.key"
    start_in(shell, 1, f"--init fraud {tls}")

    page = "docs/operations/kubernetes.md"
    steps = [each for each in commands(f"{page}#enable-authentication") if each.startswith("covey ")]
    first_login, status, create_token, login, enable = steps
    shell.run(f"echo | {first_login}")
    shell.run(status)
    shell.run(f"{create_token} | grep -o 'covey_.*' > root.token")
    shell.run(f"{login} < root.token")
    shell.run(enable)

    *setup, predict = commands(f"{page}#get-a-prediction")
    for command in setup:
        shell.run(command)
    predict += " --silent --noproxy '*' --connect-to covey.example.org:7400:127.0.0.1:7400"
    assert json.loads(shell.run(predict))["predictions"][0] > 0.5
    anonymous = re.sub(r'-H "Authorization: [^"]+"', "", predict)
    assert json.loads(shell.run(anonymous))["code"] == "unauthenticated"
