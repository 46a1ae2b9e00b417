"""Divides the tests into the quick part, which `make test` runs, and the parts of `make test-slow`.

Each test is in exactly one part. The first rule that applies decides:

1. `quick`, if `main_uses.txt` names the test;
2. `extended`, if `extended.txt` names the test;
3. the closest mark `slow("PART")`;
4. a fixture in `_BY_FIXTURE`;
5. the folder, in `_BY_FOLDER`;
6. `servers`, if the test uses RabbitMQ or Postgres;
7. `long`, if the test has the mark `slow`: it takes more than 0.3 seconds;
8. otherwise `quick`.
"""

from functools import cache
from pathlib import Path

import pytest

QUICK = "quick"
SLOW_PARTS = {
    "ssh": "hosts that are installed and upgraded over SSH, and commands that run there",
    "containers": "podman and compose",
    "kills": "processes that are killed under load",
    "outages": "servers that stop, crash or hang",
    "releases": "daemons of earlier releases",
    "browser": "pages in Chromium",
    "systemd": "units, users and namespaces",
    "daemons": "the other tests with real daemons",
    "servers": "the other tests on RabbitMQ or Postgres",
    "long": "the other tests that take long or need a further program",
}
"""In the order in which they run: short tests come last, so that parallel processes end together."""
ON_REQUEST = {
    "extended": "costly tests of code that other tests guard too",
    "hosts": "clusters on bare hosts and in `make faults`, which take long and need an idle machine",
    "libraries": "forks after the import of large packages, which are downloaded",
}
"""The parts that `slow` does not include."""
QUICK_LIMIT = 120
"""Seconds after which a quick test fails."""
_TIME_LIMITS = {QUICK: QUICK_LIMIT, "hosts": 2700}
"""`timeout` in pyproject.toml applies to the other parts.

On two slow cores, three members take 8 minutes to install, and a test that replaces one takes 15 more.
"""

_BY_FIXTURE = {"engine": "containers", "rabbit_server": "outages", "postgres_server": "outages"}
_BY_FOLDER = {
    "bare_hosts": "hosts",
    "faults": "hosts",
    "libraries": "libraries",
    "chaos": "kills",
    "acceptance": "daemons",
    "integration": "daemons",
}
_WITHOUT_DAEMONS = {
    "tests/acceptance/test_cli_graph.py",
    "tests/acceptance/test_cli_mistakes.py",
    "tests/acceptance/test_cli_names.py",
    "tests/acceptance/test_cli_without_daemons.py",
    "tests/acceptance/test_client_local.py",
    "tests/acceptance/test_local_due_time.py",
    "tests/acceptance/test_local_flow.py",
    "tests/integration/test_installed_schema.py",
    "tests/integration/test_library_email.py",
    "tests/integration/test_library_http.py",
    "tests/integration/test_worker_processes.py",
}
"""The files to which `_BY_FOLDER` does not apply."""
_SERVER_FIXTURES = {"shared_rabbit", "shared_postgres"}
_SERVER_PARAMETERS = ("rabbit", "postgres", "postgres-rabbit", "servers")
"""Values for which a fixture requests a server while it runs."""
_ORDER = (*ON_REQUEST, *SLOW_PARTS, QUICK)
_ROOT = Path(__file__).parents[2]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--part",
        action="append",
        choices=(QUICK, "slow", *SLOW_PARTS, *ON_REQUEST),
        help="run only this part of the tests; slow is all but quick, extended, hosts and libraries; can be repeated",
    )


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Spare a quick run the import of files that have no quick test."""
    if _requested_parts(config) != {QUICK} or not collection_path.name.startswith("test_"):
        return None
    file = collection_path.relative_to(_ROOT).as_posix()
    has_main_use = any(name.startswith(f"{file}::") for name in listed("main_uses"))
    return True if _part_of_folder(file) and not has_main_use else None


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Keep the requested parts, and give each test its time limit and its process."""
    requested = _requested_parts(config)
    parts = {item: part_of(item) for item in items}
    config.hook.pytest_deselected(items=[item for item in items if parts[item] not in requested])
    items[:] = [item for item in items if parts[item] in requested]

    # Each process starts servers when it first needs them, so the quick tests need them in only one.
    with_servers = {item for item in items if requested == {QUICK} and _uses_servers(item)}
    groups = dict.fromkeys(with_servers, "servers")
    # Private podmans share the default bridge and its firewall rules, but have no common lock.
    groups |= {item: "containers" for item in items if parts[item] == "containers"}
    for item in items:
        item.add_marker(pytest.mark.xdist_group(groups.get(item) or _file(item)))
        if limit := _TIME_LIMITS.get(parts[item]):
            item.add_marker(pytest.mark.timeout(limit))

    first_parts: dict[Path, int] = {}
    for item in items:
        position = _ORDER.index(parts[item])
        first_parts[item.path] = min(position, first_parts.get(item.path, position))
    items.sort(key=lambda item: (item not in with_servers, first_parts[item.path]))


def part_of(item: pytest.Item) -> str:
    """Return the name of the part that a test is in."""
    if is_main_use(item):
        return QUICK
    if not listed("extended").isdisjoint(names_of(item.nodeid)):
        return "extended"
    return _part_of_unlisted(item)


def _part_of_unlisted(item: pytest.Item) -> str:
    marks = list(item.iter_markers("slow"))
    if part := next((mark.args[0] for mark in marks if mark.args), None):
        if part not in SLOW_PARTS:
            raise pytest.UsageError(f'{item.nodeid}: unknown part "{part}"')
        return part
    for fixture, part in _BY_FIXTURE.items():
        if fixture in item.fixturenames:
            return part
    if part := _part_of_folder(_file(item)):
        return part
    if _uses_servers(item):
        return "servers"
    return "long" if marks else QUICK


def is_main_use(item: pytest.Item) -> bool:
    """Return whether `main_uses.txt` names a test."""
    return not listed("main_uses").isdisjoint(names_of(item.nodeid))


def names_of(test: str) -> list[str]:
    """Return the lines by which a list can name the test with this ID."""
    function, _, case = test.removesuffix("]").partition("[")
    places = (function.partition("::")[0], function)
    return [test, *places, *(f"{place} {word}" for place in places for word in case.split("-"))]


@cache
def listed(name: str) -> frozenset[str]:
    """Return the lines of the list `NAME.txt`."""
    lines = Path(__file__).with_name(f"{name}.txt").read_text().splitlines()
    return frozenset(line for line in lines if line and not line.startswith("#"))


def _file(item: pytest.Item) -> str:
    return item.nodeid.partition("::")[0]


def _part_of_folder(file: str) -> str | None:
    return None if file in _WITHOUT_DAEMONS else _BY_FOLDER.get(file.split("/")[1])


def _requested_parts(config: pytest.Config) -> set[str]:
    names = set(config.getoption("part") or _ORDER)
    if "slow" in names:
        return (names - {"slow"}) | set(SLOW_PARTS)
    return names


def _uses_servers(item: pytest.Item) -> bool:
    if _SERVER_FIXTURES.intersection(item.fixturenames):
        return True
    callspec = getattr(item, "callspec", None)
    values = callspec.params.values() if callspec else ()
    return any(isinstance(value, str) and value in _SERVER_PARAMETERS for value in values)
