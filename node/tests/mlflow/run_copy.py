"""Runs `covey.from_mlflow` from the source tree, without the rest of the client and its generated code."""

import runpy
import sys
from pathlib import Path
from types import ModuleType

package = ModuleType("covey")
package.__path__ = [str(Path(__file__).parents[3] / "python/src/covey")]
sys.modules["covey"] = package
runpy.run_module("covey.from_mlflow", run_name="__main__")
