"""A source's positions as JSON. Times, decimals and UUIDs are tagged, so that they return with their type."""

import importlib
import json
import numbers
from collections.abc import Callable
from datetime import date, datetime
from decimal import Decimal
from typing import Any
from uuid import UUID

_TAG = "$conveyor."
_PARSERS: dict[str, Callable[[str], Any]] = {
    _TAG + "Timestamp": lambda text: importlib.import_module("pandas").Timestamp(text),
    _TAG + "datetime": datetime.fromisoformat,
    _TAG + "date": date.fromisoformat,
    _TAG + "Decimal": Decimal,
    _TAG + "UUID": UUID,
}


class _Members(dict[str, Any]):
    """JSON stores an integer key as text, so the integer finds that too. Otherwise a source would not find its offsets, and start over."""

    def __getitem__(self, key: Any) -> Any:
        return super().__getitem__(_name(key))

    def __setitem__(self, key: Any, value: Any) -> None:
        super().__setitem__(_name(key), value)

    def __contains__(self, key: Any) -> bool:
        return super().__contains__(_name(key))

    def get(self, key: Any, default: Any = None) -> Any:
        return super().get(_name(key), default)


class _Items(list[Any]):
    """JSON stores a tuple as a list, so that still equals the tuple."""

    def __eq__(self, other: object) -> bool:
        return super().__eq__(list(other) if isinstance(other, tuple) else other)

    def __ne__(self, other: object) -> bool:
        return not self == other


def _name(key: Any) -> Any:
    return str(int(key)) if isinstance(key, numbers.Integral) else key


def _distinct(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(members := dict(pairs)) < len(pairs):
        raise ValueError("the position has a key both as a number and as text; stored keys are text, so use `str(key)`")
    return members


def to_json(position: Any) -> Any:
    """Raises TypeError or ValueError if the position cannot be stored."""
    text = json.dumps(position, default=_tagged, allow_nan=False)
    # Also finds what could not be read back, such as pandas' NaT.
    if json.loads(text, object_hook=_untagged) is None:
        raise ValueError("a chunk needs a position other than None")
    return json.loads(text, object_pairs_hook=_distinct)


def from_json(position: Any) -> Any:
    if isinstance(position, list):
        return _Items(map(from_json, position))
    return _untagged({name: from_json(value) for name, value in position.items()}) if isinstance(position, dict) else position


def _tagged(value: Any) -> Any:
    if isinstance(value, numbers.Integral):
        return int(value)
    if hasattr(value, "as_py"):
        return value.as_py()
    for kind in type(value).__mro__:
        if _TAG + kind.__name__ in _PARSERS:
            return {_TAG + kind.__name__: str(value)}
    raise TypeError(f"a position of type {type(value).__name__} cannot be stored; use JSON values, times, decimals or UUIDs")


def _untagged(members: dict[str, Any]) -> Any:
    if any(name.lstrip("-").isdecimal() for name in members):
        return _Members(members)
    return next((_PARSERS[tag](text) for tag, text in members.items() if tag in _PARSERS), members)
