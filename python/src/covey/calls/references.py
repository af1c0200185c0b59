"""The types of arguments that name something. Each also accepts the object that has the name."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import date
from typing import Annotated, Any, TypeAlias

from ..errors import ArgumentTypeError
from ..values.arguments import plain

# For each class, the attribute that names an object of each kind. Their modules import this one.
_NAMES: dict[str, dict[str, str]] = {
    "Aggregate": {"column": "feature_name"},
    "Column": {"column": "name"},
    "Dataset": {"dataset": "name"},
    "Deployment": {"deployment": "name"},
    "Endpoint": {"deployment": "name"},
    "Entity": {"entity": "name"},
    "Events": {"view": "name", "entity": "name", "service": "name"},
    "FeatureService": {"service": "name"},
    "FeatureView": {"view": "name", "share": "name"},
    "LocalModel": {"model": "model"},
    "Logged": {"model": "model"},
    "Model": {"model": "name"},
    "Monitor": {"monitor": "name"},
    "Namespace": {"namespace": "name"},
    "Pipeline": {"pipeline": "name"},
    "Project": {"project": "name"},
    "Replayed": {"job": "job"},
    "Role": {"role": "name"},
    "RoleBinding": {"role_binding": "name"},
    "Share": {"share": "name"},
    "Source": {"source": "name"},
    "Table": {"view": "name", "entity": "name", "service": "name"},
    "Trained": {"model": "model", "job": "job"},
    "Training": {"job": "id", "model": "model"},
    "TrainingSet": {"dataset": "name"},
}


@dataclass(frozen=True)
class Reference:
    """Marks a parameter as the name of an object of a kind, or of any kind."""

    kind: str | None
    # The text that stands for an object. `{version}` is `@N`, or empty.
    form: str = "{name}"

    def resolve(self, field: str, value: Any, kind: str | None = None) -> tuple[Any, int | None]:
        """Returns an object's name, and its version if it is one. Any other value is returned as it is."""
        if value is None or isinstance(value, str):
            return value, None
        kind, names = self.kind or kind, _names(value)
        if not names:
            return (column_name(value) if kind == "column" else value), None
        kind = kind or next(iter(names))
        if kind not in names:
            found, name = next(iter(names.items()))
            raise ArgumentTypeError(f"`{field}` is the {found} `{name}`", f"pass the {kind}, or its name")
        version = getattr(value, "version", None) or None if kind in ("model", "dataset") else None
        return self.form.format(
            kind=kind, name=names[kind], version=f"@{version}" if version else ""
        ), version


def column_name(label: Any) -> Any:
    """The name of a column whose label is a number, a date or a tuple, as pandas allows."""
    is_label = isinstance(plain(label), (int, float, date, tuple)) and not isinstance(label, bool)
    return str(label) if is_label else label


def _names(value: Any) -> Mapping[str, str]:
    """The names that an object has, by kind."""
    for each in type(value).__mro__:
        if not each.__module__.startswith("covey."):
            continue
        if each.__name__ in ("Applied", "Found"):
            return {next(iter(_NAMES.get(value.kind, [value.kind.lower()]))): value.name}
        if attributes := _NAMES.get(each.__name__):
            return {kind: getattr(value, attribute) for kind, attribute in attributes.items()}
    return {}


# With `Any`, a type checker accepts an object from the caller, and still treats the result as a string.
_Name: TypeAlias = str | Any

ColumnName: TypeAlias = Annotated[_Name, Reference("column")]
DatasetName: TypeAlias = Annotated[_Name, Reference("dataset")]
DeploymentName: TypeAlias = Annotated[_Name, Reference("deployment")]
EntityName: TypeAlias = Annotated[_Name, Reference("entity")]
JobName: TypeAlias = Annotated[_Name, Reference("job")]
ModelName: TypeAlias = Annotated[_Name, Reference("model")]
NamespaceName: TypeAlias = Annotated[_Name, Reference("namespace")]
PipelineName: TypeAlias = Annotated[_Name, Reference("pipeline")]
ProjectName: TypeAlias = Annotated[_Name, Reference("project")]
RoleName: TypeAlias = Annotated[_Name, Reference("role")]
ServiceName: TypeAlias = Annotated[_Name, Reference("service")]
SourceName: TypeAlias = Annotated[_Name, Reference("source")]
ViewName: TypeAlias = Annotated[_Name, Reference("view")]
# NAME or NAME@VERSION.
DatasetVersion: TypeAlias = Annotated[_Name, Reference("dataset", "{name}{version}")]
ModelVersion: TypeAlias = Annotated[_Name, Reference("model", "{name}{version}")]
# The name of an object whose kind is the argument `kind`.
ObjectName: TypeAlias = Annotated[_Name, Reference(None)]
# KIND/NAME, and KIND/NAME@VERSION.
ObjectPath: TypeAlias = Annotated[_Name, Reference(None, "{kind}/{name}")]
VersionPath: TypeAlias = Annotated[_Name, Reference(None, "{kind}/{name}{version}")]
