"""Runs what a function returns to its end: coroutines, futures and generators."""

import asyncio
import copy
import functools
import inspect
import threading
from collections.abc import AsyncIterable, Awaitable, Iterator
from concurrent.futures import Future
from typing import Any

_starting = threading.Lock()
_END = object()


def awaited(result: Any) -> Any:
    """The value of a coroutine or future; any other result as it is."""
    if isinstance(result, Future):
        return awaited(result.result())
    if not inspect.isawaitable(result):
        return result
    with _starting:
        loop = _loop()
    return awaited(asyncio.run_coroutine_threadsafe(_run(result), loop).result())


def items(result: Any) -> Iterator[Any]:
    """The items of an ordinary or asynchronous iterable."""
    result = awaited(result)
    if not isinstance(result, AsyncIterable):
        yield from result
        return
    iterator = aiter(result)
    try:
        while (item := awaited(anext(iterator, _END))) is not _END:
            yield item
    finally:
        if inspect.isasyncgen(iterator):
            awaited(iterator.aclose())


class Yielded(list[Any]):
    """The items of a generator."""


def completed(result: Any) -> Any:
    """The result once all its work is done."""
    result = awaited(result)
    if inspect.isgenerator(result):
        result = _with_returned(result)
    if inspect.isgenerator(result) or inspect.isasyncgen(result) or isinstance(result, (map, filter)):
        return Yielded(snapshot(item if type(item) is dict else completed(item)) for item in items(result))
    if isinstance(result, (list, tuple)):
        return [item if type(item) is dict else awaited(item) for item in result]
    return result


def snapshot(value: Any) -> Any:
    """Copies containers, since a generator may change what it has yielded, and yield it again."""
    if value is None or isinstance(value, (str, int, float)):
        return value
    if isinstance(value, dict):
        return {key: snapshot(item) for key, item in value.items()}
    if type(value) is list:
        return [snapshot(item) for item in value]
    # Data of pandas, Polars and numpy.
    return copy.deepcopy(value) if hasattr(value, "__array__") and hasattr(value, "__setitem__") else value


def _with_returned(generator: Any) -> Iterator[Any]:
    """`return batch` in a generator must not lose the batch."""
    if (returned := (yield from generator)) is not None:
        yield returned


@functools.cache
def _loop() -> asyncio.AbstractEventLoop:
    """One loop for all calls, since sessions and connection pools belong to the loop that created them."""
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return loop


async def _run(work: Awaitable[Any]) -> Any:
    try:
        return await work
    except SystemExit as error:
        # It would end the loop.
        raise RuntimeError("the function called sys.exit") from error
