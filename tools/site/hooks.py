"""MkDocs hooks that build the site from pages that are written for the repository.

A linked file outside docs/ becomes a page under repository/, and a linked directory a list of its files.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.plugins import event_priority
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"
# Code comes first, so that it is skipped. The groups are a link's path and its anchor.
_LINK = re.compile(
    r"^ *```.*?^ *```|`[^`\n]*`|(?<=\]\()([^():#\s]+)(#[^()\s]*)?(?=\))", re.MULTILINE | re.DOTALL
)
_LANGUAGES = {".rs": "rust", ".py": "python", ".proto": "protobuf", ".tf": "terraform", ".yaml": "yaml"}
_SHOWN_BYTES_MAX = 200_000
_NOT_SEARCHED = "---\nsearch: {exclude: true}\n---\n"


def _is_shown(path: Path) -> bool:
    """Whether a file is small, and has text that can be read in a browser."""
    if path.suffix == ".ipynb" or path.stat().st_size > _SHOWN_BYTES_MAX:
        return False
    return b"\0" not in path.read_bytes()


def _site_path(path: Path) -> str:
    if path.is_relative_to(DOCS) and path.is_file():
        return path.relative_to(DOCS).as_posix()
    # MkDocs skips hidden files.
    name = f"repository/{path.relative_to(ROOT).as_posix()}".replace("/.", "/dot-")
    if path.is_dir():
        return f"{name}/files.md"
    return f"{name}.md" if path.suffix != ".md" and _is_shown(path) else name


def _target(page: Path, link: str) -> Path | None:
    """The linked file or directory. A directory's README stands for it. MkDocs reports missing targets."""
    path = Path(os.path.normpath(page.parent / link))
    if not path.exists() or not path.is_relative_to(ROOT):
        return None
    return path / "README.md" if (path / "README.md").is_file() else path


def _links(page: Path, text: str) -> Iterator[Path]:
    targets = (_target(page, match[1]) for match in _LINK.finditer(text) if match[1])
    return filter(None, targets)


def _relative(target: Path, page: Path) -> str:
    return Path(os.path.relpath(_site_path(target), Path(_site_path(page)).parent)).as_posix()


def _with_site_links(page: Path, text: str) -> str:
    def link(match: re.Match[str]) -> str:
        target = _target(page, match[1]) if match[1] else None
        return _relative(target, page) + (match[2] or "") if target else match[0]

    return _LINK.sub(link, text)


def _from_github(text: str) -> str:
    """Rewrites what Python-Markdown would read differently."""

    def row(match: re.Match[str]) -> str:
        # `[env: NAME] [default: 1]` is not a reference link, and a `|` in code needs no escape.
        cells = re.sub(r"(?<=\] )\[(?=[a-z ]+: )", r"\\[", match[0])
        return re.sub(r"`[^`]*`", lambda code: code[0].replace("\\|", "|"), cells)

    # A fence cannot have rustdoc's attributes.
    text = re.sub(r"^(```\w+),.*", r"\1", text, flags=re.MULTILINE)
    return re.sub(r"^\|.*", row, text, flags=re.MULTILINE)


def _page(path: Path) -> tuple[str, list[Path]]:
    """The Markdown for a path outside docs/, and the paths that it links to."""
    title = f"{_NOT_SEARCHED}# {path.relative_to(ROOT).as_posix()}\n\n"
    if path.is_dir():
        entries = sorted(it for it in path.iterdir() if not it.name.startswith((".", "__")))
        shown = [it for it in entries if it.is_file() and _is_shown(it)]
        items = [f"[`{it.name}`]({_relative(it, path)})" if it in shown else f"`{it.name}`" for it in entries]
        return title + "".join(f"- {item}\n" for item in items), shown
    text = path.read_text()
    if path.suffix == ".md":
        return _with_site_links(path, text), list(_links(path, text))
    return f"{title}``````{_LANGUAGES.get(path.suffix, 'text')}\n{text}\n``````\n", []


@event_priority(100)
def on_config(config: MkDocsConfig) -> None:
    """Gives the redirects plugin the former paths of pages."""
    lines = (DOCS / "redirects.txt").read_text().splitlines()
    moves = [line.split() for line in lines if not line.startswith("#")]
    config.plugins["redirects"].config["redirect_maps"] = dict(moves)


@event_priority(100)
def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Adds the files outside docs/ that pages link to, directly or through each other."""
    pages = [DOCS / file.src_uri for file in files.documentation_pages()]
    pending = [target for page in pages for target in _links(page, page.read_text())]
    while pending:
        path = pending.pop()
        name = _site_path(path)
        if name in files.src_uris:
            continue
        if name.endswith(".md"):
            text, targets = _page(path)
            pending += targets
            files.append(File.generated(config, name, content=text, inclusion=InclusionLevel.NOT_IN_NAV))
        else:
            files.append(File.generated(config, name, abs_src_path=str(path)))
    return files


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    """Points the links that leave docs/ at those files, and adapts GitHub's Markdown."""
    markdown = _from_github(markdown)
    if page.file.generated_by:
        return markdown
    return _with_site_links(DOCS / page.file.src_uri, markdown)
