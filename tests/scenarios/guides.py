"""Reads the fenced blocks of the guides in `docs/tasks`, so that a test runs what the page shows."""

import re
import textwrap
from dataclasses import dataclass
from pathlib import Path

GUIDES = Path(__file__).resolve().parents[2] / "docs/tasks"
FENCED = re.compile(r"^ *```(\w*)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)


@dataclass(frozen=True)
class Block:
    language: str
    text: str

    @property
    def file_name(self) -> str | None:
        """The name in a first line such as `# charges.yaml`."""
        found = re.match(r"# (\S+\.(?:yaml|py))\s", self.text)
        return found[1] if found else None


def blocks(page: str) -> list[Block]:
    return [Block(language, textwrap.dedent(text)) for language, text in FENCED.findall((GUIDES / page).read_text())]


def example(page: str, part: str, replacements: dict[str, str] | None = None) -> str:
    """The text of the page's only block that contains `part`.

    Each replacement must apply, so that an edit of the page cannot send a test to the address of a real service.
    """
    found = [block.text for block in blocks(page) if part in block.text]
    assert len(found) == 1, f"{page} has {len(found)} blocks with `{part}`"
    text = found[0]
    for old, new in (replacements or {}).items():
        assert old in text, f"the block of {page} with `{part}` lacks `{old}`"
        text = text.replace(old, new)
    return text
