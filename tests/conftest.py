"""Real servers for tests: private, one a test process, ended with it."""

import gc
import logging
import os
import signal
import sys
from collections.abc import Iterator

import pytest

from flowctl.state.store import Store, open_store
from tests.servers import podman, postgres, rabbitmq
from tests.support import stores
from tests.support.cluster import Cluster
from tests.support.needs import SERVERS, need, need_root

_WRITES_NO_BYTECODE = sys.dont_write_bytecode
Cluster.has_warm_daemons = True
# No test may find the AWS credentials of its user or machine.
for _name in [name for name in os.environ if name.startswith("AWS_")]:
    del os.environ[_name]
os.environ.update(
    AWS_EC2_METADATA_DISABLED="true",
    AWS_CONFIG_FILE=os.devnull,
    AWS_SHARED_CREDENTIALS_FILE=os.devnull,
)
# A shell that starts something in the background makes it deaf to Ctrl-C, and all that it starts:
# what tests start must hear it all the same.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_configure() -> None:
    """Set up hypothesis, and keep what pytest compiles until the tests begin.

    PYTHONDONTWRITEBYTECODE, which many containers set, would have each process of each run compile
    hypothesis and all tests again.
    """
    sys.dont_write_bytecode = False
    from hypothesis import HealthCheck, settings
    from hypothesis.internal.conjecture import providers

    # Hypothesis would parse each imported module for constants, and draw from them.
    # The examples of a test would then depend on the other tests of its process.
    assert hasattr(providers, "is_local_module_file")
    providers.is_local_module_file = lambda _path: False
    # No test may depend on chance, on earlier runs, or on how busy the machine is.
    settings.register_profile(
        "seeded",
        derandomize=True,
        database=None,
        print_blob=True,
        deadline=None,
        suppress_health_check=[HealthCheck.too_slow],
    )
    settings.load_profile("seeded")


def pytest_collectstart() -> None:
    """Search for no garbage while the tests are collected, which makes many objects and little garbage."""
    gc.disable()


def pytest_collection_finish() -> None:
    """Exempt all modules and tests from garbage collection, which would look at them again and again."""
    gc.freeze()
    gc.set_threshold(20_000)  # with 700, tests that parse the source spend half of their time there
    gc.enable()
    sys.dont_write_bytecode = _WRITES_NO_BYTECODE


@pytest.fixture(autouse=True)
def _restore_logging() -> Iterator[None]:
    """Undo `flowctl.base.daemons.log.set_up`: its level would hide records from later tests, and its stream is closed."""
    root = logging.getLogger()
    level = root.level
    yield
    root.setLevel(level)
    root.handlers[:] = [
        handler for handler in root.handlers if type(handler) is not logging.StreamHandler
    ]


@pytest.fixture(scope="module", autouse=True)
def _close_celery_session() -> Iterator[None]:
    """Celery's senders keep one session for the process; a later module would reach the wrong cluster."""
    yield
    if module := sys.modules.get("flowctl.celery.cluster"):
        module.CLUSTER.close()


@pytest.fixture(scope="session")
def _rabbit_of_process() -> Iterator[rabbitmq.RabbitServer]:
    need(rabbitmq.is_installed(), "RabbitMQ", SERVERS)
    server = rabbitmq.RabbitServer()
    try:
        server.start()
        with pytest.MonkeyPatch.context() as patch:
            # Nobody crashes this one, so new queues need not wait.
            patch.setattr("flowctl.broker.rabbit.topology.REGISTERED_AFTER", 0.0)
            yield server
    finally:
        server.close()


@pytest.fixture(scope="module")
def shared_rabbit(_rabbit_of_process: rabbitmq.RabbitServer) -> Iterator[rabbitmq.RabbitServer]:
    """A RabbitMQ that all tests of this process share; those that stop it use `rabbit_server`."""
    yield _rabbit_of_process
    # A thousand idle queues cost a seventh of a core, and half a core with the management plugin.
    _rabbit_of_process.delete_queues()


@pytest.fixture(scope="module")
def rabbit_url(shared_rabbit: rabbitmq.RabbitServer) -> str:
    """The URL of a RabbitMQ that the tests of this module share; use queue names of your own."""
    return shared_rabbit.url


@pytest.fixture(scope="module")
def rabbit_server(shared_rabbit: rabbitmq.RabbitServer) -> Iterator[rabbitmq.RabbitServer]:
    """A RabbitMQ that this test module may stop, kill and pause, with a virtual host of its own."""
    with shared_rabbit.virtual_host(), pytest.MonkeyPatch.context() as patch:
        patch.setattr("flowctl.broker.rabbit.topology.REGISTERED_AFTER", 1.5)
        yield shared_rabbit


@pytest.fixture(scope="module")
def management_url(shared_rabbit: rabbitmq.RabbitServer) -> Iterator[str]:
    """The URL of RabbitMQ's management API, which is enabled for this module."""
    yield shared_rabbit.manage()
    shared_rabbit.unmanage()


@pytest.fixture
def quick_ears(monkeypatch: pytest.MonkeyPatch) -> None:
    """Notice the silence of a broker within ten seconds, in connections that are made from now on."""
    for name, seconds in (
        ("address.HEARTBEAT", 6),
        ("connection.SILENCE", 9.0),
        ("connection._TICK", 1.0),
    ):
        monkeypatch.setattr(f"flowctl.broker.rabbit.{name}", seconds)


@pytest.fixture(scope="session")
def _postgres_of_process() -> Iterator[postgres.PostgresServer]:
    need(postgres.is_installed(), "Postgres", SERVERS)
    server = postgres.PostgresServer()
    try:
        server.start()
        if access := os.environ.get("POSTGRES_ACCESS"):
            server.restrict(is_pooled=access == "pooled")
        yield server
    finally:
        server.close()


@pytest.fixture(scope="module")
def shared_postgres(
    _postgres_of_process: postgres.PostgresServer,
) -> Iterator[postgres.PostgresServer]:
    """A Postgres that all tests of this process share; those that stop it use `postgres_server`."""
    yield _postgres_of_process
    # Autovacuum starts a process for each database once a minute.
    _postgres_of_process.drop_databases()
    # Roles belong to the whole server, and other modules use the same names for their accounts.
    _postgres_of_process.drop_roles()


@pytest.fixture(scope="module")
def postgres_url(shared_postgres: postgres.PostgresServer) -> str:
    """The URL of a Postgres database that is empty when the first test of this module gets it."""
    return shared_postgres.database()


@pytest.fixture(scope="module")
def postgres_module_url(shared_postgres: postgres.PostgresServer) -> str:
    """The URL of a migrated Postgres database for the cluster of one module."""
    return shared_postgres.migrated_database()


@pytest.fixture
def postgres_empty_url(shared_postgres: postgres.PostgresServer) -> str:
    """The URL of a Postgres database that was made for this test."""
    return shared_postgres.database()


@pytest.fixture
def postgres_migrated_url(shared_postgres: postgres.PostgresServer) -> str:
    """The URL of a migrated Postgres database that was made for this test."""
    return shared_postgres.migrated_database()


@pytest.fixture(scope="module")
def postgres_server(shared_postgres: postgres.PostgresServer) -> Iterator[postgres.PostgresServer]:
    """A Postgres that this test module may stop and kill."""
    yield shared_postgres
    shared_postgres.recover()


@pytest.fixture(scope="session")
def engine() -> Iterator[podman.Podman]:
    """A podman that all tests of this process share, for root only."""
    need_root()
    need(podman.is_installed(), "podman")
    private = podman.Podman()
    try:
        yield private
    finally:
        private.close()


@pytest.fixture(scope="module", params=["sqlite", "postgres"])
def state_url(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[str]:
    """The URL of a migrated database of this module's, once for each kind of database."""
    if request.param == "postgres":
        url = request.getfixturevalue("shared_postgres").migrated_database()
    else:
        url = f"sqlite:///{tmp_path_factory.mktemp('state') / 'state.db'}"
    owner = open_store(url)
    stores.migrate(owner)
    yield url
    if request.param == "postgres":  # the login roles of accounts belong to the whole server
        owner.drop()
    owner.close()


@pytest.fixture
def store(state_url: str) -> Iterator[Store]:
    """A store over an empty, migrated database, once for each kind of database."""
    opened = open_store(state_url)
    stores.empty(opened)
    yield opened
    opened.close()
