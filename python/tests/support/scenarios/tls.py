"""A node that accepts only TLS connections."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from support.launcher import create_certificates, running, tls_options


@pytest.fixture(scope="module")
def tls_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Path, str]]:
    """The certificate directory and the endpoint of a TLS-only node."""
    directory = tmp_path_factory.mktemp("guarded")
    certificates = create_certificates(directory, "alice")
    with running(directory / "node", *tls_options(certificates)) as node:
        yield certificates, node.endpoint
