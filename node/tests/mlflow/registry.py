"""Registered models, versions, stages and aliases through MLflow's client, unmodified."""

import mlflow

from refusals import refused

client = mlflow.MlflowClient()
NAME = f"Card Fraud {mlflow.__version__.replace('.', '-')}"


def names(found):
    return [model.name for model in found]


def models_have_notes():
    created = client.create_registered_model(NAME, tags={"team": "risk"}, description="finds fraud")
    assert (created.name, created.description, created.tags) == (NAME, "finds fraud", {"team": "risk"})
    refused(lambda: client.create_registered_model(NAME), "RESOURCE_ALREADY_EXISTS", "already exists")
    client.update_registered_model(NAME, "finds more fraud")
    client.set_registered_model_tag(NAME, "team", "cards")
    client.set_registered_model_tag(NAME, "gone", "soon")
    client.delete_registered_model_tag(NAME, "gone")
    found = client.get_registered_model(NAME)
    assert (found.description, found.tags) == ("finds more fraud", {"team": "cards"})
    assert names(client.search_registered_models(f"name = '{NAME}'")) == [NAME]
    assert names(client.search_registered_models(f"name ILIKE '%{NAME.lower()}' AND tags.team = 'cards'")) == [NAME]
    assert names(client.search_registered_models("tags.team = 'risk'")) == []
    refused(lambda: client.get_registered_model("nobody"), "RESOURCE_DOES_NOT_EXIST", "Registered Model with name=nobody not found")


def versions_have_stages_and_aliases():
    with mlflow.start_run() as run:
        mlflow.log_text("text", "model/notes.txt")
    source = f"{run.info.artifact_uri}/model"
    versions = [client.create_model_version(NAME, source, run.info.run_id, tags={"n": str(n)}) for n in range(3)]
    assert [(int(version.version), version.status) for version in versions] == [(n, "READY") for n in (1, 2, 3)]
    assert client.get_model_version(NAME, "2").run_id == run.info.run_id
    assert "no XGBoost, LightGBM, CatBoost or ONNX model" in client.get_model_version(NAME, "2").status_message

    client.set_registered_model_alias(NAME, "Champion", "1")
    client.set_registered_model_alias(NAME, "Champion", "2")
    assert client.get_model_version_by_alias(NAME, "Champion").version in ("2", 2)
    assert client.get_model_version(NAME, "2").aliases == ["Champion"]
    refused(lambda: client.get_model_version_by_alias(NAME, "nobody"), "INVALID_PARAMETER_VALUE", "alias nobody not found")

    client.transition_model_version_stage(NAME, "1", "Production")
    client.transition_model_version_stage(NAME, "3", "production", archive_existing_versions=True)
    assert [client.get_model_version(NAME, str(n)).current_stage for n in (1, 2, 3)] == ["Archived", "None", "Production"]
    assert [int(version.version) for version in client.get_latest_versions(NAME, ["Production"])] == [3]

    client.update_model_version(NAME, "3", "the best")
    client.set_model_version_tag(NAME, "3", "a", "b")
    client.delete_model_version_tag(NAME, "3", "n")
    third = client.get_model_version(NAME, "3")
    assert (third.description, third.tags) == ("the best", {"a": "b"})
    found = client.search_model_versions(f"name = '{NAME}' AND version_number > 1", order_by=["version_number ASC"])
    assert [int(version.version) for version in found] == [2, 3]
    page = client.search_model_versions(f"run_id = '{run.info.run_id}'", max_results=2)
    rest = client.search_model_versions(f"run_id = '{run.info.run_id}'", max_results=2, page_token=page.token)
    assert sorted(int(version.version) for version in [*page, *rest]) == [1, 2, 3]

    files = mlflow.artifacts.download_artifacts(f"models:/{NAME}@Champion")
    with open(f"{files}/notes.txt", encoding="utf-8") as notes:
        assert notes.read() == "text"


def files_may_be_elsewhere():
    source = "s3://bucket/model"
    created = client.create_model_version(NAME, source)
    copied = client.copy_model_version(f"models:/{NAME}/{created.version}", NAME)
    for version in (created.version, copied.version):
        assert client.get_model_version_download_uri(NAME, version) == source
    assert copied.source == f"models:/{NAME}/{created.version}"
    refused(lambda: client.create_model_version(NAME, "/etc"), "INVALID_PARAMETER_VALUE", "To use a local path")
    refused(lambda: client.get_model_version(NAME, "x"), "INVALID_PARAMETER_VALUE", "must be an integer, got 'x'")


def a_new_name_takes_everything_along():
    def seen(name):
        model = client.get_registered_model(name)
        versions = client.search_model_versions(f"name = '{name}'", order_by=["version_number ASC"])
        versions = [(it.version, it.creation_timestamp, it.current_stage, it.tags, it.source) for it in versions]
        return model.creation_timestamp, model.description, model.tags, model.aliases, versions

    client.delete_model_version(NAME, "4")
    before, other = seen(NAME), f"{NAME} renamed"
    assert [int(version[0]) for version in before[-1]] == [1, 2, 3, 5]
    client.rename_registered_model(NAME, other)
    refused(lambda: client.get_registered_model(NAME), "RESOURCE_DOES_NOT_EXIST", "not found")
    assert seen(other) == before
    files = mlflow.artifacts.download_artifacts(f"models:/{other}@Champion")
    with open(f"{files}/notes.txt", encoding="utf-8") as notes:
        assert notes.read() == "text"

    taken = client.create_registered_model(f"{NAME} taken").name
    client.create_model_version(taken, "s3://bucket/another")
    refused(lambda: client.rename_registered_model(other, taken), "RESOURCE_ALREADY_EXISTS", "already exists")
    client.delete_registered_model(taken)
    refused(lambda: client.rename_registered_model(other, taken), "RESOURCE_ALREADY_EXISTS", "had other versions")
    client.rename_registered_model(other, NAME)
    assert seen(NAME) == before


def what_is_deleted_is_gone():
    client.delete_model_version(NAME, "2")
    refused(lambda: client.get_model_version(NAME, "2"), "RESOURCE_DOES_NOT_EXIST", "not found")
    assert client.get_registered_model(NAME).aliases == {}
    client.delete_registered_model(NAME)
    refused(lambda: client.get_registered_model(NAME), "RESOURCE_DOES_NOT_EXIST", "not found")
    assert names(client.search_registered_models(f"name = '{NAME}'")) == []
    again = client.create_registered_model(NAME)
    assert (again.description or "", again.tags, again.latest_versions) == ("", {}, [])


if __name__ == "__main__":
    mlflow.set_experiment("registry")
    models_have_notes()
    versions_have_stages_and_aliases()
    files_may_be_elsewhere()
    a_new_name_takes_everything_along()
    what_is_deleted_is_gone()
