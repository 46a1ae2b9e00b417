"""Put the tables of a run into the documents, between marks; what people wrote around them stays."""

import json
import re
from pathlib import Path
from typing import Any

from tests.bench.figures import Figures
from tests.bench.goals import verdicts
from tests.bench.origins import lines_below
from tests.bench.tables import page_tables

ROOT = Path(__file__).parents[2]
PAGES = (
    *(ROOT / "docs" / f"{page}.md" for page in ("speed", "workloads", "large-installations")),
    ROOT / "README.md",
)
LIMITS = ROOT / "tests" / "bench" / "README.md"
BLOCK = re.compile(r"<!-- bench: ([\w-]+) -->\n.*?<!-- end -->", re.DOTALL)
LIMIT = re.compile(r"^- \*\*([\d a-z,]+)\*\* (.*(?:\n  .*)*)", re.MULTILINE)
"""How `LIMITS` explains goals: `- **3a, 3b** ...`, over as many lines as it takes."""


def with_tables(text: str, record: dict[str, Any]) -> str:
    """Return a document with the tables of this run."""
    tables = page_tables(record)

    def block(mark: re.Match[str]) -> str:
        name = mark[1]
        paragraphs = (tables[name] or "Not measured yet.", lines_below(name, record))
        content = "\n\n".join(filter(None, paragraphs))
        return f"<!-- bench: {name} -->\n{content}\n<!-- end -->"

    return BLOCK.sub(block, text)


def limits(text: str, record: dict[str, Any]) -> dict[str, str]:
    """Return what a document says limits each goal that is not met; empty where it says nothing."""
    descriptions = {
        number.strip(): " ".join(words.split())
        for group, words in LIMIT.findall(text)
        for number in group.split(",")
    }
    figures = Figures(record["figures"], record["failures"])
    missed = [
        verdict for verdict in verdicts(figures) if verdict.value is not None and not verdict.is_met
    ]
    return {verdict.goal.number: descriptions.get(verdict.goal.number, "") for verdict in missed}


def report(record: Path) -> list[str]:
    """Write the tables of a run into all documents; return the goals that need a word."""
    results = json.loads(record.read_text())
    for page in PAGES:
        page.write_text(with_tables(page.read_text(), results))
    return [number for number, words in limits(LIMITS.read_text(), results).items() if not words]
