"""Plants faults between real agents and the checks, which must find them: `planted CURULE [flags of unittest]`."""

import os
import sys
import unittest
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent))
sys.path.append(str(HERE.parents[1]))

from deployment import isolate  # noqa: E402

isolate()
os.environ["CURULE_BINARY"] = os.path.abspath(sys.argv[1])
unittest.main(module=None, argv=["planted", "discover", "-s", str(HERE), *sys.argv[2:]])
