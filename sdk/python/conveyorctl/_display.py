"""Shows progress: one display in a notebook, one line on a terminal, and otherwise a line every ten seconds."""

import shutil
import sys
from collections.abc import Sequence
from typing import Any

from ._results import Progress

LOG_SECONDS = 10


class Display:
    def __init__(self) -> None:
        self._handle: Any = None
        self._logged = 0.0
        ipython = sys.modules.get("IPython")
        if ipython and hasattr(ipython.get_ipython(), "kernel"):
            self._handle = ipython.display.display({"text/plain": "planning"}, raw=True, display_id=True)

    def show(self, pipelines: Sequence[Progress], is_last: bool) -> None:
        text = " | ".join(map(repr, pipelines))
        if self._handle:
            self._handle.update({"text/plain": text, "text/html": "".join(one._repr_html_() for one in pipelines)}, raw=True)
        elif sys.stderr.isatty():
            line = " ".join(text.split())[: shutil.get_terminal_size().columns - 1]
            print(f"\r{line}\x1b[K", end="\n" if is_last else "", file=sys.stderr, flush=True)
        elif is_last or pipelines[0].seconds >= self._logged + LOG_SECONDS:
            self._logged = pipelines[0].seconds
            print(text, file=sys.stderr, flush=True)
