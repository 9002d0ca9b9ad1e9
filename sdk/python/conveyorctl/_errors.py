"""The exceptions, one for each exit code of the command."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._results import Result


@dataclass(frozen=True)
class Diagnostic:
    """An error or warning at a place in a manifest."""

    severity: str
    code: str
    message: str
    file: str
    line: int
    column: int
    path: str
    help: str | None
    text: str

    def __str__(self) -> str:
        return self.text


class ConveyorError(Exception):
    """`code` is stable, and `help` says what to do next."""

    retryable = False
    """Whether the same call may succeed later, and is safe to repeat."""
    diagnostics: Sequence[Diagnostic] = ()
    result: Result | None = None
    """What a run had done, if it had started."""

    def __init__(self, message: str, code: str = "", help: str | None = None, text: str = "") -> None:
        super().__init__(text or f"{message} [{code}]" + (f"\n  help: {help}" if help else ""))
        self.message, self.code, self.help = message, code, help

    def __reduce__(self) -> tuple[object, ...]:
        # The files of a result stay with the process that ran it.
        return type(self), (self.message, self.code, self.help, str(self)), {**vars(self), "result": None}


class InvalidError(ConveyorError):
    """A manifest, an argument or the data is invalid: exit code 2."""


class UnavailableError(ConveyorError):
    """Another system is unreachable: exit code 3."""

    retryable = True


class RunError(ConveyorError):
    """The run has failed or was stopped: exit code 1."""


class Interrupted(KeyboardInterrupt):
    """Ctrl-C has ended a run. `result.drained` says whether all that it had read was committed."""

    result: Result | None = None


class ConveyorWarning(UserWarning):
    """Rows have become dead letters, or were dropped."""
