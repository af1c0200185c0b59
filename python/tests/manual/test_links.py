"""Relative links and anchors in the repository's Markdown files resolve."""

from __future__ import annotations

import os
import re
import subprocess
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import unquote, urlsplit

from support.manual import ROOT

DOCS = ROOT / "docs"
# The binaries and Python packages of releases 0.2 to 0.4 name these paths, so they must remain.
RELEASED_PATHS = [
    "api.md",
    "definitions.md",
    "feast.md",
    "guides/rollouts.md",
    "integrations/feast.md",
    "integrations/mlflow.md",
    "mlflow.md",
    "python.md",
    "reference/api.md",
    "reference/yaml/README.md",
    "reference/yaml/training.md",
    "rollouts.md",
]


def markdown_files() -> Iterator[Path]:
    """All Markdown files outside hidden directories, build output and virtual environments."""
    for directory, children, files in os.walk(ROOT):
        if "CACHEDIR.TAG" in files or "pyvenv.cfg" in files:
            children.clear()
            continue
        children[:] = [name for name in children if not name.startswith(".") and name != "target"]
        yield from (Path(directory, name) for name in files if name.endswith(".md"))


def prose(page: Path) -> str:
    """The page without its fenced code blocks."""
    return re.sub(r"^ *```.*?^ *```", "", page.read_text(), flags=re.MULTILINE | re.DOTALL)


def anchors(page: Path) -> set[str]:
    """Explicit anchors, and those that GitHub generates for headings."""
    text = prose(page)
    result = set(re.findall(r'<a (?:id|name)="([^"]+)"', text))
    counts: Counter[str] = Counter()
    for heading in re.findall(r"^#+ (.*)", text, re.MULTILINE):
        slug = re.sub(r"\]\(.*?\)|[^\w -]", "", heading.strip().lower()).replace(" ", "-")
        result.add(f"{slug}-{counts[slug]}" if counts[slug] else slug)
        counts[slug] += 1
    return result


def links(page: Path) -> Iterator[tuple[Path, str]]:
    """The target and anchor of each relative link, image and link definition."""
    text = re.sub(r"`[^`\n]*`", "code", prose(page))
    for link in re.findall(r"(?:\]\(|^\[[^\]\n]+\]: )([^)\s]+)", text, re.MULTILINE):
        url = urlsplit(link)
        if not url.scheme:
            yield (page.parent / unquote(url.path) if url.path else page).resolve(), unquote(url.fragment)


def broken_links(page: Path) -> list[str]:
    """The links whose file or anchor does not exist."""
    return [
        f"{target.name}#{anchor}".removesuffix("#")
        for target, anchor in links(page)
        if not target.exists() or (anchor and target.suffix == ".md" and anchor not in anchors(target))
    ]


def test_no_relative_link_is_broken() -> None:
    pages = list(markdown_files())
    assert ROOT / "docs" / "README.md" in pages
    broken = [f"{page.relative_to(ROOT)}: {link}" for page in pages for link in broken_links(page)]
    assert not broken, "\n".join(broken)


def test_the_pages_that_releases_name_exist() -> None:
    assert [path for path in RELEASED_PATHS if not (DOCS / path).is_file()] == []


def test_the_pages_that_the_product_names_exist() -> None:
    """Messages, docstrings, comments and deployment files name pages by their path from the root."""
    directories = ["cli", "client", "cluster", "data", "deploy", "ml", "node", "proto", "python/src"]
    command = ["grep", "-rIohE", r"\bdocs/[a-z/-]+\.md", *directories, "security", "state", "storage"]
    named = set(subprocess.check_output(command, cwd=ROOT, text=True).split())
    assert "docs/guides/rollouts.md" in named
    assert [path for path in named if not (ROOT / path).is_file()] == []


def test_former_pages_redirect_to_existing_sections() -> None:
    lines = (DOCS / "redirects.txt").read_text().splitlines()
    for former, current in (line.split() for line in lines if not line.startswith("#")):
        path, _, anchor = current.partition("#")
        assert (DOCS / path).is_file(), current
        assert not anchor or anchor in anchors(DOCS / path), current
        # In the site, a redirect replaces the page at its path.
        assert former in RELEASED_PATHS or not (DOCS / former).exists(), former


def test_missing_files_and_anchors_are_detected(tmp_path: Path) -> None:
    (tmp_path / "other.md").write_text("# The `ttl` field\n## Twice\n## Twice\n```sh\n# comment\n```\n")
    page = tmp_path / "page.md"
    page.write_text(
        "# Top\n[a](#top) [`b`](other.md#the-ttl-field) [c](other.md#twice-1) `[d](code.md)`\n"
        "[e](https://example.com/x.md) ![f](gone.png) [g](other.md#comment) [h](#bottom)\n[i]: gone.md\n"
    )
    assert broken_links(page) == ["gone.png", "other.md#comment", "page.md#bottom", "gone.md"]
