"""An application that only sends imports and asks only what a send needs."""

import os
import re
import subprocess
import sys
from collections.abc import Callable
from contextlib import closing

import pytest

from flowctl.model.cluster.access import Role
from tests.servers.postgres import PostgresServer
from tests.support.accounts import Team

SHOP = """
from flowctl import App

app = App("shop")

@app.task
def total(amount: int) -> int:
    return amount
"""
PROJECT = """
from celery import Celery

app = Celery("project")
app.conf.update(broker_transport="flowctl.celery:Transport", result_backend="flowctl://")

@app.task
def total(amount):
    return amount
"""
APPLY = """
from flowctl import Flow
from flowctl.model.networks.flow import Argument, Task
import shop

with Flow() as flow:
    flow.apply(shop.app)
    flow.apply(celery="project")
    # As a worker reports it; until then, a send with keywords reads the parameters from the source.
    amount = Argument(name="amount", position=0, kind="POSITIONAL_OR_KEYWORD")
    task = Task(name="total", processor="tasks", module="shop", arguments=(amount,))
    flow._session.control.store.flows.save_tasks("shop", "tasks", [task])
"""
SENDS = {
    "flow": "from flowctl import Flow; Flow('shop').open().tasks.total.send(amount=1)",
    "task": "import shop; shop.total.send(1)",
    "celery": "import project; project.total.delay(1)",
}
FIND_FOR_CALL = """
from flowctl import Flow

Flow("shop").open()._session.socket("tasks.total", is_awaited=True)
"""
READ_ACCOUNT = """
import sys
from flowctl.state.store import open_store

print(open_store(sys.argv[1]).accounts.current())
"""
MOST_MODULES = 190
UNUSED_FOLDERS = re.compile(
    r"flowctl\.(authoring|cli|extensions|features|output|planning|recipe)\."
    r"|flowctl\.services\.(cluster|daemons|local|queues|sources|waits)\."
)
UNUSED_LIBRARIES = {"agentd", "cronsim", "jsonschema_rs", "psutil", "rich", "textual", "typer"}
PRINT_MODULES = """
import sys
print(*(name for name, module in sys.modules.items() if "." not in name or not hasattr(module, "__path__")))
print(sum(name.startswith("flowctl") for name in sys.modules))
"""
MOST_QUERIES = 9
"""The clock, the account, the socket, its network, the queues; two each for schema and revision."""
PRINT_REQUESTS = """
from flowctl.state.db.database import Database

cursor, transact = Database.cursor, Database._transact
Database.cursor = lambda self: print("query") or cursor(self)
Database._transact = lambda *given: print("transaction") or transact(*given)
"""

Run = Callable[[str], str]


@pytest.fixture(scope="module", params=["embedded", "servers"])
def run(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Run:
    """Return a function that runs a program in a project whose applications are applied."""
    folder = tmp_path_factory.mktemp("project")
    (folder / "shop.py").write_text(SHOP)
    (folder / "project.py").write_text(PROJECT)
    (folder / "requirements.txt").write_text("celery\n")
    variables = os.environ | {"FLOWCTL_HOME": str(tmp_path_factory.mktemp("home"))}
    if request.param == "servers":
        variables["FLOWCTL_STATE"] = request.getfixturevalue("postgres_module_url")
        variables["FLOWCTL_BROKER"] = request.getfixturevalue("rabbit_url")

    def python(*words: str) -> str:
        done = subprocess.run(
            [sys.executable, *words], cwd=folder, env=variables, capture_output=True, text=True
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    python("-m", "flowctl", "db", "migrate")
    python("-c", APPLY)
    for program in SENDS.values():  # without daemons, the first send declares the queue
        python("-c", program)
    return lambda program: python("-c", program)


@pytest.mark.slow
@pytest.mark.parametrize("sender", SENDS)
def test_send_imports_neither_planning_nor_rendering_nor_administration(
    run: Run, sender: str
) -> None:
    names, count = run(SENDS[sender] + PRINT_MODULES).splitlines()
    modules = set(names.split())
    assert "flowctl.services.calls.publishing" in modules
    assert sorted(filter(UNUSED_FOLDERS.match, modules)) == []
    assert modules & UNUSED_LIBRARIES == set()
    assert int(count) <= MOST_MODULES
    assert "peewee" not in modules
    if sender != "celery":
        assert "yaml" not in modules
        assert "asyncio" not in modules or "pika" in modules  # pika imports it


@pytest.mark.slow
def test_a_call_checks_its_processor_without_peewee(run: Run) -> None:
    assert "peewee" not in run(FIND_FOR_CALL + PRINT_MODULES).split()


def test_an_account_reads_itself_without_peewee(shared_postgres: PostgresServer) -> None:
    with closing(Team(shared_postgres)) as team:
        account = team.add("web", Role.CALLER, networks=("shop",), sockets=("shop/tasks.total",))
        command = [sys.executable, "-c", READ_ACCOUNT + PRINT_MODULES, team.url("web")]
        printed, modules, _ = subprocess.check_output(command, text=True).splitlines()
    assert printed == repr(account)
    assert "peewee" not in modules.split()


@pytest.mark.slow
def test_a_first_celery_send_with_a_chosen_id_is_noted_in_the_database(run: Run) -> None:
    send = "import project; project.total.apply_async([1], task_id=str(__import__('uuid').uuid4()))"
    assert "transaction" in run(PRINT_REQUESTS + send).split()


@pytest.mark.slow
@pytest.mark.parametrize("sender", SENDS)
def test_first_send_makes_few_queries_and_no_transaction(run: Run, sender: str) -> None:
    requests = run(PRINT_REQUESTS + SENDS[sender]).split()
    assert set(requests) == {"query"}
    assert len(requests) <= MOST_QUERIES
