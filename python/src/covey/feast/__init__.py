"""Covey for users of Feast: an online store for its SDK, and its definitions as Covey's.

    online_store:
      type: covey.feast.CoveyOnlineStore
      endpoint: 10.0.0.1:7400

    python -m covey.feast import REPO

Nothing else in this package needs Feast. What works how is in `docs/integrations/feast.md`.
"""

from __future__ import annotations

from .store import CoveyOnlineStore, CoveyOnlineStoreConfig

__all__ = ["CoveyOnlineStore", "CoveyOnlineStoreConfig"]
