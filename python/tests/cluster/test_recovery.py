"""Recovery of single groups, restores onto several nodes, and backups and erasures while a group is lost."""

from __future__ import annotations

import itertools
from collections.abc import Iterable
from typing import Any

import pytest
from sklearn.linear_model import LinearRegression
from support.launcher import connect_in, endpoint_in, shell_options, start_in, wait_until
from support.manual import Shell
from support.scenarios.backups import back_up

import covey

pytestmark = pytest.mark.long

CARDS = range(60)
MODELS = [f"model{number}" for number in range(8)]
AMOUNT = covey.Column("amount", "int64")
TOTAL = covey.Aggregate("amount", "sum", "30d", name="total")
FLAGS = "--memory 1GiB --allow-source $PWD/files"


def start(shell: Shell, numbers: Iterable[int], join: int = 1) -> None:
    for number in numbers:
        start_in(shell, number, FLAGS if number == join else f"{FLAGS} --join {endpoint_in(shell, join)}")


def use(shell: Shell, number: int) -> covey.Client:
    """Points the CLI at a node, and returns a client for it."""
    shell.run(f"export COVEY_ENDPOINT=http://{endpoint_in(shell, number)}")
    return connect_in(shell, number)


def declare(client: covey.Client, view: str, *aggregates: covey.Aggregate) -> None:
    client.apply(
        covey.Entity(name="card", join_keys={"card_id": "int64"}),
        covey.FeatureView(name=view, entity="card", columns=[AMOUNT], aggregates=list(aggregates)),
        covey.FeatureService(name=view, views=[covey.Selection(view)]),
    )


def push(client: covey.Client, view: str, amount: int, cards: Iterable[int] = CARDS) -> None:
    client.push(view, [{"card_id": card, "amount": amount} for card in cards], event_time="2026-01-01")


def read(client: covey.Client, view: str, feature: str = "total") -> dict[int, int | None]:
    rows = client.features(view, {"card_id": list(CARDS)}, as_of="2026-01-02", consistency="linearizable")
    return {card: row[f"{view}__{feature}"] for card, row in zip(CARDS, rows, strict=True)}


def cards_by_group(client: covey.Client) -> dict[int, set[int]]:
    found: dict[int, set[int]] = {}
    for card in CARDS:
        (group,) = client.features("payments", {"card_id": [card]}).positions
        found.setdefault(group, set()).add(card)
    return found


def voters(shell: Shell) -> dict[int, set[int]]:
    found: dict[int, set[int]] = {}
    for replica in shell.json("covey group list --all-nodes"):
        if replica["role"] != "learner":
            found.setdefault(replica["group"], set()).add(int(replica["node"][1:]))
    return found


def populate(shell: Shell, nodes: int, factor: int) -> covey.Client:
    """Starts a cluster with four data groups, in which every card has the total 1."""
    shell.run(f"covey init --data-dir n1 --groups 4 --replication-factor {factor}")
    start(shell, range(1, nodes + 1))
    shell.run(f"covey node wait n{nodes}")
    client = use(shell, 1)
    declare(client, "payments", TOTAL)
    push(client, "payments", 1)
    return client


def log_models(client: covey.Client) -> None:
    for name in MODELS:
        client.log_model(LinearRegression().fit([[1], [2]], [2, 4]), name=name, example=[{"x": 1.0}])


def lost_groups(plan: Any) -> dict[int, str]:
    return {int(each["group"][1:]): each["source"] for each in plan["groups"]}


def test_lost_groups_are_recovered_from_their_survivors_while_the_others_continue(shell: Shell) -> None:
    with populate(shell, nodes=5, factor=3) as client:
        cards, members = cards_by_group(client), voters(shell)
    pairs = [set(pair) for pair in itertools.combinations(range(1, 6), 2) if not set(pair) <= members[0]]
    lost = next(pair for pair in pairs if 0 < sum(pair <= each for each in members.values()) < len(cards))
    stranded = {group for group, nodes in members.items() if lost <= nodes}
    healthy = set().union(*(cards[group] for group in cards.keys() - stranded))
    erased = {min(healthy), min(cards[min(stranded)])}
    names = ",".join(f"n{number}" for number in sorted(lost))
    with use(shell, min(set(range(1, 6)) - lost)) as client:
        shell.run("covey backup create backups && covey verify")
        shell.run("covey mirror follow --data-dir mirror --timeout 2s &")
        shell.wait_for("covey mirror status --data-dir mirror --output json || true", '"as_of": "2')
        for number in lost:
            shell.kill(number - 1)
        push(client, "payments", 10, healthy)
        assert f"lacks g{min(stranded)}" in shell.run("covey backup create backups --timeout 4s", code=1)
        shell.wait_for("covey mirror status --data-dir mirror --output json", f'"g{min(stranded)}"')
        shell.write("erased.csv", "card_id\n" + "".join(f"{card}\n" for card in erased))
        assert "erased only in the other groups" in shell.run("covey feature erase --file erased.csv", code=1)

        plan = shell.json("covey recover groups")
        assert (set(lost_groups(plan)), ",".join(plan["unreachable_nodes"])) == (stranded, names)
        assert "is unreachable" in shell.run(
            f"covey recover groups --lost-nodes n{min(lost)} --accept-loss", code=1
        )
        shell.run(f"covey recover groups --lost-nodes {names} --accept-loss")
        assert read(client, "payments") == {
            card: 0 if card in erased else 11 if card in healthy else 1 for card in CARDS
        }
        push(client, "payments", 100)
        assert shell.json("covey recover groups") == {"unreachable_nodes": [], "groups": []}

    for number in lost:
        start_in(shell, number, FLAGS, wait=False)
    for position, number in enumerate(lost):
        shell.wait_for(f"cat node-{6 + position}.log", "removed from the cluster")
        with pytest.raises(covey.StateError, match="removed"), use(shell, number) as client:
            push(client, "payments", 1_000)


def test_groups_without_a_survivor_come_from_a_backup_and_catch_up(shell: Shell) -> None:
    with populate(shell, nodes=2, factor=1) as client:
        log_models(client)
        shell.run("covey backup create backups")
        push(client, "payments", 10)
        back_up(shell)
        push(client, "payments", 100)
        declare(client, "payments", TOTAL, covey.Aggregate("amount", "max", "30d", name="most"))
        declare(client, "newer", TOTAL)
        shell.run("covey namespace split default --groups 8")
        cards, members = cards_by_group(client), voters(shell)
    (kept,) = members[0]
    lost = 3 - kept
    stranded = set().union(*(cards[group] for group in cards if members[group] == {lost}))
    erased = min(stranded)
    with use(shell, kept) as client:
        shell.run(f"covey feature erase --entity card_id={erased}")
        shell.kill(lost - 1)
        recover = f"covey recover groups --lost-nodes n{lost} --accept-loss"
        assert "--from-backup" in shell.run(recover, code=1)
        shell.run(f"{recover} --from-backup backups")
        expected = {card: 11 if card in stranded else 111 for card in CARDS}
        assert read(client, "payments") == expected | {erased: 0}
        assert read(client, "payments", "most") == {
            card: 10 if card in stranded else 100 for card in CARDS
        } | {erased: None}
        push(client, "newer", 5)
        assert set(read(client, "newer").values()) == {5}
        assert sorted(model["model"] for model in shell.json("covey model list")) == MODELS
        shell.run("covey verify && covey backup create backups && covey backup verify backups")


def test_a_source_pauses_if_a_recovery_undoes_its_change_or_removal(shell: Shell) -> None:
    names = [f"feed{number}" for number in range(16)]
    changed, removed = set(names[:8]), set(names[8:])

    def apply(client: covey.Client, name: str, column: str) -> None:
        address, rename = str(shell.directory / "files"), {column: "amount"}
        client.apply(covey.Source(name=name, view="feed", address=address, rename=rename, every="1s"))

    def paused() -> dict[str, str]:
        return {
            each["source"]: each["trouble"] for each in shell.json("covey source list") if each["trouble"]
        }

    shell.run("mkdir files")
    with populate(shell, nodes=2, factor=1) as client:
        declare(client, "feed", TOTAL)
        for name in names:
            apply(client, name, "gross")
        shell.run("covey backup create backups")
        for name in changed:
            apply(client, name, "net")
        shell.run(" && ".join(f"covey source remove {name}" for name in removed))
        rows = "".join(f"{card},2026-01-01T00:00:00Z,100,7\n" for card in CARDS)
        shell.write("day.csv", f"card_id,event_time,gross,net\n{rows}")
        shell.run("mv day.csv files")
        wait_until(lambda: set(read(client, "feed").values()) == {7})
    (kept,) = voters(shell)[0]
    with use(shell, kept) as client:
        shell.kill(2 - kept)
        shell.run(f"covey recover groups --lost-nodes n{3 - kept} --accept-loss --from-backup backups")
        returned = {each["source"] for each in shell.json("covey source list")} & removed
        reverted = {name for name in changed if "gross" in client.get("source", name)["rename"]}
        assert returned
        assert reverted
        wait_until(lambda: paused().keys() == returned | reverted)
        assert all(("remove it again" in text) == (name in removed) for name, text in paused().items())
        for name in reverted:
            apply(client, name, "net")
        wait_until(lambda: paused().keys() == returned and set(read(client, "feed").values()) == {7})


def test_a_restore_goes_straight_onto_several_nodes(shell: Shell) -> None:
    with populate(shell, nodes=1, factor=1) as client:
        shell.run("covey namespace split default --groups 8 && covey backup create backups")
        log_models(client)
        push(client, "payments", 10)
    back_up(shell)
    shell.kill(0)
    shell.run(f"covey restore backups --catalog-only {shell_options(2)} {FLAGS}")
    start(shell, (2, 3), join=2)
    with use(shell, 2) as client:
        shell.wait_for("covey group show g8 && covey group show g1 && covey group show g2", "n3")
        sources = lost_groups(shell.json("covey recover groups --from-backup backups --accept-loss"))
        assert len(sources) == 8
        assert set(read(client, "payments").values()) == {11}
        assert {node for group, nodes in voters(shell).items() if group for node in nodes} == {2, 3}
        assert sorted(model["model"] for model in shell.json("covey model list")) == MODELS
        shell.run("covey verify")


def test_a_named_backup_selects_its_cluster_for_a_point_in_time(shell: Shell) -> None:
    with populate(shell, nodes=1, factor=1) as original:
        first = back_up(shell)["backup"]
        shell.run(f"covey restore backups {shell_options(2)} {FLAGS}")
        start(shell, [2], join=2)
        with use(shell, 2) as copy:
            back_up(shell)
            push(copy, "payments", 500)
        push(original, "payments", 10)
        at = shell.run("date -u +%Y-%m-%dT%H:%M:%S.%6NZ").strip()
        push(original, "payments", 100)
    for number in (1, 2):
        use(shell, number).close()
        back_up(shell)
        shell.kill(number - 1)

    assert "also holds" in shell.run(f"covey restore backups --as-of {at} --data-dir newest 2>&1")
    early = shell.run(f"covey restore backups/{first} --as-of 2026-01-01T00:00:00Z --data-dir early", code=1)
    assert "no two backups of cluster" in early
    shell.run(f"covey restore backups/{first} --as-of {at} --catalog-only {shell_options(3)} {FLAGS}")
    start(shell, [3], join=3)
    with use(shell, 3) as client:
        shell.run("covey recover groups --from-backup backups --accept-loss")
        assert set(read(client, "payments").values()) == {11}


def test_a_lost_control_group_is_recovered_and_a_group_can_be_given_up(shell: Shell) -> None:
    with populate(shell, nodes=2, factor=1) as client:
        cards, members = cards_by_group(client), voters(shell)
    (lost,) = members[0]
    with use(shell, 3 - lost) as client:
        shell.run("covey feature list")
        shell.kill(lost - 1)
        sources = lost_groups(shell.json(f"covey recover groups --lost-nodes n{lost} --empty --accept-loss"))
        assert sources == {group: "empty" for group in cards if members[group] == {lost}} | {
            0: f"replica on n{3 - lost}"
        }
        push(client, "payments", 10)
        assert read(client, "payments") == {
            card: 10 if group in sources else 11 for group in cards for card in cards[group]
        }


def test_stopped_survivors_are_combined(shell: Shell) -> None:
    with populate(shell, nodes=2, factor=1) as client:
        log_models(client)
    shell.stop()
    recover = f"covey recover {shell_options(1)} {FLAGS}"
    assert "--from" in shell.run(f"{recover} --accept-loss", code=1)
    assert shell.json(f"{recover} --from n2")["missing"] == []
    shell.run(f"{recover} --from n2 --accept-loss")
    start(shell, [1])
    with use(shell, 1) as client:
        assert set(read(client, "payments").values()) == {1}
        assert sorted(model["model"] for model in shell.json("covey model list")) == MODELS
        shell.run("covey verify")
