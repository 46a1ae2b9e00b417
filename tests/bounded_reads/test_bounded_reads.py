"""No list poses as complete: it shows each item or says that it does not, and a search finds the rest.

All tests share one filled cluster. `test_declarations.py` checks that `lists.py` has every list.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import asdict
from starlette.testclient import TestClient
from textual import events

from flowctl import App, client
from flowctl.api.access import Limits
from flowctl.api.application import application
from flowctl.client.session import ClientSession
from flowctl.features.editor.views.library import LibraryView
from flowctl.model.calls.run_queries import RunFilter
from flowctl.model.calls.runs import RunStatus
from flowctl.model.cluster.access import Account, Role
from flowctl.output.render.basics import searches
from flowctl.output.render.basics.kinds import plural_of
from flowctl.services.access import tokens
from flowctl.services.calls.known_access import KnownAccess
from flowctl.services.control import open_control
from flowctl.services.logs import logs
from flowctl.services.runs import activity, run_list
from flowctl.state.db.rows import insert
from flowctl.state.db.tables import AccountRow
from flowctl.tui.app import CockpitOptions
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.targets import Target
from flowctl.tui.core.textview import TextView
from flowctl.tui.core.view_history import ViewLocation
from tests.bounded_reads import lists, sources
from tests.bounded_reads.lists import Listed, Shown
from tests.bounded_reads.sources import MARKS
from tests.servers.postgres import PostgresServer
from tests.support import screen as screens
from tests.support.accounts import OWNER, Team
from tests.support.advice import run_command
from tests.support.repositories import Repository
from tests.support.screen import Home, Screen
from tests.support.stores import NOON

pytestmark = pytest.mark.slow

_CUT = re.compile(
    r"(newest|oldest|first|only the|than these) \d|only the newest|Page 1 of|\d of [\d,]+ run-time"
    r"|\d more calls"
)
"""The ways to say that items are missing."""
_ROUTES = [
    *(listed for of_route in lists.ROUTES.values() for listed in of_route),
    *(Listed(one.source, f"/v1/{plural_of(kind)}", "") for kind, one in lists.KINDS.items()),
]


@pytest.fixture(scope="module")
def home(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Home]:
    folder = tmp_path_factory.mktemp("crowded")
    with pytest.MonkeyPatch.context() as patch, screens.home(folder) as made:
        patch.setenv("FLOWCTL_HOME", str(folder))
        sources.fill(made)
        yield made


def _cases(declared: Mapping[str, Iterable[Any]]) -> list[Any]:
    return [
        pytest.param(name, one, id=f"{name}-{one.source}")
        for name, of_name in declared.items()
        for one in of_name
    ]


def _outside(source: str, text: str, notes: str) -> str:
    """Return the last mark of a source if a list has all, and else the farthest one that it lacks."""
    marks = MARKS[source]
    if not (missing := [mark for mark in marks if mark not in text]):
        return marks[-1]

    assert _CUT.search(notes), f"{len(missing)} of {len(marks)} {source} are missing: {notes[:600]}"
    return missing[0] if missing[0] == marks[0] else missing[-1]


# Shell


def _run(home: Home, *parts: str) -> str:
    code, output = run_command(home.control, " ".join(parts).split())
    assert code == 0, output
    return output


@pytest.mark.parametrize(("name", "listed"), _cases(lists.ALL_COMMANDS))
def test_a_command(home: Home, name: str, listed: Listed) -> None:
    output = _run(home, name, listed.arguments)
    outside = _outside(listed.source, output, output)

    if listed.search:
        assert outside in _run(home, name, listed.arguments, listed.search, outside)


@pytest.mark.parametrize(("name", "listed"), _cases(lists.ALL_COMMANDS))
def test_a_command_for_programs(home: Home, name: str, listed: Listed) -> None:
    output = _run(home, name, listed.arguments, "-o json")

    if (name, listed.source) in lists.ONLY_FOR_PEOPLE:
        assert [mark for mark in MARKS[listed.source] if mark in output] == []
    else:
        _outside(listed.source, output, output)


@pytest.mark.parametrize(
    ("name", "listed"),
    [case for case in _cases(lists.ALL_COMMANDS) if case.values[1].search == lists.FILTER],
)
def test_a_search_that_ends_early_says_so(
    home: Home, name: str, listed: Listed, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(searches, "MOST_SEARCHED", 1)
    marks = MARKS[listed.source]

    for mark in (marks[0], marks[-1]):
        output = _run(home, name, listed.arguments, lists.FILTER, mark)
        assert mark in output or "were searched" in output


def test_all_accounts_are_listed(shared_postgres: PostgresServer, tmp_path: Path) -> None:
    names = [f"listed{number:04}" for number in range(210)]
    accounts = [
        Account(name=name, role=Role.VIEWER, created_by="test", created_at=NOON) for name in names
    ]

    with closing(Team(shared_postgres)) as team:
        # Without login roles, whose grants take long.
        insert(team.owner.accounts.database, AccountRow, [*map(asdict, accounts)])

        settings = screens.load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": team.url(OWNER)})
        settings.paths.make()
        with open_control(settings, name="test") as control:
            _, output = run_command(control, ["user", "ls"])

    assert [name for name in names if name not in output] == []


# Cockpit


def _content(screen: Screen) -> str:
    """Return all that a view has, also beyond the edges of the screen."""
    view = screen.main_screen.view
    if isinstance(view, ListView | LibraryView):
        return "\n".join(" ".join(row.cells) for row in view.grid.rows)
    if isinstance(view, TextView):
        return "\n".join(line.text for line in view.lines(view.reading.value))
    return "\n".join(line.text for line in view.scroll.book.lines)


async def _search(screen: Screen, text: str) -> None:
    """Paste a text into the filter: each typed key would filter all rows again."""
    await screen.press("slash")
    screen.app.post_message(events.Paste(text))
    await screen.until_shows(text)


@pytest.mark.parametrize(("name", "shown"), _cases(lists.TABS))
def test_a_tab(home: Home, name: str, shown: Shown) -> None:
    async def play(screen: Screen) -> None:
        screen.main_screen.navigation.go(ViewLocation(name, shown.about))
        await screen.ready()
        content = _content(screen)
        outside = _outside(shown.source, content, screen.heading if shown.is_searched else content)

        if shown.is_searched:
            await _search(screen, outside)
            await screen.press("enter", *(["&"] if name == "logs" else []))
            await screen.until(lambda: outside in _content(screen), f"{outside} is found")

    home.play(play, size=(80, 24), wishes=CockpitOptions(command="rollouts"))


def test_the_filter_of_the_overview_says_what_it_has_not_searched(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await _search(screen, "nonesuch")
        outlines = screen.main_screen.view.outlines
        for name in ("networks", "hosts"):
            (item,) = outlines[name].links
            assert "more are neither listed nor searched" in item.line.text

    home.play(play, size=(150, 44))


def test_the_commits_of_a_source(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in ("services.sources.git_history", "tui.views.source"):
        monkeypatch.setattr(f"flowctl.{module}.MOST", 2)
    repository = Repository(tmp_path / "repository")
    for number in range(3):
        repository.commit(tax=f"def do(x): return {number}")
    tax = {"source": {"git": repository.url, "module": "tax"}, "sockets": {"do": "do"}}

    async def play(screen: Screen) -> None:
        screen.main_screen.navigation.go(ViewLocation("source", Target("processor", "tax", "shop")))
        await screen.until_shows("the newest 2 commits")

    with screens.home(tmp_path / "home") as small:
        small.apply({"network": "shop", "processors": {"tax": tax}})
        small.play(play)


def test_the_latest_calls_of_a_plug_are_selected_before_the_cut(home: Home) -> None:
    subject = activity.Subject("shop", ("parse",), "parse.do", sources.RARE_PLUG)
    (call,) = activity.latest(home.control, subject).calls
    assert call.id.startswith(MARKS["failures"][0])


def test_logs_say_which_recorded_output_they_lack(
    home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(logs, "MOST_CALLS", 100)
    assert "only the newest 100 calls were searched" in _run(home, "logs --grep printed")


def test_lazy_pages_of_runs_reach_the_end_of_a_long_queue(home: Home) -> None:
    def ids(pages: Iterable[list[Any]]) -> list[str]:
        return sorted(run.id for page in pages for run in page)

    queued = RunFilter(statuses=(RunStatus.QUEUED,))
    whole = ids(run_list.pages(home.control, queued))
    assert len(whole) >= len(MARKS["messages"])
    assert ids(run_list.lazy_pages(home.control, queued, 10)) == whole


# HTTP and Python


@pytest.fixture(scope="module")
def api(home: Home) -> TestClient:
    _, secret = tokens.add(home.control.for_user("cli"), "web", Role.OPERATOR)
    server = application(ClientSession(home.settings, home.control), Limits(), KnownAccess())[0]
    return TestClient(server, headers={"Authorization": f"Bearer {secret}"})


@pytest.mark.parametrize("listed", _ROUTES, ids=lambda listed: listed.arguments)
def test_a_route(api: TestClient, listed: Listed) -> None:
    response = api.get(listed.arguments)
    assert response.status_code == 200, response.text
    outside = _outside(listed.source, response.text, response.headers.get("Flowctl-Warning", ""))

    if listed.search:
        assert outside in api.get(listed.arguments + listed.search + outside).text


@pytest.mark.parametrize(("kind", "listed"), _cases(lists.DETAILS))
def test_the_route_of_one_object(api: TestClient, kind: str, listed: Listed) -> None:
    name, _, network = listed.arguments.rpartition("/")[::-1]
    response = api.get(f"/v1/{plural_of(kind)}/{name}?network={network}")
    assert response.status_code == 200, response.text

    if any(mark in response.text for mark in MARKS[listed.source]):
        _outside(listed.source, response.text, response.headers.get("Flowctl-Warning", ""))


@pytest.mark.parametrize("name", lists.METHODS)
def test_a_method(home: Home, name: str, caplog: pytest.LogCaptureFixture) -> None:
    source, read = lists.METHODS[name]
    with client.Flow() as flow:
        _outside(source, repr(read(flow)), caplog.text)


def test_the_lists_of_an_app(caplog: pytest.LogCaptureFixture) -> None:
    app = App("office")
    review = app.approval("review", int)
    with client.LocalFlow() as flow:
        flow.load(app)
        for number in range(3):
            review.s(number).send()

        for read in (app.list_runs, review.pending):
            caplog.clear()
            assert (len(read(limit=3)), caplog.text) == (3, "")
            assert len(read(limit=2)) == 2
            assert "a higher `limit` returns more" in caplog.text
