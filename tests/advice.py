"""Follows the advice of the errors `defaults-changed` and `edition-removed`, for the tests that continue from the data of a release."""

import copy
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Any

CODE = "defaults-changed"
EXIT_CODE = 2
KEEP = "to keep the earlier behaviour, add"
ADOPT = "to adopt the new one instead, add"
PLACE = r"`spec`|(?:`(?P<inside>\w+)` in )?the (?P<kind>source|step|sink) `(?P<name>[^`]+)`"
LINE = re.compile(rf"\s*- `(?P<key>[\w.]+): (?P<value>[^`]+)` to (?:{PLACE})\s*")


@dataclass(frozen=True)
class Setting:
    """One line of the advice. Without `kind`, it belongs to `spec`."""

    key: str
    value: str
    kind: str | None
    name: str | None
    inside: str | None


def advised(printed: str, heading: str = KEEP) -> list[Setting]:
    """The settings that are listed under a heading."""
    assert heading in printed, printed
    settings = []
    for line in printed.partition(heading)[2].splitlines()[1:]:
        if not line.lstrip().startswith("- "):
            break
        found = LINE.fullmatch(line)
        assert found, f"this line of the advice has an unknown form: {line}"
        settings.append(Setting(**found.groupdict()))
    assert settings, printed
    return settings


def listed(printed: str) -> list[Setting]:
    """All settings of an error that has only one list."""
    return [Setting(**found.groupdict()) for found in map(LINE.fullmatch, printed.splitlines()) if found]


def follow(spec: dict[str, Any], settings: list[Setting]) -> dict[str, Any]:
    """A copy of a pipeline's `spec` with these settings."""
    spec = copy.deepcopy(spec)
    # All places are found first, because a setting may rename its step.
    places = [place_of(spec, setting) for setting in settings]
    for place, setting in zip(places, settings, strict=True):
        *parents, key = setting.key.split(".")
        for parent in parents:
            place = place.setdefault(parent, {})
        assert key not in place, f"the manifest already has `{setting.key}`"
        place[key] = {"true": True, "false": False}.get(setting.value, setting.value)
    return spec


def place_of(spec: dict[str, Any], setting: Setting) -> dict[str, Any]:
    if setting.kind is None:
        return spec
    parts = [spec[setting.kind]] if setting.kind in spec else spec[f"{setting.kind}s"]
    [part] = [part for part in parts if part.get("name", part.get("python", {}).get("function")) == setting.name]
    return part[setting.inside] if setting.inside else part


def follow_in_file(manifest: Path, settings: list[Setting]) -> None:
    """Adds settings of `spec` to a file that has one pipeline in YAML's block style."""
    assert all(setting.kind is None for setting in settings), settings
    before, after = manifest.read_text().split("\nspec:\n")
    added = "".join(f"  {setting.key}: {setting.value}\n" for setting in settings)
    manifest.write_text(f"{before}\nspec:\n{added}{after}")


def contents(folder: Path, *but: str) -> dict[Path, bytes]:
    """The files that a refusal must leave as they are. Each command rewrites the lock of its data directory."""
    skipped = {folder / name for name in but}
    return {file: file.read_bytes() for file in folder.rglob("*") if file.is_file() and file not in skipped and file.name != "LOCK"}


def assert_unchanged(before: dict[Path, bytes], after: dict[Path, bytes]) -> None:
    changed = sorted(str(file) for file in before.keys() | after.keys() if before.get(file) != after.get(file))
    assert not changed, f"a refused start has changed {changed}"
