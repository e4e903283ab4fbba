"""The features that bench/scale.py measures. Each module with `FEATURES` covers one subject."""

import sys
from pathlib import Path

# The features speak ZooKeeper's protocol with the module `wire` of the end-to-end tests.
sys.path.append(str(Path(__file__).resolve().parents[2] / "ci/e2e"))
