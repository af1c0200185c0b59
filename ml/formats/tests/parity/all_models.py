"""Trains and writes the models of every library, each in a directory with its version.

    python all_models.py FOLDER

`make parity` calls it and then compares: COVEY_PARITY_DIR=FOLDER cargo test -p covey-formats --test integration parity::
"""

import argparse
import shutil
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

SCRIPTS = {"xgboost": "xgboost", "lightgbm": "lightgbm", "catboost": "catboost", "onnx": "onnxruntime"}


def main() -> int:
    """Writes all directories and reports which script failed."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path)
    directory = parser.parse_args().folder
    for name, package in SCRIPTS.items():
        models = directory / f"{name}-{version(package)}"
        shutil.rmtree(models, ignore_errors=True)
        print(f"training the models of {models.name}", flush=True)
        script = Path(__file__).with_name(f"{name}_models.py")
        done = subprocess.run([sys.executable, script, models], capture_output=True, text=True, check=False)
        if done.returncode != 0:
            print(done.stdout[-4000:], done.stderr[-4000:], sep="\n", file=sys.stderr)
            return done.returncode
    return 0


if __name__ == "__main__":
    sys.exit(main())
