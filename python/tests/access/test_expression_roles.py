"""Expressions need only the permissions of what they do, and keep PII from those who may not read it."""

import pandas as pd
import pyarrow.flight as flight
import pytest
from support import launcher
from support.callers import Caller, grant
from support.manual import Shell

import covey

ROLES = {
    "scorer": [grant("predict", "deployment", "*")],
    "recorder": [grant("predict", "deployment", "*"), grant("write", "view", "payments")],
    "labeler": [
        grant("predict", "deployment", "*"),
        grant("write", "deployment", "*"),
        grant("write", "view", "*"),
    ],
}


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    return tmp_path_factory.mktemp("roles")


@pytest.fixture(scope="module")
def callers(directory):
    with launcher.Cluster(directory, nodes=1, groups=1) as cluster:
        cluster.client.apply(
            [covey.Role(name, [covey.Grant(**it) for it in each]) for name, each in ROLES.items()]
        )
        node = cluster.nodes[0]
        roles = {it: it for it in ("admin", "engineer", "scientist", *ROLES)}
        yield {
            name: Caller(node.endpoint, it)
            for name, it in launcher.enable_auth(node.endpoint, **roles).items()
        }


@pytest.fixture(scope="module")
def clients(callers):
    clients = {name: it.connect() for name, it in callers.items()}
    yield clients
    for client in clients.values():
        client.close()


def logins():
    times = pd.date_range("2026-01-01", periods=200, freq="h", tz="UTC")
    emails = [f"user{it % 5}@example.org" for it in range(200)]
    columns = {"email": emails, "attempt": range(200), "device": "d1", "tries": [1, 9] * 100}
    return pd.DataFrame({"ts": times, **columns, "bad": [False, True] * 100})


def training_set(client, name, key, value):
    events = client.events(name)
    return events.training_set([events[value], events.by(key).count("1d")], label="bad")


def test_each_role_does_its_part(clients):
    rows = logins().drop(columns="email").rename(columns={"attempt": "id"})
    stored = clients["engineer"].events("payments", rows, id="id", time="ts", known={"bad": "1h"})
    training_set(clients["engineer"], "payments", "device", "tries").train().deploy("fraud")
    assert len(training_set(clients["scientist"], "payments", "device", "tries")) == 200
    payment = {"id": 900, "ts": "2026-02-01T00:00:00Z", "device": "d1", "tries": 9}
    expected = clients["engineer"].endpoint("fraud").score(payment).to_pylist()
    assert clients["scorer"].endpoint("fraud").score(payment).to_pylist() == expected
    recording = clients["recorder"].endpoint("fraud")
    assert recording.score(payment, record=True).to_pylist() == expected
    clients["labeler"].endpoint("fraud").label([900])
    assert recording.score(payment, record=True).to_pylist() == expected
    assert stored.history().to_pylist()[200:] == [{**payment, "ts": pd.Timestamp(payment["ts"]), "bad": True}]
    for name in ROLES:
        with pytest.raises(covey.PermissionDeniedError):
            clients[name].events("payments").history()
    with pytest.raises(covey.PermissionDeniedError):
        clients["scorer"].endpoint("fraud").score({**payment, "id": 901}, record=True)


@pytest.mark.filterwarnings("ignore:.*is masked for you")
def test_a_generated_key_inherits_a_mark_that_is_set_later(clients, callers):
    admin, scientist = clients["admin"], clients["scientist"]
    admin.events("logins", logins(), id=["email", "attempt"], time="ts")
    endpoint = training_set(admin, "logins", "device", "tries").train().deploy("takeover")
    login = {"email": "new@example.org", "attempt": 1, "ts": "2026-02-01", "device": "d1", "tries": 9}
    endpoint.score(login, record=True)
    assert endpoint.label({"email": "new@example.org", "attempt": 1, "bad": True})

    assert len(admin.prediction_log("takeover", flush=True)) == 1

    def reads(name):
        client, caller = clients[name], callers[name]
        options = flight.FlightCallOptions(headers=[(b"authorization", f"Bearer {caller.token}".encode())])
        with flight.connect(f"grpc://{caller.endpoint}") as node:
            info = node.get_flight_info(flight.FlightDescriptor.for_path("logins"), options)
            yield node.do_get(info.endpoints[0].ticket, options).read_all()
        yield client.events("logins").history()
        yield client.history("logins_by_device")
        yield client.prediction_log("takeover")
        yield training_set(client, "logins", "device", "tries")

    def shows_addresses(name):
        return ["@example.org" in str(it.to_pylist()) for it in reads(name)]

    assert all(shows_addresses("scientist"))
    admin.events("logins", logins(), pii=["email"])
    training_set(admin, "logins", "device", "tries")
    assert all(shows_addresses("admin"))
    assert not any(shows_addresses("scientist"))
    assert training_set(scientist, "logins", "device", "tries").train().version > 1
    events = clients["engineer"].events("logins")
    assert len(events.training_set([events.by("device")["tries"].sum("2h")], label="bad", name="more")) == 201


def test_a_masked_writer_cannot_clear_values_and_can_undo_a_change(clients):
    admin, engineer = clients["admin"], clients["engineer"]
    rows = logins()[:4]
    events = admin.events("orders", rows, id="attempt", time="ts", pii=["email"])
    frame = engineer.events("orders").history().to_pandas()
    with pytest.warns(UserWarning, match="`email` is masked for you"):
        engineer.events("orders", frame.assign(tries=frame.tries * 2))
    with pytest.warns(UserWarning, match="`email` is masked for you"):
        engineer.events("orders").update(frame[["attempt", "email"]])
    assert events.history()["tries"].to_pylist() == [2, 18, 2, 18]
    assert events.history()["email"].to_pylist() == list(rows.email)
    with pytest.warns(UserWarning, match="`email` is masked for you"):
        engineer.events("orders").update({"attempt": [0, 1], "email": [None, "new"], "device": "d2"})
    assert events.history()["email"].to_pylist() == [rows.email[0], "new", *rows.email[2:]]
    assert events.history()["device"].to_pylist() == ["d2", "d2", "d1", "d1"]
    for emails in (["wrong"] * 4, list(rows.email)):
        engineer.events("orders", rows.assign(email=emails))
        assert events.history()["email"].to_pylist() == [emails[0], "new", *emails[2:]]

    admin.table("users", rows[["attempt", "email", "tries"]], key="attempt", pii=["email"])
    with pytest.warns(UserWarning, match="masked for you|change from now"):
        engineer.table("users", frame[["attempt", "email"]].assign(tries=0))
    users = admin.history("users", latest=True).to_pandas().sort_values("attempt")
    assert list(users.email) == list(rows.email)
    assert list(users.tries) == [0] * 4


def test_a_source_of_a_masked_owner_clears_only_the_values_that_it_has_sent(clients, callers, directory):
    rows, exports = logins()[:3], directory / "files" / "exports"
    exports.mkdir()
    clients["admin"].apply(covey.Project("feeds", locations=[str(exports)]))
    member = callers["admin"].create_token("feeder", "engineer", project="feeds")
    admin = covey.connect(member.endpoint, token=callers["admin"].token, project="feeds")
    with member.connect() as engineer, admin:
        stored = admin.events("visits", rows, id="attempt", time="ts", pii=["email"])
        events = engineer.events("visits")
        export = events.history().to_pandas()
        events.follow(str(exports), every="1s")

        def deliver(tries, frame):
            frame.assign(tries=tries).to_csv(directory / "partial", index=False)
            (directory / "partial").rename(exports / f"{tries}.csv")
            history = launcher.wait_for(stored.history, lambda it: it["tries"].to_pylist() == [tries] * 3)
            return history["email"].to_pylist()

        assert deliver(20, export) == list(rows.email)
        assert deliver(30, export.assign(email=["new", None, None])) == ["new", *rows.email[1:]]
        assert deliver(40, export) == [None, *rows.email[1:]]
        events.unfollow()


@pytest.mark.filterwarnings("ignore:.*is masked for you")
def test_masked_values_cannot_generate_ids(clients):
    rows = logins()[:4]
    events = clients["admin"].events("calls", rows, time="ts", generate_id=True, pii=["email"])
    export = clients["engineer"].events("calls").history().to_pandas()[rows.columns]
    with pytest.raises(covey.PermissionDeniedError, match="`email` is masked for you and has only nulls"):
        clients["engineer"].events("calls", export)
    assert clients["engineer"].events("calls", rows).report.unchanged == 4
    assert len(events.history()) == 4
    assert clients["admin"].events("calls", logins()[4:5].assign(email=None)).report.added == 1


def test_a_masked_key_cannot_be_reached_by_a_search_or_a_changed_description(clients):
    admin, engineer = clients["admin"], clients["engineer"]
    rows = logins()[:2].assign(taste=[[1.0, 0.0], [0.0, 1.0]])
    admin.events(
        "tastes", rows, id=["email", "attempt"], time="ts", types={"taste": "vector(2)"}, pii=["email"]
    )
    assert len(admin.nearest("tastes", "taste", vector=[1.0, 0.0])) == 2
    with pytest.raises(covey.PermissionDeniedError, match="email/attempt"):
        engineer.nearest("tastes", "taste", vector=[1.0, 0.0])
    with pytest.raises(covey.PermissionDeniedError, match="made of a PII column"):
        engineer.apply(covey.Entity("tastes", {"email/attempt": "string"}, description="Tastes"))


@pytest.mark.filterwarnings("ignore:.*is masked for you", "ignore:.*null")
def test_a_computed_value_inherits_the_marks_of_its_inputs(clients):
    admin, engineer = clients["admin"], clients["engineer"]
    rows = logins().assign(id=range(200))
    admin.events("visits", rows, id="id", time="ts", pii=["email"])

    def revealing(events):
        device, email = events.by("device"), events["email"]
        return [
            device[email.upper()].last("1d").alias("copy"),
            device[covey.when(email.starts_with("user1"), 1, 0) / 1].sum("1d").alias("sum"),
            device[1 / covey.when(email.starts_with("user1"), 1, 0)].count("1d").alias("count"),
            device.where(email.starts_with("user1")).count("1d").alias("filtered"),
        ]

    def build(client, features=revealing, name="secret"):
        events = client.events("visits")
        return events.training_set([events["tries"], *features(events)], label="bad", name=name)

    with pytest.raises(covey.PermissionDeniedError, match="email"):
        build(engineer)
    names = ["copy", "sum", "count", "filtered"]
    assert [build(admin).to_pylist()[2][it] for it in names] == ["USER1@EXAMPLE.ORG", 1, 1, 1]

    assert {build(engineer)[it].null_count for it in names} == {200}
    assert "example.org" not in str(engineer.history("visits_by_device").to_pylist()).lower()
    # The view can still gain other windows.
    added = build(engineer, lambda it: [it.by("device")[it["tries"] * 2].sum(2).alias("open")], "open")
    assert added["open"].to_pylist()[:3] == [0, 2, 20]
    with pytest.raises(covey.InvalidError, match="join keys are never masked"):
        build(admin, lambda it: [it.by(it["email"].lower()).count("1d")], "keyed")

    def joined(events):
        table = events.client.table("people", [{"email": "USER1@EXAMPLE.ORG", "age": 41}], key="email")
        return [events.join(table, on=events["email"].upper())["age"].alias("age")]

    assert build(admin, joined, "joined")["age"].to_pylist()[:2] == [None, 41]
    with pytest.raises(covey.PermissionDeniedError, match="email"):
        build(engineer, joined, "joined")


@pytest.mark.filterwarnings("ignore:.*is masked for you", "ignore:.*null")
def test_a_later_mark_covers_computed_columns_also_in_a_restored_view(clients, callers, tmp_path):
    admin, engineer = clients["admin"], clients["engineer"]
    rows = logins()
    events = admin.events("signups", rows, id=["email", "attempt"], time="ts")
    device, email = events.by("device"), events["email"]
    is_first = 1 / covey.when(email.starts_with("user1"), 1, 0)
    features = [device[email.upper()].last("1d"), device[is_first].count("1d"), device["tries"].sum("1d")]
    events.training_set(features, label="bad")
    assert "EXAMPLE" in str(engineer.history("signups_by_device").to_pylist())

    admin.events("signups", rows, pii=["email"])
    shell = Shell(tmp_path)
    shell.environment |= {"COVEY_ENDPOINT": callers["admin"].endpoint, "COVEY_TOKEN": callers["admin"].token}
    output = shell.run(
        "covey backup create b; covey restore b --only view/signups_by_device --as copied 2>&1"
    )

    assert "which a PII mark would not mask" in output
    assert "EXAMPLE" in str(admin.history("copied").to_pylist())
    for view in ("signups_by_device", "copied"):
        history = engineer.history(view).to_pylist()
        assert "example" not in str(history).lower()
        assert {it["tries"] for it in history} == {1, 9}


@pytest.mark.filterwarnings("ignore:.*is masked for you", "ignore:.*null")
def test_a_joined_value_has_the_marks_of_its_table_also_later_ones(clients):
    admin, engineer = clients["admin"], clients["engineer"]
    rows = logins().assign(id=range(200))
    admin.events("sessions", rows, id="id", time="ts")
    owners = [{"device": it, "owner": f"secret {it}", "kind": "phone"} for it in set(rows["device"])]
    admin.table("devices", owners, key="device")

    def build(client, name="owners"):
        events = client.events("sessions")
        owner = events.join(client.table("devices"))["owner"]
        features = [events.by()[owner].last("1d"), events.by()[owner.length()].sum("1d")]
        features.append(events.by().where(owner.starts_with("s")).count("1d"))
        named = [it.alias(f"f{position}") for position, it in enumerate(features)]
        return events.training_set([events["tries"], *named], label="bad", name=name)

    assert build(engineer)["f0"].to_pylist()[1].startswith("secret")
    admin.table("devices", owners, pii=["owner"])

    assert {build(engineer)[it].null_count for it in ("f0", "f1", "f2")} == {200}
    (view,) = (it["name"] for it in admin.list("view") if it["name"].startswith("sessions_by_all"))
    assert "secret" in str(admin.history(view).to_pylist())
    assert "secret" not in str(engineer.history(view).to_pylist())

    events = admin.events("sessions")
    device = events.join(admin.table("devices"))
    with pytest.raises(covey.InvalidError, match="join keys are never masked"):
        events.training_set([events.by(device["owner"]).count("1d")], label="bad", name="keyed")
    events.training_set([events.by(device["kind"]).count("1d")], label="bad", name="keyed")
    with pytest.raises(covey.InvalidError, match="join keys are never masked"):
        admin.table("devices", owners, pii=["kind"])


@pytest.mark.filterwarnings("ignore:.*is masked for you", "ignore:.*null")
def test_a_logged_joined_value_stays_masked_after_its_view_is_purged(clients, directory):
    admin, engineer = clients["admin"], clients["engineer"]
    rows = logins().assign(id=range(200))
    events = admin.events("checkins", rows, id="id", time="ts")
    salaries = [{"device": it, "salary": 987_654.0} for it in set(rows["device"])]
    salary = events.join(admin.table("salaries", salaries, key="device", pii=["salary"]))["salary"]
    data = events.training_set([events["tries"], events.by()[salary].max("30d").alias("most")], label="bad")
    endpoint = data.train(parameters={"n_estimators": 1}).deploy()
    endpoint.score(rows.tail(3), record=False)
    assert "987654" in str(admin.prediction_log(endpoint.name, flush=True).to_pylist())

    endpoint.delete()
    events.delete()
    # The task that purges deleted views also deletes replaced rows, but only after a grace period.
    admin.push("salaries", salaries, time="2026-01-01", replace=True)
    launcher.wait_until(
        lambda: any("deleted replaced rows" in it.read_text() for it in directory.rglob("n*.log"))
    )

    others = admin.events("checkouts", rows, id="id", time="ts")
    others.training_set([others["tries"]], label="bad").train(parameters={"n_estimators": 1}).deploy(
        endpoint.name
    )
    assert "987654" in str(admin.prediction_log(endpoint.name).to_pylist())
    assert "987654" not in str(engineer.prediction_log(endpoint.name).to_pylist())
