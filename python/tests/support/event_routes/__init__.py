"""Sends the same flights to a stream of `client.events` by every route, and compares it with DuckDB."""

import pytest

pytest.register_assert_rewrite(f"{__name__}.pushes", f"{__name__}.stream")
