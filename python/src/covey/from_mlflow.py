"""Copies experiments, runs, logged models and registered models from MLflow, which it only reads.

    python -m covey.from_mlflow http://old:5000 http://node:7400

Requires the MLflow client. IDs and version numbers are kept, so `runs:/` and `models:/` URIs load the same
models. Running it again resumes an interrupted copy and brings over changes. It ends by comparing both
sides, lists the differences, and exits with status 1 if anything is missing or different in Covey.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

import mlflow
from mlflow.exceptions import MlflowException

from .mlflow_copy import comparison
from .mlflow_copy.provenance import COMPLETE, COPY_OF
from .mlflow_copy.registry import RegistryCopy
from .mlflow_copy.server import Server
from .mlflow_copy.session import Session
from .mlflow_copy.tracking import TrackingCopy

__all__ = ["COMPLETE", "COPY_OF", "Copier", "main"]


def main() -> int:
    """Parses the arguments and runs the copy."""
    parser = argparse.ArgumentParser(
        prog="python -m covey.from_mlflow",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("source", type=_uri, help="the source MLflow server, such as http://old:5000")
    parser.add_argument("target", type=_uri, help="any Covey node, such as http://node:7400")
    parser.add_argument("--source-registry", type=_uri, help="the source's model registry, if it is separate")
    args = parser.parse_args()
    try:
        source = mlflow.MlflowClient(args.source, args.source_registry or args.source)
        copier = Copier(source, mlflow.MlflowClient(args.target, args.target))
        copier.experiments()
        copier.models()
        differences = copier.differences()
    except MlflowException as error:
        sys.stderr.write(f"error: {error.message}\n")
        return 1
    sys.stderr.write(f"copied {copier.runs} runs and {copier.versions} versions of models\n")
    sys.stderr.writelines(f"{line}\n" for line in differences)
    sys.stderr.write(f"differences between MLflow and Covey: {len(differences)}\n")
    return 0 if all(map(comparison.is_warning, differences)) else 1


class Copier:
    """Copies from one server to another. Call `experiments`, `models` and `differences`, in this order."""

    def __init__(self, source: mlflow.MlflowClient, target: mlflow.MlflowClient) -> None:
        registry = source._registry_uri  # noqa: SLF001 (no public accessor)
        # Clients that were given no registry share the one of the environment.
        if not registry or registry == target._registry_uri:  # noqa: SLF001 (no public accessor)
            registry = source.tracking_uri
        self._session = Session(
            Server(source.tracking_uri, registry), Server(target.tracking_uri, target.tracking_uri)
        )
        # The numbers of objects copied by this invocation.
        self.runs = self.versions = 0

    def experiments(self) -> None:
        """Copies all experiments with their runs and logged models."""
        self._session.reset()
        self.runs += TrackingCopy(self._session).run()

    def models(self) -> None:
        """Copies all registered models with their versions and aliases."""
        self.versions += RegistryCopy(self._session).run()

    def differences(self) -> list[str]:
        """Reads both sides again, and returns a line for each failure and difference."""
        found = comparison.differences(self._session)
        return [*dict.fromkeys(self._session.failures), *found]


def _uri(text: str) -> str:
    """MLflow would take an empty URI from the environment, and create a store that does not exist."""
    path = text.removeprefix("sqlite:///").partition("?")[0]
    if not path or (":" not in path and not path.startswith("databricks") and not Path(path).exists()):
        raise argparse.ArgumentTypeError(f"`{text}` does not exist; give a URL such as http://host:5000")
    return text


if __name__ == "__main__":
    sys.exit(main())
