"""Compares the public items of the workspace in the current directory with the listing of the last release. Run it through .ci/semver."""

import argparse
import dataclasses
import difflib
import gc
import gzip
import json
import re
import subprocess
from pathlib import Path

from rustdoc_items import Listing, Workspace

RELEASED = Path(".ci/api/released.json.gz")
COMPATIBLE = Path(".ci/api/compatible.txt")
# The crates in these folders only test or demonstrate the others.
NOT_FOR_USERS = {"tests", "benches", "examples"}
PATH = re.compile(r"\w+(?:::\w+)+")


def library_crates() -> list[str]:
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"]))
    return sorted(
        target["name"]
        for package in metadata["packages"]
        if Path(package["manifest_path"]).relative_to(metadata["workspace_root"]).parts[0] not in NOT_FOR_USERS
        for target in package["targets"]
        if {"lib", "rlib", "dylib", "proc-macro"} & set(target["kind"])
    )


def breaks(old: Listing, new: Listing) -> list[str]:
    """One line for each difference that can stop a program from compiling."""
    found = []
    # The new definition of each old one, and the shortest export of both.
    kept: dict[str, tuple[str, str]] = {}
    removed = old.exports.keys() - new.exports.keys()
    for export in sorted(old.exports, key=lambda export: (export.count("::"), export)):
        namespace, path = export.split()
        if export in removed:
            if f"type {path.rpartition('::')[0]}" not in removed:
                found.append(f"{path} is gone")
            continue
        definition, first = kept.setdefault(old.exports[export], (new.exports[export], path))
        # Two paths of one type must remain one type. Those of a function only need the same signature.
        other = new.exports[export]
        if other != definition and new.offers[other] != new.offers[definition]:
            found.append(f"{path} is no longer the same {namespace} as {first}")

    crates = {export.split()[1] for export in old.exports if "::" not in export}
    moved = {
        before.split()[1]: after.split()[1]
        for before, (after, _) in kept.items()
        if before.startswith("type ") and before.split()[1].partition("::")[0] in crates
    }
    for before, (after, path) in kept.items():
        expected = {PATH.sub(lambda name: moved.get(name[0], name[0]), offer) for offer in old.offers[before]}
        actual = set(new.offers[after])
        for offer in expected - actual:
            similar = difflib.get_close_matches(offer, actual - expected, n=1)
            found.append(f"{path} lost `{offer}`" + (f" and gained `{similar[0]}`" if similar else ""))
        for member in set(new.requires.get(after, [])) - set(old.requires.get(before, [])):
            found.append(f"{path} requires `{member}`, which needs a default")
    return sorted(found)


def record(listing: Listing, file: Path) -> None:
    text = json.dumps(dataclasses.asdict(listing), indent=1, sort_keys=True)
    file.write_bytes(gzip.compress(text.encode(), mtime=0))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="where rustdoc wrote its JSON")
    parser.add_argument("--record", action="store_true", help="replace the listing if the comparison passes")
    options = parser.parse_args()

    # The JSON has no cycles, and searching it for them takes longer than parsing it.
    gc.disable()
    crates = library_crates()
    current = Workspace([options.folder / f"{crate}.json" for crate in crates]).listing()
    released = Listing(**json.loads(gzip.decompress(RELEASED.read_bytes())))
    found = set(breaks(released, current))
    compatible = {line for line in COMPATIBLE.read_text().splitlines() if line and not line.startswith("#")}
    if found - compatible:
        print("\n".join(sorted(found - compatible)), flush=True)
        raise SystemExit(f"semver: restore these items. If a difference cannot break any program, copy its line to {COMPATIBLE}")
    if compatible - found:
        print("\n".join(sorted(compatible - found)), flush=True)
        raise SystemExit(f"semver: these differences no longer exist: remove them from {COMPATIBLE}")
    print(f"semver: {len(crates)} crates keep all {len(released.offers)} items of the last release")
    if options.record:
        record(current, RELEASED)
        print(f"semver: commit {RELEASED}, and remove any entries from {COMPATIBLE}")


if __name__ == "__main__":
    main()
