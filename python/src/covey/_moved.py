"""Keeps the released names of modules and functions that have moved.

An old name refers to the same module object as the new one, so classes, patches and pickles agree. Importing
this module installs the finder that resolves the old names. It imports no module until it is requested.

    import covey.store

    assert covey.store is covey.features.store
"""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from types import CodeType, ModuleType

# The current name of each released module that has moved. A new module must not take one of the old names.
_MODULES = {
    "covey.access": "covey.transport.access",
    "covey.aliases": "covey.registry.aliases",
    "covey.api": "covey.transport.api",
    "covey.applying": "covey.catalog.applying",
    "covey.approvals": "covey.deployments.approvals",
    "covey.arguments": "covey.values.arguments",
    "covey.artifacts": "covey.registry.artifacts",
    "covey.asyncio_connection": "covey.transport.asyncio_connection",
    "covey.batches": "covey.offline.batches",
    "covey.builds": "covey.offline.builds",
    "covey.bulk": "covey.features.bulk",
    "covey.columns": "covey.values.columns",
    "covey.components": "covey.values.components",
    "covey.connection": "covey.transport.connection",
    "covey.datasets": "covey.offline.datasets",
    "covey.dead_letters": "covey.features.dead_letters",
    "covey.declared": "covey.catalog.declared",
    "covey.definitions.rights": "covey.definitions.roles",
    "covey.display": "covey.presentation.display",
    "covey.effects": "covey.transport.effects",
    "covey.erasure": "covey.governance.erasure",
    "covey.feast.asking": "covey.feast.http_client",
    "covey.feature_stream": "covey.features.feature_stream",
    "covey.freshness": "covey.features.freshness",
    "covey.jobs": "covey.offline.jobs",
    "covey.keeper": "covey.node.watchdog",
    "covey.labeling": "covey.observability.labeling",
    "covey.lengths": "covey.values.durations",
    "covey.lifecycle": "covey.catalog.lifecycle",
    "covey.logged": "covey.observability.prediction_log",
    "covey.models": "covey.registry.models",
    "covey.moments": "covey.values.timestamps",
    "covey.monitoring": "covey.observability.monitoring",
    "covey.objects": "covey.catalog.objects",
    "covey.outputs": "covey.offline.outputs",
    "covey.pipelines": "covey.offline.pipelines",
    "covey.ports": "covey.node.ports",
    "covey.progress": "covey.presentation.progress",
    "covey.projects": "covey.catalog.projects",
    "covey.quality": "covey.observability.quality",
    "covey.read_only_files": "covey.offline.read_only_files",
    "covey.recommending": "covey.deployments.recommending",
    "covey.recording": "covey.deployments.recording",
    "covey.records": "covey.presentation.records",
    "covey.reports": "covey.registry.reports",
    "covey.retry": "covey.transport.retry",
    "covey.rollouts": "covey.deployments.rollouts",
    "covey.serving": "covey.deployments.serving",
    "covey.session": "covey.transport.session",
    "covey.shards": "covey.catalog.shards",
    "covey.sources": "covey.features.sources",
    "covey.splitting": "covey.offline.splitting",
    "covey.stale_reads": "covey.transport.stale_reads",
    "covey.store": "covey.features.store",
    "covey.suppression": "covey.governance.suppression",
    "covey.tables": "covey.values.tables",
    "covey.training": "covey.offline.training",
    "covey.vector_search": "covey.features.vector_search",
    "covey.versions": "covey.registry.versions",
    "covey.view_inference": "covey.catalog.view_inference",
    "covey.waiting": "covey.offline.waiting",
}
# The current module of each released function that has left its own.
_FUNCTIONS = {
    "covey.expressions.reading.read_rows": "covey.expressions.legacy",
    "covey.expressions.storing.arrivals": "covey.expressions.timing",
    "covey.expressions.storing.immediate": "covey.expressions.timing",
    "covey.expressions.storing.store_late": "covey.expressions.legacy",
    "covey.expressions.storing.stored_times": "covey.expressions.timing",
    "covey.expressions.storing.update": "covey.expressions.updating",
    "covey.importing.mlflow_models.method": "covey._retired",
    "covey.importing.outputs.describe_vector": "covey._retired",
    "covey.importing.predictor.to_array": "covey._retired",
    "covey.importing.trained_inputs.observed_categories": "covey._retired",
    "covey.runtime.environment.merge": "covey.runtime.requirements",
    "covey.runtime.options.parse_requirement": "covey._retired",
    "covey.runtime.pickling.pins": "covey._retired",
    "covey.values.tables.cast_table": "covey.values.casts",
}


def function_lookup(module: str) -> Callable[[str], object]:
    """Returns a `__getattr__` for a module, so that its moved functions remain its attributes."""

    def lookup(name: str) -> object:
        if f"{module}.{name}" not in _FUNCTIONS:
            raise AttributeError(f"module {module!r} has no attribute {name!r}")
        return getattr(importlib.import_module(_FUNCTIONS[f"{module}.{name}"]), name)

    return lookup


def attribute_lookup(package: str) -> Callable[[str], ModuleType]:
    """Returns a `__getattr__` for a package, so that its moved modules remain its attributes."""

    def lookup(name: str) -> ModuleType:
        if f"{package}.{name}" not in _MODULES:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        return importlib.import_module(f"{package}.{name}")

    return lookup


class _Importer(MetaPathFinder, Loader):
    """The finder and loader of the old names."""

    def find_spec(self, name: str, _path: object = None, _target: object = None) -> ModuleSpec | None:
        return ModuleSpec(name, self) if name in _MODULES else None

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        module = importlib.import_module(_MODULES[spec.name])
        spec.loader_state = module.__spec__
        return module

    def exec_module(self, module: ModuleType) -> None:
        # The import system has replaced the module's spec, which relative imports and reloading depend on.
        if module.__spec__ and module.__spec__.loader is self:
            module.__spec__ = module.__spec__.loader_state

    def get_code(self, name: str) -> CodeType:
        """Returns the code that `python -m` runs."""
        source = f"import runpy; runpy.run_module({_MODULES[name]!r}, run_name='__main__', alter_sys=True)"
        return compile(source, f"<{name}>", "exec")


sys.meta_path.append(_Importer())
