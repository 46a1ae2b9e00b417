"""With SQL, accounts cannot do what flowctl refuses: ignore locks, or falsify records and history."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psycopg2
import pytest
from msgspec import structs, to_builtins

from flowctl.base import exit_codes
from flowctl.base.config.settings import load
from flowctl.errors import NotFound
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Event
from flowctl.model.calls.canvas import Parallel, Pipeline, Segment, Step
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.joining import Arrival, Slot
from flowctl.model.calls.messages import Payload
from flowctl.model.cluster.access import Right, Role
from flowctl.model.ids import CallId, alone, new_id
from flowctl.model.networks.locks import Lock
from flowctl.model.states import CallStatus, Desired
from flowctl.services import deletions
from flowctl.services.calls import calls, cancellations, canvases
from flowctl.services.cluster import locks as locking
from flowctl.services.cluster import processors
from flowctl.services.control import Control, open_control
from flowctl.services.networks import networks, sockets, undo
from flowctl.services.queues import queues
from flowctl.services.records import call_changes
from flowctl.services.runs import run_cancellations
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import OWNER, Team
from tests.support.advice import run_command
from tests.support.cancellation_keys import stored_keys

DEVELOPERS = "developer admin api"
OPERATORS = f"operator {DEVELOPERS}"
PARSE, STORE = "WHERE name = 'parse'", "WHERE name = 'store'"
LOCKS = {
    f"UPDATE processor SET restarts = restarts + 1 {STORE}": OPERATORS,
    f"UPDATE processor SET restarts = restarts + 1 {PARSE}": "admin api",
    f"UPDATE processor SET requested_status = 'stopped' {PARSE}": "admin api",
    f"UPDATE processor SET closed = TRUE {PARSE}": "admin api",
    f"UPDATE processor SET spec = jsonb_set(spec::jsonb, '{{cpus}}', '7')::text {PARSE}": "admin api scheduler",
    "UPDATE deployment SET requested_status = 'stopped'": "admin api scheduler",
    "UPDATE task SET code = 'x'": "admin api",
    "UPDATE socket SET queue = queue WHERE processor = 'store'": DEVELOPERS,
    "UPDATE socket SET queue = queue WHERE processor = 'parse'": "admin api",
    "UPDATE plug SET spec = spec": "admin api",
    f"DELETE FROM processor {PARSE}": "admin api",
    "DELETE FROM network": "admin api",
    "UPDATE secret SET encrypted = 'x'": "admin api",
    "DELETE FROM secret": "admin api",
    "DELETE FROM object_lock": "admin api agent scheduler",
    "UPDATE object_lock SET name = 'x'": "admin api",
    "UPDATE object_lock SET locked_by = session_user": "",
    "INSERT INTO object_lock VALUES ('shop', 'processor', 'store', '', 'ana', 0)": OPERATORS,
}
"""The processor `parse` is locked by somebody else."""
RECORDS = {
    "UPDATE call SET output = 'x' WHERE id = 'seen'": "agent scheduler",
    "UPDATE call SET status = 'finished' WHERE id = 'failed'": "agent scheduler",
    "UPDATE call SET status = 'cancelled' WHERE id = 'seen'": "agent scheduler",
    "UPDATE call SET status = 'received', finished_at = NULL WHERE id = 'failed'": f"application {OPERATORS} agent scheduler",
    "UPDATE call SET status = 'received', finished_at = NULL, worker = 'x' WHERE id = 'failed'": "agent scheduler",
    """INSERT INTO call SELECT (jsonb_populate_record(call, '{"seq": 99, "id": "new"}')).*
        FROM call WHERE id = 'seen'""": "agent",
    "INSERT INTO result VALUES ('failed', 'application/json', '2')": "agent",
    "UPDATE call_owner SET queue = '', message = NULL": f"{DEVELOPERS} agent scheduler",
    "UPDATE call_owner SET message = '[]'": "agent",
    "UPDATE call_owner SET worker = 'x'": "agent",
    "DELETE FROM call_owner": "agent",
    "DELETE FROM event WHERE object = 'seen'": "admin scheduler",
    """WITH gone AS (DELETE FROM call WHERE id = 'seen')
        DELETE FROM event WHERE object = 'seen'""": f"{OPERATORS} scheduler",
    "DELETE FROM call WHERE id = 'failed'": "admin api scheduler",  # its processor is locked
    "DELETE FROM event WHERE kind = 'processor'": "admin scheduler",
}
_EVENT = (
    "INSERT INTO event (at, kind, object, action, note, network, run_id) VALUES (0, {}, 'shop', '')"
)
_SPEC = to_builtins(structs.replace(stores.shop().processors[1], sockets=()))


def entry(
    action: str, *differences: object, objects: str = "", undoes: str = "0", version: int = 0
) -> str:
    """Return the statement that adds an entry to the history of `shop`."""
    return f"""INSERT INTO journal (at, who, face, command, batch, action, network, objects, result,
        differences, shift, undoes, undone_by, version, comment) VALUES (0, 'ana', '', '', '', '{action}',
        'shop', '["{objects}"]', '', '{json.dumps(differences)}', 'null', {undoes}, 0, {version}, '')"""


def scale_difference(**fields: object) -> dict[str, object]:
    """Return the difference of a processor whose concurrency was 1, and which perhaps had other fields."""
    old = _SPEC | fields
    return {"kind": "processor", "name": "store", "before": old | {"cpus": 1}, "after": old}


CODE = {"kind": "code", "code": "old"}
HISTORY = {
    entry("purge", objects="queue/shop.parse.rows"): f"application {OPERATORS}",
    entry("approve"): f"approver application {OPERATORS}",
    entry("apply", objects="network/shop"): DEVELOPERS,
    entry("add", objects="user/eve"): "admin api",
    entry("scale", scale_difference()): OPERATORS,
    entry("scale", scale_difference(), version=2): OPERATORS,
    entry("scale", scale_difference(), version=9): "admin api",
    entry("scale", scale_difference(source=CODE), version=2): DEVELOPERS,
    # Readers take the differences of the change that it claims to undo.
    entry("undo", undoes="(SELECT id FROM journal WHERE version = 1)"): DEVELOPERS,
    entry("stop", {"kind": "requested", "name": "store", "after": "stopped"}): DEVELOPERS,
    "UPDATE journal SET result = 'x'": "admin api",
    "UPDATE journal SET undone_by = 1": "admin api",
    _EVENT.format("'call', 'seen', 'sent again', ''"): f"application {OPERATORS} agent scheduler",
    _EVENT.format("'call', 'seen', 'started', ''"): "agent scheduler",
    _EVENT.format("'batch', 'parse', '', '[\"w\",\"a\",[]]'"): "agent scheduler",
    _EVENT.format("'queue', 'shop.a.', 'renaming', 'shop.b.'"): f"{DEVELOPERS} agent scheduler",
}
"""The processor `store` runs. The first version of the network is a change of somebody else."""


@pytest.fixture(scope="module")
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    for role in Role:
        made.add(f"limits_{role}", role)
    made.add("limits_guest", Role.DEVELOPER, networks=("shop",))
    owner = made.owner
    stores.apply(owner, stores.shop())
    stores.beat(owner, "h1")
    for statement in (
        "INSERT INTO task VALUES ('shop', 'parse', 'rows', 'm', '[]', '', '')",
        "INSERT INTO deployment VALUES ('shop', 'parse@h1', 'd', 'r', 0, 0, 'parse', 'h1', 1, 'running', 'running', '', FALSE)",
        "INSERT INTO secret VALUES ('shop', 'key', 'k1', 'x', 1, 'ana', 0)",
        """UPDATE processor SET spec = jsonb_set(spec::jsonb, '{env}', '{"KEY": {"secret": "key"}}')::text
            WHERE name = 'parse'""",
        "INSERT INTO call_owner VALUES ('running', 'w', 0, 'shop.parse.rows', '{}')",
        entry("apply", {"kind": "network", "name": "shop"}, version=1),
    ):
        made.sql(OWNER, statement)
    lock = Lock(
        network="shop",
        kind="processor",
        name="parse",
        reason="",
        locked_by="ana",
        locked_at=stores.NOON,
    )
    owner.journal.lock(lock)
    owner.traffic.recorder.commit(
        [
            stores.finished_commit("seen", socket="store.save"),
            stores.finished_commit("failed", status=CallStatus.FAILED, result=None),
        ]
    )
    owner.events.add(
        [
            Event(
                id=0,
                at=stores.NOON,
                kind="call",
                object="seen",
                action="x",
                note="",
                network="shop",
            )
        ]
    )
    yield made
    made.close()


@pytest.mark.parametrize("role", Role)
@pytest.mark.parametrize("acts", [LOCKS, RECORDS, HISTORY], ids=["locks", "records", "history"])
def test_sql_cannot_do_what_flowctl_refuses(team: Team, role: Role, acts: dict[str, str]) -> None:
    refused = team.refusals(f"limits_{role}", acts)
    assert refused.keys() == {act for act, roles in acts.items() if role not in roles.split()}, (
        refused
    )


def test_senders_can_record_only_permitted_actions(team: Team) -> None:
    team.add("limits_caller", Role.VIEWER, granted=(Right.SEND,))
    note, change = (
        entry("retry", objects="queue/shop.parse.rows"),
        entry("scale", scale_difference()),
    )
    assert team.refusals("limits_caller", [note, change]).keys() == {change}


def test_deleting_a_network_cannot_bypass_a_lock(team: Team) -> None:
    """Rows that a cascade deletes are checked as well."""
    with pytest.raises(
        psycopg2.errors.InsufficientPrivilege, match="processor parse is locked by ana"
    ):
        team.sql("limits_developer", "DELETE FROM network")


def test_a_cancellation_applies_only_to_the_networks_of_the_account(team: Team) -> None:
    queued = CallId("queued")
    with team.store("limits_guest") as store:
        store.traffic.cancels.cancel(queued)
        assert stored_keys(store, [alone(queued)]) == {alone(queued)}
    place, ids = team.owner.traffic.cancels.cancelled_after(0, "shop")
    assert ids == [alone(queued)]
    assert alone(queued) not in team.owner.traffic.cancels.cancelled_after(0, "orders")[1]
    for key in (alone(queued), "orders:call/queued"):
        with pytest.raises(psycopg2.errors.InsufficientPrivilege):
            team.sql("limits_guest", "INSERT INTO dropped (id, at) VALUES (%s, 0)", key)
    with team.store("limits_operator") as store:
        store.traffic.cancels.cancel(queued)
    assert team.owner.traffic.cancels.cancelled_after(place, "orders")[1] == [alone(queued)]


def test_new_names_in_another_network_are_refused(team: Team) -> None:
    """The scheduler moves the messages of renamed queues, also where the account may not send."""
    for old, new in (("shop.a.", "orders.b."), ("orders.b.", "shop.a.")):
        with pytest.raises(psycopg2.errors.InsufficientPrivilege):
            team.sql("limits_guest", _EVENT.format(f"'queue', '{old}', 'renaming', '{new}'"))


class Home:
    """Logins of accounts to a network that nobody locked."""

    def __init__(self, team: Team, folder: Path) -> None:
        self._team, self._folder = team, folder

    @contextmanager
    def login(self, name: str) -> Iterator[Control]:
        settings = load({"FLOWCTL_HOME": str(self._folder), "FLOWCTL_STATE": self._team.url(name)})
        settings.paths.make()
        with open_control(settings, name="test") as control:
            yield control.for_user("cli", "flowctl test")


@pytest.fixture
def home(team: Team, tmp_path: Path) -> Home:
    stores.apply(team.owner, stores.shop(name="free"))
    return Home(team, tmp_path)


def test_operators_make_and_undo_changes(home: Home) -> None:
    with home.login("limits_operator") as control:
        number = processors.find(control, "free/store").spec.concurrency
        processors.scale(control, "free/store", "5")
        undo.undo(control)
        undo.redo(control)
        assert processors.find(control, "free/store").spec.concurrency == 5
        undo.undo(control)
        assert processors.find(control, "free/store").spec.concurrency == number
        processors.request(control, "free/store", Desired.PAUSED)
        locking.lock(control, "processor", "free/store")
        undo.undo(control)
        assert processors.find(control, "free/store").requested_status is Desired.RUNNING


def test_operators_purge_queues(home: Home) -> None:
    with home.login("limits_operator") as control:
        queue = "free.parse.rows"
        calls.send(control, sockets.find(control, "free/parse.rows"), [Payload(body=b"1")])
        assert queues.purge(control, queue) == 1
        undo.undo(control)
        assert queues.count_waiting(control, [queue]) == {queue: 1}
        undo.redo(control)
        undo.undo(control)
        assert queues.purge(control, queue, for_good=True) == 1


@pytest.mark.parametrize(
    ("body", "status"), [(b"[]", CallStatus.FINISHED), (b"1", CallStatus.FAILED)]
)
def test_a_canvas_may_end_when_it_is_sent(home: Home, body: bytes, status: CallStatus) -> None:
    with home.login("limits_operator") as control:
        program = Segment(step=Step(socket="store.save"), size=1)
        (id_,) = canvases.send(control, program, [Payload(body=body)], network="free")
        assert calls.find(control, id_).status is status
        assert call_changes.delete(control, CallFilter(run_id=id_)) == 1


def test_operators_cancel_queued_calls(home: Home) -> None:
    with home.login("limits_operator") as control:
        program = Pipeline(steps=(Parallel(branches=(Step(socket="store.save"),)),))
        for cancel in (cancellations.cancel, run_cancellations.cancel_run):
            (id_,) = canvases.send(control, program, [Payload(body=b"1")], network="free")
            cancel(control, id_)
            assert {call.status for call in calls.run(control, id_)} == {CallStatus.CANCELLED}


def test_the_run_of_another_network_is_not_reported_as_cancelled(team: Team, home: Home) -> None:
    stores.apply(team.owner, stores.shop(name="other"))
    team.add("limits_local", Role.OPERATOR, networks=("free",))
    foreign = new_id()
    queued = stores.call(foreign, run_id=foreign, network="other", status=CallStatus.QUEUED)
    team.owner.traffic.recorder.commit([Finished(call=queued)])
    with home.login("limits_local") as control:
        (own,) = calls.send(control, sockets.find(control, "free/parse.rows"), [Payload(body=b"1")])
        for option in ((), ("--run",)):
            assert run_command(control, ["cancel", *option, own])[0] == 0
            code, text = run_command(control, ["cancel", *option, foreign])
            assert (code, "not found in free" in text) == (exit_codes.NOT_FOUND, True)
        with pytest.raises(NotFound):  # as from Python and the cockpit
            cancellations.cancel(control, foreign)
    team.add("limits_blind", Role.OPERATOR, networks=("free",), hides_payloads=True)
    with home.login("limits_blind") as control:
        for option in ((), ("--run",)):
            code, text = run_command(control, ["cancel", *option, foreign])
            assert (code, "applies only if it is queued in free" in text) == (0, True), text


def test_developers_delete_sockets_and_networks(team: Team, home: Home) -> None:
    slot = Slot(socket="free.store.save", key="", argument="a", message=stores.message("held"))
    call = stores.call(
        "held",
        network="free",
        socket="store.save",
        status=CallStatus.WAITING,
        started_at=None,
        finished_at=None,
    )
    team.owner.traffic.joins.arrive([Arrival(slot=slot, call=call, mode="zip", needs=("a", "b"))])
    with home.login("limits_developer") as control:
        for _ in deletions.prepare(control, "processor", "free/store", force=True).carry_out():
            pass
        assert calls.find(control, "held").status is CallStatus.CANCELLED
        undo.undo(control)
        assert calls.find(control, "held").status is CallStatus.WAITING
        networks.delete(control, "free", purge=True)
    assert not team.owner.events.list(network="free")
