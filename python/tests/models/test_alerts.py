"""Tests alert delivery and the cluster-wide signals on a real node."""

from __future__ import annotations

import base64
import json

import pytest
import standardwebhooks
from support.launcher import start_in
from support.manual import Shell
from support.webhooks import Hook
from support.webhooks import hook as hook

SECRET = "whsec_" + base64.b64encode(bytes(range(32))).decode()
PLAIN_SECRET = "0123456789abcdef"
ENCODED_SECRET = "whsec_" + base64.b64encode(PLAIN_SECRET.encode()).decode()
CURL = "curl -s --noproxy '*'"
METRICS = f"{CURL} http://127.0.0.1:7400/metrics"
DEFINITIONS = """
{kind: Entity, name: card, join_keys: [{name: id, type: int64}]}
---
{kind: FeatureView, name: spend, entity: card, columns: [{name: x, type: int64}]}
---
{kind: AlertRule, name: stale, watch: freshness, above: 1h, send_to: [hook, missing], labels: {team: risk}}
"""


@pytest.mark.parametrize(("secret", "library_secret"), [(SECRET, SECRET), (PLAIN_SECRET, ENCODED_SECRET)])
def test_standard_webhooks_verifies_an_alert_and_an_unknown_receiver_is_logged(
    shell: Shell, hook: Hook, secret: str, library_secret: str
) -> None:
    shell.write("receivers.yaml", json.dumps({"hook": {"url": hook.url, "secret": secret, "token": "t0k"}}))
    start_in(shell, 1, "--init watched --alert-receivers receivers.yaml")
    shell.write("definitions.yaml", DEFINITIONS)
    shell.write("rows.csv", "id,x,event_time\n1,1,2024-01-01T00:00:00Z\n")
    shell.run("covey apply -f definitions.yaml && covey feature push spend --file rows.csv")
    headers, body = hook.requests.get(timeout=120)
    alert = standardwebhooks.Webhook(library_secret).verify(body, headers)
    assert (alert["labels"], alert["details"]) == ({"team": "risk"}, {"view": "spend"})
    # Receivers that were written for release 0.2 use the text of the secret as the key.
    assert standardwebhooks.Webhook(secret.encode()).verify(body, headers) == alert
    assert headers["authorization"] == "Bearer t0k"
    shell.wait_for("grep 'not delivered' node-0.log || true", "missing")
    shell.wait_for(METRICS, 'covey_view_freshness_seconds{view="spend"}')
    shell.wait_for(METRICS, 'covey_dead_letters{view="spend"} 0')


def test_backup_mirror_and_fence_are_visible(shell: Shell) -> None:
    start_in(shell, 1, "--init watched")
    shell.run("covey backup create backups")
    shell.run("covey mirror follow --data-dir mirror &")
    shell.wait_for("covey mirror status --data-dir mirror --output json || true", 'Z"')
    for series in ("covey_backup_age_seconds", "covey_mirror_lag_seconds", "process_cpu_seconds_total"):
        shell.wait_for(METRICS, f"\n{series} ")
    ready = f"{CURL} -w ' %{{http_code}}' http://127.0.0.1:7400/v2/health/ready"
    assert shell.run(f"{ready}?writes=true").endswith(" 200")
    shell.run("covey mirror fence")
    shell.wait_for(METRICS, "covey_cluster_fenced 1")
    assert shell.run(ready).endswith(" 200")
    assert shell.run(f"{ready}?writes=true").endswith(" 400")
    assert "fenced" in shell.run("covey doctor || true")
