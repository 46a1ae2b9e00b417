"""Which seeds and tests count, in the order in which they get the changes: the most useful for their CPU time first."""

from collections.abc import Sequence
from pathlib import Path

from tests.mutants.child import Suite

SEEDS = "tests.mutants.seeds"
WRITTEN = "tests.mutants.written"

_IN_PROCESS = ("--part=quick", "--part=long")
_WITHOUT_SERVERS = (*_IN_PROCESS, "--without-servers")
_FAR_FROM_ENGINE = ("bench", "broker", "features", "system", "views")
_USUAL = (
    (*_WITHOUT_SERVERS, "tests/conformance", "tests/properties"),
    (*_WITHOUT_SERVERS, "tests/unit", *(f"--ignore=tests/unit/{own}" for own in _FAR_FROM_ENGINE)),
)
_SLOW = (*_IN_PROCESS, "--part=servers", "tests/conformance", "tests/unit", "tests/tui")


def choose(root: Path, tests: Sequence[str] | None, *, includes_slow: bool) -> list[Suite]:
    """Return the stages of a measurement; with `tests`, one that has only these."""
    if tests and includes_slow:
        raise SystemExit("--tests names all that runs, so it cannot be combined with --slow")
    if tests:
        return [Suite(root, WRITTEN, tuple(tests))]
    seeds = Suite(root, SEEDS, ("--slow",) if includes_slow else ())
    written = (*_USUAL, _SLOW) if includes_slow else _USUAL
    return [seeds, *(Suite(root, WRITTEN, arguments) for arguments in written)]


def title(suite: Suite) -> str:
    if suite.module == SEEDS:
        return f"the quick {'and the slow ' if suite.arguments else ''}seeds of the simulation"
    return f"pytest {' '.join(suite.arguments)}"
