"""`python -m conveyor_service FILE FUNCTION` serves a function of a file. An undecorated function is a transform or a sink."""

import argparse
import importlib.util
import sys
from collections.abc import Callable
from importlib.machinery import SourceFileLoader
from itertools import takewhile
from pathlib import Path
from typing import Any

from . import LedgerSink, Service, serve, transform


def as_service(function: Callable[..., Any], name: str) -> Service:
    if isinstance(function, type) and issubclass(function, LedgerSink):
        function = function()
    if isinstance(function, Service):
        return function
    service = transform(name=name)(function)
    service.undecorated = True
    return service


def load(file: Path, name: str) -> Service:
    if not file.is_file():
        sys.exit(f"error: the file {file.absolute()} does not exist")
    # As for `python FILE`, the file can import its neighbours.
    sys.path.insert(0, str(file.resolve().parent))
    module_name = f"_{file.stem}" if file.stem in sys.modules else file.stem
    loader = SourceFileLoader(module_name, str(file))
    spec = importlib.util.spec_from_loader(module_name, loader)
    assert spec is not None
    module = sys.modules[module_name] = importlib.util.module_from_spec(spec)
    if packages := list(takewhile(lambda folder: (folder / "__init__.py").is_file(), file.resolve().parents)):
        # For relative imports.
        sys.path.append(str(packages[-1].parent))
        module.__package__, module.__spec__ = ".".join(folder.name for folder in reversed(packages)), None
    loader.exec_module(module)

    found = getattr(module, name, None)
    if callable(found):
        return as_service(found, name)
    own = [key for key, value in vars(module).items() if getattr(value, "__module__", None) == module_name]
    sys.exit(f"error: {file} has no function `{name}`; it defines: {', '.join(own) or 'none'}")


def address(text: str) -> tuple[str, int]:
    host, _, port = text.rpartition(":")
    return host.strip("[]"), int(port)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m conveyor_service", description=__doc__)
    parser.add_argument("file", type=Path)
    parser.add_argument("function")
    default = "default: CONVEYOR_SERVICE_HOST and CONVEYOR_SERVICE_PORT, or 127.0.0.1:50051"
    parser.add_argument("--listen", type=address, default=(None, None), metavar="HOST:PORT", help=default)
    args = parser.parse_args()
    host, port = args.listen
    serve(load(args.file, args.function), host=host, port=port)


if __name__ == "__main__":
    main()
