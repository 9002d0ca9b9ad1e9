"""Writes YAML. Only the command reads it."""

import numbers
import os
import re
from collections.abc import Mapping, Sequence
from datetime import date, timedelta
from decimal import Decimal

from ._errors import InvalidError
from ._process import duration

# Words that some version of YAML does not read as text.
_RESERVED = {"true", "false", "null", "yes", "no", "on", "off", "y", "n"}


def dump(value: object, path: str = "") -> list[str]:
    """The lines of a value."""
    lines = []
    if isinstance(value, Mapping):
        for key, item in value.items():
            name, inner = _scalar(key, path), dump(item, f"{path}.{key}")
            is_block = isinstance(item, (Mapping, list, tuple)) and item
            lines += [f"{name}:", *("  " + line for line in inner)] if is_block else [f"{name}: {inner[0]}"]
        return lines or ["{}"]
    if isinstance(value, (list, tuple)):
        for index, item in enumerate(value):
            first, *rest = dump(item, f"{path}[{index}]")
            lines += ["- " + first, *("  " + line for line in rest)]
        return lines or ["[]"]
    return [_scalar(value, path)]


def documents(values: Sequence[object]) -> str:
    return "---\n".join("\n".join(dump(value)) + "\n" for value in values)


def _scalar(value: object, path: str) -> str:
    match value:
        case None:
            return "null"
        case bool():
            return str(value).lower()
        case date() | Decimal() | timedelta() if re.search(r"\.(compute|filter|when|where|split|rules)\b", path):
            # As SQL, 2026-03-01 would be a subtraction.
            pass
        case numbers.Integral() | float() | Decimal():
            return str(value)
        case timedelta():
            return duration(value)
        case date():
            return f'"{value.isoformat()}"'
        case str() | os.PathLike():
            text = str.__str__(os.fsdecode(value))
            if re.fullmatch(r"[A-Za-z_][\w./-]*", text, re.ASCII) and text.lower() not in _RESERVED:
                return text
            escapes = {'"': '\\"', "\\": "\\\\", "\n": "\\n"}
            return '"' + "".join(escapes.get(c) or (c if c.isprintable() else f"\\U{ord(c):08x}") for c in text) + '"'
    message = f"`{path.lstrip('.')}` is a {type(value).__name__}, which a manifest cannot hold there"
    raise InvalidError(message, "argument", "give text, numbers, lists and dicts; expressions are SQL text")
