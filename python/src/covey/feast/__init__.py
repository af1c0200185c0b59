"""Feast integration: an online store for the Feast SDK, and an importer for Feast definitions.

    online_store:
      type: covey.feast.CoveyOnlineStore
      endpoint: 10.0.0.1:7400

    python -m covey.feast import REPO

The rest of the package does not depend on Feast. See `docs/integrations/feast.md` for supported features.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from .. import _moved
from .store import CoveyOnlineStore, CoveyOnlineStoreConfig

if not TYPE_CHECKING:
    __getattr__ = _moved.attribute_lookup(__name__)

__all__ = ["CoveyOnlineStore", "CoveyOnlineStoreConfig"]
