"""A replay reads with its caller's permissions, is audited, can support an approval, and honors erasure."""

from dataclasses import replace

import pytest
from support import checkout
from support.callers import grant
from support.checkout import by_id
from support.scenarios.approvals import add_token, start_team

import covey

LIVE = checkout.live(200, 10)


@pytest.fixture(scope="module")
def team(tmp_path_factory):
    yield from start_team(tmp_path_factory.mktemp("replays"))


def served(team, name, **settings):
    endpoint = checkout.deploy(team.boss, name, **settings)
    checkout.serve(endpoint, LIVE)
    return endpoint


def connect(team, name, *grants):
    team.boss.apply(covey.Role(name, [covey.Grant(**it) for it in grants]))
    add_token(team, name, name)
    return covey.connect(team.local.node.endpoint, token=team.tokens[name])


def test_a_role_needs_the_log_and_each_view_that_a_new_feature_reads(team):
    endpoint = served(team, "narrow")
    lower = {"RISK": covey.prediction > 0.2}
    expected = endpoint.replay(rules=lower)
    own = [
        grant("write", "job", "narrow*"),
        *(grant("describe", it, "*") for it in ("job", "view", "entity", "service", "model")),
        grant("predict", "deployment", "narrow"),
    ]
    with connect(team, "scorer", *own) as scorer:
        for call in (scorer.endpoint("narrow").replay, lambda: scorer.replay_result(expected)):
            with pytest.raises(covey.PermissionDeniedError, match="read"):
                call()
    with connect(team, "reviewer", *own, grant("read", "deployment", "narrow")) as reviewer:
        result = reviewer.endpoint("narrow").replay(rules=lower)
        assert result.changes.to_pylist() == expected.changes.to_pylist() != []
        spending = {"SPENDING": endpoint.events.by("card")["amount"].sum("3h") > 1000}
        with pytest.raises(covey.PermissionDeniedError, match="narrow_payments"):
            reviewer.endpoint("narrow").replay(rules=spending)
        with pytest.raises(covey.PermissionDeniedError, match="narrow_payments"):
            reviewer.replay_result(endpoint.replay(rules=spending))
    assert any(result.job in str(it) for it in team.boss.audit(by="reviewer"))


def test_a_masked_column_decides_nothing(team):
    endpoint = served(team, "masked", pii=["shop"])
    events = endpoint.events
    own = team.eve.endpoint("masked")
    for options in (
        {"rules": {"TRAVEL": events["shop"] == "travel"}},
        {"rules": {"TRAVEL": events.by("card").where(events["shop"] == "travel").count("1h") > 0}},
        {"cost": covey.when(events["shop"] == "travel", 1.0, 0.0)},
        {"segments": "shop"},
    ):
        with pytest.raises(covey.PermissionDeniedError, match="personal data"):
            own.replay(**options)
        with pytest.raises(covey.PermissionDeniedError, match="personal data"):
            team.eve.replay_result(endpoint.replay(**options))


def test_a_column_that_is_marked_later_is_masked_in_an_earlier_result(team):
    events = team.boss.events("marked_payments", checkout.history(), id="payment", time="ts")
    model = events.training_set([events["amount"], events["shop"]], label="fraud").train()
    endpoint = model.deploy("marked", rules={"RISK": covey.prediction > 0.6})
    checkout.serve(endpoint, LIVE)
    full = endpoint.replay(rules={"RISK": covey.prediction > 0.2})
    assert {it["value"] for it in team.eve.replay_result(full).segments} == set(LIVE.shop)
    team.boss.events("marked_payments", checkout.history(), pii=["shop"])
    result = team.eve.replay_result(full)
    assert (result.changed, result.masked, len(result.segments)) == (full.changed, ["shop"], 0)
    assert not any(shop in str(result.changes.to_pylist()) for shop in LIVE.shop)
    assert team.eve.get("job", full)["output"] == []


def test_an_erased_card_is_in_no_result(team):
    endpoint = served(team, "erased")
    earlier = endpoint.replay(all_rows=True)
    unrelated = endpoint.replay()
    team.boss.erase({"erased_payments_by_card.card": "card-03"})
    with pytest.raises(covey.StateError, match="erased"):
        team.boss.replay_result(earlier)
    assert team.boss.replay_result(unrelated).changed == 0
    rows = by_id(endpoint.replay(all_rows=True).changes)
    assert list(rows.index) == list(LIVE.payment[LIVE.card != "card-03"])


def test_an_approval_links_only_to_a_replay_of_its_change(team):
    def deployment(limit):
        flags = covey.Output("reasons", rules={"RISK": f"prediction > {limit}"})
        return replace(bare, outputs=[flags])

    events = team.boss.events("approved_payments", checkout.history(), id="payment", time="ts")
    model = checkout.train(events)
    team.boss.set_alias(model, "live", model.version)
    bare = covey.Deployment("approved", model.model, alias="live", log_predictions=True)
    team.boss.apply(deployment(0.6))
    checkout.serve(team.boss.endpoint("approved"), LIVE)
    team.boss.protect_alias(model, "live")

    result = team.eve.replay(deployment(0.3))
    with pytest.raises(covey.InvalidError, match="other outputs"):
        team.eve.approve_deployment(deployment(0.1), replay=result)
    team.eve.approve_deployment(deployment(0.3), replay=result)
    assert team.bob.get("deployment", "approved")["approval"]["replay"] == result.job
    assert team.bob.replay_result(result.job).changed == result.changed > 0
    team.bob.apply(deployment(0.3))
