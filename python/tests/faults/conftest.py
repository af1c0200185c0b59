"""Makes the package in jepsen-tests/soak importable."""

import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[3] / "jepsen-tests"))
