"""docs/reference/settings.md describes all options, variables and signals of the daemons, and all settings."""

from __future__ import annotations

import argparse
import re
from pathlib import Path

import pytest

from agentd import __main__ as agentd
from agentd.execution.worker_timeouts import WorkerTimeouts
from flowctl.config.settings import DEFAULTS
from flowctl.process.daemon_options import variables
from schedulerd import __main__ as schedulerd
from schedulerd.policy import Policy

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs" / "reference" / "settings.md").read_text()
VARIABLE = re.compile(r"\bFLOWCTL_[A-Z][A-Z_]*[A-Z]\b")
ELSEWHERE = {
    "FLOWCTL_ANSWERS": "docs/guides/functions.md",
    "FLOWCTL_FAILPOINT": "CONTRIBUTING.md",
}
"""Variables that are not settings of flowctl, and the page that describes them."""
INTERNAL = {"FLOWCTL_EXECUTOR", "FLOWCTL_PRELOAD", "FLOWCTL_REQUIRED", "FLOWCTL_TOKEN"}
"""Variables that flowctl sets for its own processes."""


def _option_rows(parser: argparse.ArgumentParser) -> list[str]:
    rows = []
    for action in parser._actions:
        if action.dest != "help":
            value = action.metavar or ("" if action.nargs == 0 else action.dest.upper())
            names = ", ".join(f"`{name} {value}".rstrip() + "`" for name in action.option_strings)
            text, _, default = (action.help or "").partition(" [default: ")
            rows.append(f"| {names} | {text} | {default.rstrip(']')} |".replace("|  |", "| |"))
    return rows


def _variable_rows(group: type[object]) -> list[str]:
    return [f"| `{name}` | {text} | {default:.10g} |" for name, text, default in variables(group)]


def _section(heading: str) -> list[str]:
    """Return the lines of a section of the page."""
    return PAGE.partition(f"\n## {heading}\n")[2].partition("\n## ")[0].splitlines()


@pytest.mark.parametrize(
    ("name", "daemon", "group"),
    [("agentd", agentd, WorkerTimeouts), ("schedulerd", schedulerd, Policy)],
    ids=["agentd", "schedulerd"],
)
def test_documented_daemon_options_variables_and_signals_match_its_help(
    name: str, daemon: object, group: type[object]
) -> None:
    signals = [f"| {names} | {effect} |" for names, effect in daemon.SIGNALS.items()]  # type: ignore[attr-defined]
    rows = [line for line in _section(name) if re.match(r"\| (`|SIG)", line)]
    options = _option_rows(daemon.command_line())  # type: ignore[attr-defined]
    assert rows == [*options, *_variable_rows(group), *signals]


def test_every_setting_is_described_with_its_variable() -> None:
    described = re.findall(r"^\| `(\w+)` \| `(\w+)` \|", PAGE, re.MULTILINE)
    assert described == [(name, f"FLOWCTL_{name.upper()}") for name in (*DEFAULTS, "context")]


def test_every_environment_variable_in_the_source_is_described() -> None:
    sources = [
        path.read_text()
        for package in ("flowctl", "agentd", "schedulerd")
        for path in (ROOT / package).rglob("*.py")
    ]
    used = {name for text in sources for name in VARIABLE.findall(text)}
    assert len(used) > 10
    assert used - set(VARIABLE.findall(PAGE)) == {*ELSEWHERE, *INTERNAL}
    assert all(name in (ROOT / page).read_text() for name, page in ELSEWHERE.items())
