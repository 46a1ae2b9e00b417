"""Adapts the manual, which is written to be read in the repository, to a site."""

import posixpath
import re
from pathlib import Path
from typing import Any

_GROUP = re.compile(r"\| ([^|\[]+) \| \|")
_PAGE = re.compile(r"\| \[(.+?)\]\((.+?)\) \|")
_LINK = re.compile(r"\[([^\]]+)\]\((\.\.[^)#\s]*)[^)\s]*\)")


def on_config(config: Any) -> None:
    """Take the navigation from the tables of contents."""
    groups: dict[str, list[dict[str, str]]] = {}
    for line in (Path(config.docs_dir) / "README.md").read_text().splitlines():
        if group := _GROUP.match(line):
            pages = groups.setdefault(group[1], [])
        elif page := _PAGE.match(line):
            pages.append({page[1]: page[2]})
    config.nav = [{"Contents": "README.md"}, *({title: own} for title, own in groups.items())]


def on_page_markdown(markdown: str, page: Any, config: Any, **_: Any) -> str:
    """Replace links to the source code and to folders, which the site lacks, by their paths."""

    def written(link: re.Match[str]) -> str:
        folder = posixpath.dirname(page.file.src_uri)
        path = posixpath.normpath(posixpath.join("docs", folder, link[2]))
        if path.startswith("docs/") and (Path(config.docs_dir).parent / path).is_file():
            return link[0]
        return f"`{path}`" if link[1].strip("`") == path else f"{link[1]} (`{path}`)"

    return _LINK.sub(written, markdown)
