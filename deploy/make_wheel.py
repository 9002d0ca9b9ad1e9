"""Wraps a built conveyorctl and the Python packages in a wheel, and prints its path. It needs no network and no build backend."""

import argparse
import base64
import hashlib
import os
import re
import subprocess
import sys
import time
import zipfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
SOURCES = ROOT / "sdk" / "python"
# The Python Package Index takes 100 MB.
MOST_BYTES = 90_000_000
MACHINES = {"Advanced Micro Devices X86-64": "x86_64", "AArch64": "aarch64"}
MANYLINUX_LIBRARY = r"lib(c|m|dl|rt|util|pthread|gcc_s)\.so\.\d|ld-linux.*"
METADATA = """\
Metadata-Version: 2.4
Name: conveyorctl
Version: {version}
Summary: A dataflow engine on Apache Arrow: the command, its Python API and the SDK for services
License-Expression: MIT OR Apache-2.0
License-File: LICENSE-APACHE
License-File: LICENSE-MIT
Classifier: Typing :: Typed
Requires-Python: >=3.14
Requires-Dist: pyarrow>=27
Provides-Extra: dlt
Requires-Dist: dlt>=1.31,<2; extra == "dlt"
Description-Content-Type: text/markdown

"""


def output(*command: str | Path) -> str:
    return subprocess.check_output(command, text=True, env={**os.environ, "LC_ALL": "C"})


def platform(program: Path) -> str:
    """The oldest platform on which the program runs, from its own headers."""
    if sys.platform == "darwin":
        major, minor = map(int, re.findall(r"minos (\d+)\.(\d+)", output("otool", "-l", program))[0])
        # Tags know only major versions.
        return f"macosx_{major + (minor > 0)}_0_{output('lipo', '-archs', program).strip()}"
    headers = output("readelf", "--wide", "--file-header", "--dynamic", "--version-info", program)
    machine = MACHINES.get(re.findall(r"Machine: +(.*)", headers)[0], os.uname().machine)
    if not all(re.fullmatch(MANYLINUX_LIBRARY, name) for name in re.findall(r"Shared library: \[(.*)\]", headers)):
        return f"linux_{machine}"
    versions = [17, *map(int, re.findall(r"GLIBC_2\.(\d+)", headers.replace("GLIBC_ABI_DT_RELR", "GLIBC_2.36")))]
    return f"manylinux_2_{max(versions)}_{machine}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("out", type=Path)
    parser.add_argument("--level", type=int, default=9, help="of compression; the size is checked only at 9")
    args = parser.parse_args()
    version, tag = output(args.program.absolute(), "--version").split()[-1], f"py3-none-{platform(args.program)}"
    name = f"conveyorctl-{version}"
    paths = sorted([*SOURCES.glob("conveyor*/*.py"), *SOURCES.glob("conveyor*/py.typed")])
    files = {str(path.relative_to(SOURCES)): path.read_bytes() for path in paths}
    if f'__version__ = "{version}"'.encode() not in files["conveyorctl/__init__.py"]:
        sys.exit(f"error: the program has version {version}, and sdk/python/conveyorctl/__init__.py another; build both from one commit")
    files[f"{name}.data/scripts/conveyorctl"] = args.program.read_bytes()
    files.update({f"{name}.dist-info/licenses/{path.name}": path.read_bytes() for path in sorted(ROOT.glob("LICENSE-*"))})
    files[f"{name}.dist-info/METADATA"] = METADATA.format(version=version).encode() + (ROOT / "docs" / "python.md").read_bytes()
    files[f"{name}.dist-info/WHEEL"] = f"Wheel-Version: 1.0\nGenerator: conveyor\nRoot-Is-Purelib: false\nTag: {tag}\n".encode()
    digest = lambda data: base64.urlsafe_b64encode(hashlib.sha256(data).digest()).decode().rstrip("=")
    record = "".join(f"{path},sha256={digest(data)},{len(data)}\n" for path, data in files.items())
    files[f"{name}.dist-info/RECORD"] = f"{record}{name}.dist-info/RECORD,,\n".encode()

    wheel = args.out / f"{name}-{tag}.whl"
    date = max(time.gmtime(int(os.environ.get("SOURCE_DATE_EPOCH") or time.time()))[:6], (1980, 1, 1, 0, 0, 0))
    with zipfile.ZipFile(wheel, "w") as archive:
        for path, data in files.items():
            entry = zipfile.ZipInfo(path, date)
            entry.external_attr = (0o100755 if "/scripts/" in path else 0o100644) << 16
            archive.writestr(entry, data, zipfile.ZIP_DEFLATED, args.level)
    if args.level == 9 and wheel.stat().st_size > MOST_BYTES:
        wheel.unlink()
        sys.exit(f"error: {wheel} has more than {MOST_BYTES:,} bytes; give a release build, or --fast for a wheel that is not published")
    print(wheel)


if __name__ == "__main__":
    main()
