"""Compares the rows of two engines."""

import math
from decimal import Decimal
from typing import Any


def same_value(ours: Any, theirs: Any) -> bool:
    if None in (ours, theirs) or float not in (type(ours), type(theirs)):
        return bool(ours == theirs)
    return math.isclose(ours, theirs, rel_tol=1e-9, abs_tol=1e-9)


def difference(ours: list[Any], theirs: list[Any], is_ordered: bool = False) -> str:
    """Empty if they are equal. Only floats have a tolerance."""

    def key(row: Any) -> list[str]:
        return [f"{float(value) + 0:.9g}" if isinstance(value, int | float | Decimal) else str(value) for value in row]

    for one, other in zip(*(rows if is_ordered else sorted(rows, key=key) for rows in (ours, theirs)), strict=False):
        if len(one) != len(other) or not all(map(same_value, one, other)):
            return f"{one} instead of {other}, in {len(ours)} and {len(theirs)} rows"
    return "" if len(ours) == len(theirs) else f"{len(ours)} rows instead of {len(theirs)}"
