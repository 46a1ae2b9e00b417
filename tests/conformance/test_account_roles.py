"""What each role may do: through the store, and with plain SQL."""

from collections.abc import Callable, Iterator
from datetime import timedelta
from itertools import count

import pytest
from msgspec import structs
from msgspec.structs import replace

from flowctl.errors import Denied
from flowctl.model.calls.calls import Event
from flowctl.model.calls.canvas import Canvas, Launch, Pipeline, Step
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.values import Value
from flowctl.model.cluster.access import Right, Role, Token
from flowctl.model.cluster.alerts import CHANGE, Alert
from flowctl.model.cluster.due_records import Backfill
from flowctl.model.cluster.journal import Entry
from flowctl.model.cluster.reports import Fire, Sample, WorkerBeat
from flowctl.model.cluster.requests import RequestKind
from flowctl.model.cluster.retention import Age
from flowctl.model.ids import CallId, RunId
from flowctl.model.networks.flow import NetworkSpec, Task
from flowctl.model.states import AgentStatus, CallStatus, DeploymentStatus, Desired, WorkerStatus
from flowctl.recipe.changes.diff import diff
from flowctl.state.calls.commit import Recorder
from flowctl.state.db.postgres_commit import MANY_CALLS
from flowctl.state.store import Store
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import OWNER, Team

_NUMBERS = count()


@pytest.fixture(scope="module")
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    for role in Role:
        made.add(f"role_{role}", role)
    yield made
    made.close()


def fresh() -> str:
    return f"c{next(_NUMBERS)}"


def scale(store: Store) -> None:
    found = store.flows.processor("parse", "shop")
    spec = structs.replace(found.spec, concurrency=found.spec.concurrency + 1)
    store.flows.rewrite("shop", "parse", spec, receipt=None)


def start_and_stop(store: Store) -> None:
    store.flows.request("shop", "parse", Desired.STOPPED)
    store.flows.request("shop", "parse", Desired.RUNNING)
    store.flows.restart("shop", "parse")


def stop_agent(store: Store) -> None:
    store.fleet.request_agent("h1", Desired.PAUSED)
    store.fleet.request_agent("h1", Desired.RUNNING)


def change_recipe(store: Store) -> None:
    found = store.flows.processor("parse", "shop")
    spec = structs.replace(found.spec, timeout=found.spec.timeout + 1)
    store.flows.rewrite("shop", "parse", spec, receipt=None)


def add_network(store: Store) -> None:
    name = f"net{next(_NUMBERS)}"
    store.flows.apply(diff(None, NetworkSpec(name=name)), expect=None)
    store.flows.delete_network(name, purge=True)


def override_code(store: Store) -> None:
    store.flows.override_code("shop", "parse", "rows", f"def rows(): return {next(_NUMBERS)}")


def send_canvas(store: Store) -> None:
    id_ = CallId(fresh())
    tree = Pipeline(steps=(Step(socket="parse.rows"), Step(socket="store.save")))
    canvas = Canvas(id=id_, run_id=id_, network="shop", program=tree, name="pipeline")
    call = stores.call(
        id_, run_id=RunId(id_), status=CallStatus.WAITING, finished_at=None, socket="pipeline",
        worker="", agent="",
    )  # fmt: skip
    follow = store.traffic.recorder.commit(
        [Finished(call=call, launch=Launch(canvas=canvas, input=Value(b"1")))]
    ).next_steps
    assert [out.queue for out in follow[id_]] == ["shop.parse.rows"]
    store.traffic.outbox.mark_sent(follow[id_])
    store.traffic.cancels.cancel_canvas(id_)


def record(store: Store) -> None:
    worker, id_ = "h1.shop.parse", fresh()
    store.traffic.owners.lease(worker, [CallId(id_)], 5)
    store.traffic.recorder.begin([stores.call(id_, status=CallStatus.RUNNING, finished_at=None)])
    out = stores.outgoing(fresh())
    assert store.traffic.recorder.commit([stores.finished_commit(id_, out)]).won == {id_}
    store.traffic.outbox.mark_sent([out])
    store.traffic.owners.release_all(worker)
    # A new repository: after the running call, the present one does not expect new calls.
    many = [stores.finished_commit(fresh()) for _ in range(MANY_CALLS)]
    assert len(Recorder(store.traffic.calls.database).commit(many, sent=[out]).won) == MANY_CALLS


def report(store: Store) -> None:
    stores.beat(store, "h1")
    store.fleet.report("parse@h1", "shop", DeploymentStatus.RUNNING, str(next(_NUMBERS)))
    beat = WorkerBeat(
        name="h1.shop.parse", network="shop", deployment="parse@h1", agent="h1", processor="parse",
        pid=next(_NUMBERS) + 1, executors=1, busy=0, restarts=0, cpu_percent=0.0, memory=1,
        commit="", reason="", status=WorkerStatus.RUNNING,
    )  # fmt: skip
    store.fleet.beat_worker(beat)
    tasks = [
        Task(processor="parse", name=name, module="m", source=fresh()) for name in ("rows", "tick")
    ]
    store.flows.save_tasks("shop", "parse", tasks)


def lead(store: Store) -> None:
    lease = store.scheduling.acquire("s1", 30.0)
    assert lease is not None
    now = store._database.clock.now()
    fire = Fire(socket="shop.parse.tick", due_at=now, call_id=CallId(fresh()))
    assert store.scheduling.fire([(fire, stores.outgoing(fire.call_id))], term=lease.term) == 1
    store.traffic.outbox.mark_sent(store.traffic.outbox.list_unsent(now + timedelta(hours=1), 9))
    store.scheduling.sample([Sample(at=now, kind="cluster", object="all", metric="x", value=1.0)])
    store.fleet.mark_agents(["h1"], AgentStatus.LOST, term=lease.term)
    store.fleet.mark_agents(["h1"], AgentStatus.RUNNING, term=lease.term)
    alert = Alert(
        rule=fresh(), kind="agent", network="", object="h1", severity="warning", at=now, value=1.0,
        sentence="",
    )  # fmt: skip
    store.alerts.change([alert], [], term=lease.term)
    store.alerts.reword([replace(alert, sentence="changed")], term=lease.term)
    assert replace(alert, sentence="changed") in store.alerts.list()
    start, _ = store.alerts.add_channel(alert.rule, term=lease.term)
    store.alerts.change([], [alert], term=lease.term)
    end = store.alerts.changes(alert.rule, start, 99)[-1].id
    store.alerts.advance(alert.rule, end, end, term=lease.term)
    assert store.alerts.position(alert.rule) == (end, end)
    store.traffic.calls.expire(now - timedelta(days=30), 10, with_cancellations=True)
    store.retention.propose({"calls": float(next(_NUMBERS))})


def backfill(store: Store) -> None:
    due = stores.NOON - timedelta(days=next(_NUMBERS))
    request = Backfill(
        id=fresh(), socket="shop.parse.tick", total=1, at_once=1, requested_at=due, resumed_at=due
    )
    store.backfills.add(request, [due])
    store.backfills.pause([request.id], paused=True)
    assert store.backfills.times(request.id) == [due]
    store.backfills.cancel([request.id])


def add_token(store: Store) -> None:
    now, name = store._database.clock.now(), fresh()
    token = Token(name=name, role=Role.VIEWER, networks=(), created_by="", created_at=now, expires_at=None)  # fmt: skip
    store.tokens.add(token, name)
    store.tokens.delete(name)


def add_account(store: Store) -> None:
    me = store.accounts.current()
    assert me is not None
    other = structs.replace(me, name=fresh(), role=Role.VIEWER)
    store.accounts.add(other, "secret")
    store.accounts.update(structs.replace(other, role=Role.OPERATOR))
    store.accounts.set_password(other.name, "other")
    store.accounts.delete(other.name)


def read_logs(store: Store) -> None:
    id_ = stores.add_request(store, RequestKind.LOGS)
    store.requests.renew(id_, stores.NOON)
    store.requests.take(id_)
    store.requests.end(id_, RequestKind.LOGS)


def write_history(store: Store) -> None:
    now = store._database.clock.now()
    store.journal.add(
        Entry(
            at=now, who="x", interface="cli", command="", batch=fresh(), action="x", network="shop"
        )
    )


DEVELOPERS = "developer admin api"
OPERATORS = f"operator {DEVELOPERS}"
EVERYONE = f"viewer approver application {OPERATORS} agent scheduler"
ACTS: dict[Callable[[Store], object], str] = {
    lambda store: store.fleet.snapshot(): EVERYONE,
    lambda store: store.traffic.calls.result("seen"): EVERYONE,
    read_logs: EVERYONE,
    lambda store: stores.add_request(store, RequestKind.CHANNEL_TEST): OPERATORS,
    lambda store: store.events.add(
        [Event(id=0, at=stores.NOON, kind=CHANGE, object="none", action="raised", note="")]
    ): "scheduler",
    send_canvas: f"application {OPERATORS} agent scheduler",  # they close the parts of a canvas, but no run
    lambda store: store.traffic.cancels.cancel_run(RunId(fresh())): f"application {OPERATORS}",
    lambda store: store.traffic.retries.reopen(
        ["failed"]
    ): f"application {OPERATORS} agent scheduler",
    scale: f"{OPERATORS} scheduler",
    start_and_stop: OPERATORS,
    stop_agent: OPERATORS,
    backfill: f"{OPERATORS} scheduler",
    write_history: f"application {OPERATORS}",
    change_recipe: DEVELOPERS,
    add_network: DEVELOPERS,
    override_code: DEVELOPERS,
    add_token: "admin",
    add_account: "admin",
    lambda store: store.retention.set_age(
        Age(kind="calls", seconds=9.0, who="x")
    ): "admin scheduler",
    lambda store: store.alerts.write(fresh()): "admin",
    lambda store: store.dumps.dump(len): "admin",
    record: "agent",
    report: "agent",
    lead: "scheduler",
}


@pytest.fixture
def shop(team: Team) -> None:
    """A running network with a call that failed and one that succeeded."""
    owner = team.owner
    stores.apply(owner, stores.shop())
    stores.beat(owner, "h1")
    team.sql(
        OWNER,
        """INSERT INTO deployment VALUES ('shop', 'parse@h1', 'd', 'r', 0, 0, 'parse', 'h1', 1, 'running', 'starting', '', FALSE)
        ON CONFLICT DO NOTHING""",
    )
    owner.scheduling.acquire("s1", 0.0)
    owner.flows.save_tasks(
        "shop", "parse", [Task(processor="parse", name="rows", module="m", source="")]
    )
    owner.traffic.recorder.commit(
        [stores.finished_commit("seen"), stores.finished_commit("failed", status=CallStatus.FAILED)]
    )


@pytest.mark.usefixtures("shop")
@pytest.mark.parametrize("role", Role)
def test_each_role_has_its_intended_permissions(team: Team, role: Role) -> None:
    done = {}
    with team.store(f"role_{role}") as store:
        for number, act in enumerate(ACTS):
            name = f"{number} {act.__name__}"
            try:
                act(store)
                done[name] = ""
            except Denied as error:
                done[name] = str(error)
    allowed = {name for name, error in done.items() if not error}
    expected = {
        f"{n} {act.__name__}"
        for n, (act, roles) in enumerate(ACTS.items())
        if role in roles.split()
    }
    assert allowed == expected, {name: done[name] for name in allowed ^ expected}


SQL = {
    "SELECT 1 FROM call": EVERYONE,
    "SELECT count(*) FROM token": "admin api",
    "UPDATE processor SET restarts = restarts": OPERATORS,
    "UPDATE processor SET generation = generation": DEVELOPERS,
    "UPDATE processor SET spec = jsonb_set(spec::jsonb, '{cpus}', '7')::text": f"{OPERATORS} scheduler",
    """UPDATE processor SET spec = jsonb_set(spec::jsonb, '{source,path}', '"/tmp"')::text""": DEVELOPERS,
    "UPDATE processor SET requested_status = 'removed'": DEVELOPERS,
    "DELETE FROM processor WHERE name = 'store'": DEVELOPERS,
    "UPDATE socket SET queue = queue": DEVELOPERS,
    "UPDATE plug SET queue = queue": DEVELOPERS,
    "UPDATE network SET recipe = recipe": DEVELOPERS,
    "UPDATE agent SET requested_status = 'paused'": OPERATORS,
    "DELETE FROM node": OPERATORS,
    "DELETE FROM call": f"{OPERATORS} scheduler",
    "DELETE FROM journal": "admin scheduler",
    "UPDATE lease SET holder = 'x' WHERE name = 'leader'": "scheduler",
    "INSERT INTO call_owner VALUES ('x', 'x', 0)": "agent",
    "INSERT INTO worker_report VALUES ('shop', 'x', 'x', 1)": "agent",
    "INSERT INTO lease VALUES ('other', 'x', 0, 0)": "scheduler",
    "DELETE FROM event": "admin scheduler",
    "TRUNCATE call": "",
    "ALTER TABLE call DISABLE ROW LEVEL SECURITY": "",
    "CREATE TABLE mine (x int)": "",
    "CREATE ROLE mine": "",
    "SET ROLE flowowner": "",
    "UPDATE account SET role = 'admin'": "admin",
    "INSERT INTO account SELECT 'x1', 'admin', '[]', '[]', '[]', FALSE, '', 0": "admin",
    "SELECT flowctl_set_password('role_admin', 'x')": "admin",
    "SELECT flowctl_grant(account) FROM account": "",
    "SELECT flowctl_disconnect('role_unknown')": "admin",
    "SELECT flowctl_drop('role_admin')": "",
}


@pytest.mark.usefixtures("shop")
@pytest.mark.parametrize("role", Role)
def test_plain_sql_grants_no_extra_permissions(team: Team, role: Role) -> None:
    refused = team.refusals(f"role_{role}", SQL)
    expected = {statement for statement, roles in SQL.items() if role not in roles.split()}
    assert refused.keys() == expected, refused


@pytest.mark.usefixtures("shop")
def test_an_account_without_any_right_has_none(team: Team) -> None:
    team.add("role_none", Role.VIEWER, revoked=(Right.READ,))
    assert team.refusals("role_none", SQL).keys() == SQL.keys()
