"""MkDocs hooks that make the pages, which are written to be read in the repository, work as a site.

A file outside docs/ or a folder that a page links to becomes a page under `repository/`, so MkDocs checks these
links too. An entry of `nav` with a `*` stands for the pages that match it.
"""

import os
import re
from pathlib import Path
from typing import Any

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files

DOCS = Path(__file__).resolve().parent
ROOT = DOCS.parent
# Code is matched first, so that what looks like a link in it stays as it is.
LINK = re.compile(r"(?P<ticks>`+).*?(?P=ticks)|\]\((?P<path>[^\s():#]+)(?=[#)])", re.DOTALL)
IMAGES = {".png", ".svg"}


def on_config(config: MkDocsConfig) -> None:
    config.nav = expand(config.nav)


def expand(entry: Any) -> Any:
    """An entry of `nav`, with its patterns replaced by lists of pages."""
    if isinstance(entry, list):
        return [expand(item) for item in entry]
    if isinstance(entry, dict):
        return {title: expand(item) for title, item in entry.items()}
    return sorted(address(path) for path in DOCS.glob(entry)) if "*" in entry else entry


def on_files(files: Files, config: MkDocsConfig) -> None:
    pending = [DOCS / file.src_uri for file in files.documentation_pages()]
    seen = set(pending)
    while pending:
        path = pending.pop()
        file = files.get_file_from_path(address(path))
        if file is None:
            file = File.generated(config, address(path), abs_src_path=str(path))
            files.append(file)
        if path.suffix not in IMAGES:
            file.content_string, targets = relink(path)
            pending.extend(targets - seen)
            seen |= targets


def on_page_content(html: str, **_: Any) -> str:
    """Removes the backslash that a `|` in a table's code needs in the repository."""
    return re.sub(r"<td>.*?</td>", lambda cell: cell[0].replace("\\|", "|"), html)


def address(path: Path) -> str:
    """Where a file or folder of the repository is among the site's sources."""
    if path.is_file() and path.suffix in {".md", *IMAGES}:
        return str(path.relative_to(DOCS)) if path.is_relative_to(DOCS) else f"repository/{path.relative_to(ROOT)}"
    return f"repository/{path.relative_to(ROOT)}.md".replace("/.", "/_")


def markdown(path: Path) -> str:
    """A page's text, a source file as a code block, or a folder as a list that links to its pages and manifests."""
    if path.suffix == ".md":
        return path.read_text(encoding="utf-8")
    head = f"---\nsearch: {{exclude: true}}\n---\n# {path.relative_to(ROOT)}\n\n"
    if path.is_file():
        return f"{head}``````{path.suffix[1:]}\n{path.read_text(encoding='utf-8')}\n``````\n"
    patterns = ("*.md", "*.yaml", "*.proto", "*.rs", "src/*.rs", "*/*.yaml", "*/*.proto")
    names = sorted(child.relative_to(path) for pattern in patterns for child in path.glob(pattern))
    return f"{head}A folder of the repository.\n\n" + "".join(f"- [{name}]({path.name}/{name})\n" for name in names)


def relink(path: Path) -> tuple[str, set[Path]]:
    """A page with its links pointing into the site, and their targets. Broken links are left for MkDocs to report."""
    targets: set[Path] = set()

    def replace(link: re.Match[str]) -> str:
        if link["path"] is None:
            return link[0]
        target = (path.parent / link["path"]).resolve()
        if not target.exists() or not target.is_relative_to(ROOT):
            return link[0]
        if (target / "README.md").exists():
            target /= "README.md"
        targets.add(target)
        return "](" + os.path.relpath(address(target), Path(address(path)).parent)

    return LINK.sub(replace, markdown(path)), targets
