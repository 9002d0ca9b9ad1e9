"""`python -m conveyorctl` is the command, with this interpreter for `python` steps."""

import os
import sys

from . import binary

os.environ.setdefault("CONVEYOR_PYTHON", sys.executable)
os.execv(binary(), ["conveyorctl", *sys.argv[1:]])
