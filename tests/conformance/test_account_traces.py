"""The folded view of a run names and finds parts only by inputs that the account may read."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, closing
from pathlib import Path

import pytest
from msgspec import structs

from flowctl.base.config.settings import load
from flowctl.model.calls.canvas import Step
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.run_folding import Unfolding
from flowctl.model.calls.values import Value
from flowctl.model.cluster.access import Role
from flowctl.output.render.calls.waterfall import terminal_lines
from flowctl.services.control import Control, open_control
from flowctl.services.runs import run_loader
from flowctl.services.runs.traced_runs import RunReader
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team
from tests.support.canvases import parallel, returned_commit, success_commit

NAMES = ("recorded", "waiting1", "waiting2")


@pytest.fixture(scope="module")
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    """With a map whose first part has finished, while the others are queued."""
    with closing(Team(shared_postgres)) as made:
        processors = (stores.processor("a", "mark"), stores.processor("parse", "rows"))
        stores.apply(made.owner, stores.shop(processors=processors, plugs=()))
        made.add("traces_operator", Role.OPERATOR, networks=("shop",))
        made.add("traces_viewer", Role.VIEWER)
        made.add("traces_blind", Role.OPERATOR, hides_payloads=True)
        made.add("traces_caller", Role.CALLER, networks=("shop",), sockets=("shop/parse.rows",))
        recorder = made.owner.traffic.recorder
        steps = [Step(socket="a.mark", args=f'["{name}"]') for name in NAMES]
        returned = returned_commit(parallel(*steps))
        returned.call = structs.replace(returned.call, sender="traces_caller")
        first, *_ = recorder.commit([returned]).next_steps["task"]
        finished = success_commit(first)
        finished.given = keep(Value(b'"recorded"'))
        recorder.commit([finished])
        yield made


def control_of(team: Team, account: str, home: Path) -> AbstractContextManager[Control]:
    settings = load({"FLOWCTL_HOME": str(home), "FLOWCTL_STATE": team.url(f"traces_{account}")})
    settings.paths.make()
    return open_control(settings)


def test_a_caller_sees_its_own_call(team: Team, tmp_path: Path) -> None:
    with control_of(team, "caller", tmp_path) as control:
        run = RunReader("task").read(control, Unfolding())
        assert RunReader("task").read(control, Unfolding(search="recorded")).matches == []
    assert [call.id for call in run.tree.records.calls] == ["task"]
    assert terminal_lines(run, Unfolding(), 80)


@pytest.mark.parametrize("whole", [0, run_loader.WHOLE])
@pytest.mark.parametrize(
    ("account", "readable"), [("operator", NAMES), ("viewer", NAMES[:1]), ("blind", ())]
)
def test_inputs_are_shown_and_searched_only_with_the_right(
    team: Team,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    account: str,
    readable: tuple[str, ...],
    whole: int,
) -> None:
    monkeypatch.setattr(run_loader, "WHOLE", whole)
    with control_of(team, account, tmp_path) as control:
        reader = RunReader("task")
        unfolding = Unfolding(sizes={"task/a.mark": 3})
        lines = terminal_lines(reader.read(control, unfolding), unfolding, 120)
        text = "\n".join(line.text for line in lines)
        found = [name for name in NAMES if reader.read(control, Unfolding(search=name)).matches]
    assert "1 of 3" in text
    assert [name for name in NAMES if name in text] == found == list(readable)
