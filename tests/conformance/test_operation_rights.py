"""Each operation of the table respects rights and locks and is in the history, for tokens as for accounts."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Any
from unittest.mock import patch

import pytest
from msgspec import structs

from flowctl.base.config.settings import load
from flowctl.errors import BrokerUnavailable, Denied, NotFound, Refused
from flowctl.model.addresses import DEAD
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.cluster.access import RIGHTS, Right, Role
from flowctl.model.cluster.reports import SchedulerBeat, WorkerBeat
from flowctl.model.cluster.retention import Age
from flowctl.model.ids import new_id
from flowctl.model.states import AgentStatus, CallStatus, Desired, WorkerStatus
from flowctl.output.presenters import kinds
from flowctl.recipe.load.parse import parse
from flowctl.services.access import tokens
from flowctl.services.calls import cancellations, queued
from flowctl.services.cluster import fleet, locks, processors
from flowctl.services.control import Control, open_control
from flowctl.services.networks import network_requests, recipe_reading, recipes, renaming, undo
from flowctl.services.operations import OPERATIONS, find
from flowctl.services.queues import backlog, queues, trash
from flowctl.services.records import call_changes, retention
from flowctl.services.repairs import removed_failures, retrying
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import OWNER, Team

ROLES = (Role.VIEWER, Role.OPERATOR, Role.DEVELOPER, Role.ADMIN)
RECIPE = """
version: 1
network: {name}
processors:
  parse:
    source: {{code: "def rows(x): return x"}}
    sockets: {{rows: rows, spare: {{task: rows, webhook: true}}}}
    concurrency: 2
  store:
    source: {{code: "def save(x): return x"}}
    sockets: {{save: save}}
plugs: [parse.rows -> store.save]
deployments:
  fixed: {{processor: parse, agent: host, concurrency: 1}}
"""
_NUMBERS = count()


class Shop:
    """A new network whose processor `parse` has a worker, a message, a dead letter and a running call."""

    def __init__(self, owner: Control) -> None:
        self.owner, self.name = owner.for_user("cli"), f"shop{next(_NUMBERS)}"
        name, store = self.name, owner.store
        self.queue, self.agent = f"{name}.parse.rows", f"{name}-host"
        self.failed, self.running, self.waiting = new_id(), new_id(), new_id()
        recipe = recipe_reading.from_spec(parse(RECIPE.format(name=name)))
        recipes.apply(self.owner, recipes.plan(self.owner, recipe))
        processors.scale(self.owner, f"{name}/parse", "3")
        stores.beat(store, "host")
        stores.beat(store, self.agent, status=AgentStatus.STOPPED)
        beat = WorkerBeat(
            name=f"{name}-worker", network=name, deployment="fixed", agent="host", processor="parse",
            pid=7, executors=1, busy=0, restarts=0, cpu_percent=0.0, memory=1, commit="", reason="",
            status=WorkerStatus.RUNNING,
        )  # fmt: skip
        store.fleet.beat_worker(beat)
        failed = stores.finished_commit(self.failed, network=name, status=CallStatus.FAILED)
        store.traffic.recorder.commit([failed])
        running = stores.call(
            self.running, network=name, run_id=self.running, status=CallStatus.RUNNING, finished_at=None
        )  # fmt: skip
        store.traffic.recorder.begin([running])
        queues.ensure(owner, [self.queue, self.queue + DEAD])
        letter = stores.outgoing(self.failed, self.queue + DEAD)
        stores.enqueue(owner, [stores.outgoing(self.waiting, self.queue), letter])

    def state(self) -> Any:
        """Return everything that an operation could change."""
        store = self.owner.store
        return (
            store.revision(),
            store.journal.entries(limit=1),
            store.journal.trash(),
            store.traffic.calls.page(CallFilter(network=self.name)),
            self.owner.broker.depth([self.queue]),
            store.traffic.parked.counts([self.queue + DEAD]),
        )


@dataclass(frozen=True)
class Case:
    """One use of an operation on a `Shop`."""

    right: Right
    act: Callable[[Control, Shop], object]
    prepare: Callable[[Shop], object] = bool
    is_locked: bool = True
    """Whether a lock of the processor prevents it."""


def finish_call(shop: Shop) -> None:
    finished = stores.finished_commit(new_id(), network=shop.name, run_id=new_id())
    shop.owner.store.traffic.recorder.commit([finished])


def pause(shop: Shop) -> None:
    network_requests.request(shop.owner, shop.name, "pause")


def pause_socket(shop: Shop) -> None:
    find("pause", "socket").run(shop.owner, f"{shop.name}/parse.spare", "")


def stop(shop: Shop) -> None:
    network_requests.request(shop.owner, shop.name, "stop")


def drain(shop: Shop) -> None:
    fleet.request_agent(shop.owner, shop.agent, Desired.PAUSED)


def lose_scheduler(shop: Shop) -> None:
    name = f"{shop.name}-scheduler"
    beat = SchedulerBeat(holder=name, name=name, hostname="host", pid=7, release="0.6.0")
    shop.owner.store.schedulers.beat(beat, -1)


def purge(shop: Shop) -> None:
    queues.purge(shop.owner, shop.queue)


def clear(shop: Shop) -> None:
    shop.owner.broker.purge(shop.queue)
    shop.owner.store.traffic.parked.clear(shop.queue + DEAD)


SEND, OPERATE, DEVELOP = Right.SEND, Right.OPERATE, Right.DEVELOP
ADDRESSES = {
    "network": "{0.name}", "processor": "{0.name}/parse", "socket": "{0.name}/parse.spare",
    "plug": "{0.name}/parse.rows-store.save", "deployment": "{0.name}/fixed", "queue": "{0.queue}",
    "agent": "{0.agent}", "worker": "{0.name}-worker", "version": "{0.name}@1", "call": "{0.failed}",
}  # fmt: skip
USES: dict[str, dict[str, Any]] = {
    "scale processor": {"right": OPERATE, "argument": "4"},
    "pause processor": {"right": OPERATE},
    "resume processor": {"right": OPERATE, "prepare": pause},
    "restart processor": {"right": OPERATE},
    "stop processor": {"right": OPERATE},
    "rename processor": {"right": DEVELOP, "argument": "other"},
    "copy processor": {"right": DEVELOP, "argument": "other", "is_locked": False},
    "pause socket": {"right": OPERATE},
    "resume socket": {"right": OPERATE, "prepare": pause_socket},
    "readdress socket": {"right": DEVELOP},
    "pause network": {"right": OPERATE},
    "resume network": {"right": OPERATE, "prepare": pause},
    "start network": {"right": OPERATE, "prepare": stop},
    "restart network": {"right": OPERATE},
    "stop network": {"right": OPERATE},
    "rename network": {"right": DEVELOP, "argument": "{0.name}b"},
    "copy network": {"right": DEVELOP, "argument": "{0.name}b", "is_locked": False},
    "drain agent": {"right": OPERATE, "is_locked": False},
    "evacuate agent": {"right": OPERATE, "is_locked": False},
    "resume agent": {"right": OPERATE, "prepare": drain, "is_locked": False},
    "stop agent": {"right": OPERATE, "is_locked": False},
    "forget agent": {"right": OPERATE, "is_locked": False},
    "delete scheduler": {
        "right": OPERATE,
        "address": "{0.name}-scheduler",
        "prepare": lose_scheduler,
        "is_locked": False,
    },
    "kill worker": {"right": OPERATE},
    "restore version": {"right": DEVELOP},
    "cancel call": {"right": SEND, "address": "{0.running}"},
    "purge queue": {"right": OPERATE},
    "requeue queue": {"right": OPERATE, "address": "{0.queue}.dead"},
    "move queue": {"right": OPERATE, "argument": "{0.name}.store.save"},
    "delete network": {"right": DEVELOP, "prepare": clear},
    "delete processor": {"right": DEVELOP, "prepare": clear},
    "delete socket": {"right": DEVELOP},
    "delete plug": {"right": DEVELOP},
    "delete deployment": {"right": DEVELOP},
    "delete call": {"right": OPERATE},
}
"""How each operation of the table is used; one for queues also finds them by their socket or plug."""


def case_of(name: str, *, address: str = "", argument: str = "", **options: Any) -> Case:
    verb, kind = name.split()

    def act(control: Control, shop: Shop) -> object:
        target = (address or ADDRESSES[kind]).format(shop)
        return find(verb, kind).run(control, target, argument.format(shop))

    return Case(act=act, **options)


def failure(shop: Shop) -> list[Any]:
    return [shop.owner.store.traffic.calls.get(shop.failed)]


def undo_last(control: Control, shop: Shop) -> None:
    entries = shop.owner.store.journal.entries(network=shop.name)
    undo.undo(control, next(entry.id for entry in entries if entry.shift))


CASES = {name: case_of(name, **use) for name, use in USES.items()} | {
    "errors rm": Case(OPERATE, lambda control, shop: removed_failures.remove(control, failure(shop))),
    "errors retry": Case(OPERATE, lambda control, shop: retrying.retry(control, failure(shop))),
    "cancel run": Case(SEND, lambda control, shop: cancellations.request_run(control, shop.running)),
    "cancel queued": Case(SEND, lambda control, shop: cancellations.request(control, shop.waiting)),
    "delete calls": Case(
        OPERATE, lambda control, shop: call_changes.delete(control, CallFilter(network=shop.name))
    ),
    "gc calls": Case(
        OPERATE,
        lambda control, shop: retention.collect_now(control, [Age(kind="calls", seconds=1)], shop.name),
        finish_call,
    ),
    "queue rm": Case(OPERATE, lambda control, shop: queues.remove(control, shop.queue, [shop.waiting])),
    "queue trash": Case(OPERATE, lambda control, _: trash.empty(control), purge),
    "undo purge": Case(OPERATE, undo_last, purge),
}  # fmt: skip
"""Also the changes that only the command line offers."""


class People:
    """An account and a token of each role; the tokens use the account of the HTTP API."""

    def __init__(self, team: Team, open_as: Callable[[str], Control]) -> None:
        self.team, self.open_as, self.owner = team, open_as, open_as(OWNER)
        team.add("may_api", Role.API)
        self.api = open_as("may_api")
        self.accounts = {role: self.account(f"may_{role}", role) for role in ROLES}
        self.tokens = {role: self.token(str(role), role) for role in ROLES}
        self.coder = self.account("may_coder", Role.DEVELOPER, revoked=(OPERATE, SEND))

    def account(self, name: str, role: Role, **fields: Any) -> Control:
        """Add an account and return its control."""
        self.team.add(name, role, **fields)
        return self.open_as(name).for_user("cli")

    def token(self, name: str, role: Role, *networks: str) -> Control:
        """Add a token and return its control."""
        return self.api.limit_to(tokens.add(self.owner, name, role, networks)[0]).for_user("ui")


@pytest.fixture(scope="module")
def people(
    shared_postgres: PostgresServer, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[People]:
    team, home = Team(shared_postgres), str(tmp_path_factory.mktemp("rights"))
    with ExitStack() as stack:
        stack.callback(team.close)

        def open_as(name: str) -> Control:
            settings = load({"FLOWCTL_HOME": home, "FLOWCTL_STATE": team.url(name)})
            settings.paths.make()
            return stack.enter_context(open_control(settings))

        yield People(team, open_as)


@pytest.fixture
def shop(people: People) -> Shop:
    people.team.sql(OWNER, "DELETE FROM network; DELETE FROM trash")
    return Shop(people.owner)


def test_every_operation_has_a_case() -> None:
    assert {id(find(*name.split())) for name in USES} == set(map(id, OPERATIONS))


@pytest.mark.parametrize("name", CASES)
def test_rights_locks_and_history(people: People, shop: Shop, name: str) -> None:
    case = CASES[name]
    role = next(role for role in ROLES if case.right in RIGHTS[role])
    weaker = ROLES[ROLES.index(role) - 1]
    case.prepare(shop)
    locks.lock(shop.owner, "processor", f"{shop.name}/parse", "audit")
    before = shop.state()
    others = [] if case.right is DEVELOP else [people.coder]
    for control in (people.accounts[weaker], people.tokens[weaker], *others):
        with pytest.raises(Denied):
            case.act(control, shop)
    for control in (people.accounts[role], people.tokens[role]) if case.is_locked else ():
        with pytest.raises(Refused, match=r"is locked by .*: audit"):
            case.act(control, shop)
    assert shop.state() == before
    if case.is_locked:
        locks.unlock(shop.owner, "processor", f"{shop.name}/parse")
    second = Shop(people.owner)
    for control, target in ((people.accounts[role], shop), (people.tokens[role], second)):
        if target is second:
            case.prepare(second)
        (last,) = people.owner.store.journal.entries(limit=1)
        case.act(control, target)
        added = [entry for entry in people.owner.store.journal.entries() if entry.id > last.id]
        assert {(entry.who, entry.interface == "sql") for entry in added} == {(control.who, False)}
        assert all(entry.result for entry in added)


def test_administrators_ignore_locks(people: People, shop: Shop) -> None:
    locks.lock(shop.owner, "network", shop.name)
    for control in (people.accounts[Role.ADMIN], people.tokens[Role.ADMIN]):
        processors.scale(control, f"{shop.name}/parse", "+1")
    assert processors.find(shop.owner, f"{shop.name}/parse").spec.concurrency == 5


def test_tokens_do_not_get_the_rights_of_an_administrator_who_serves_them(
    people: People, shop: Shop
) -> None:
    locks.lock(shop.owner, "network", shop.name)
    token = people.tokens[Role.OPERATOR].token
    assert token is not None
    with pytest.raises(Refused, match="is locked"):
        processors.scale(people.accounts[Role.ADMIN].limit_to(token).for_user("ui"), "parse", "4")


def test_a_change_without_effect_needs_the_right(people: People, shop: Shop) -> None:
    for control in (people.accounts[Role.VIEWER], people.tokens[Role.VIEWER]):
        with pytest.raises(Denied, match="operate"):
            processors.scale(control, f"{shop.name}/parse", "3")


def test_only_operators_read_messages(people: People, shop: Shop) -> None:
    blind = people.account("may_blind", Role.ADMIN, hides_payloads=True)
    for control in (people.accounts[Role.VIEWER], people.tokens[Role.VIEWER], people.coder, blind):
        with pytest.raises(Denied):
            queues.peek(control, shop.queue)
        with pytest.raises(Denied):
            list(queues.browse(control, shop.queue))
        with pytest.raises(NotFound, match=shop.waiting):
            queued.find(control, shop.waiting)
        assert shop.waiting[:8] not in repr(kinds.sheet(control, "queue", shop.queue))
    for control in (people.accounts[Role.OPERATOR], people.tokens[Role.OPERATOR]):
        assert queued.find(control, shop.waiting).given is not None
        assert shop.waiting[:8] in repr(kinds.sheet(control, "queue", shop.queue))


@pytest.mark.parametrize("name", ["cancel queued", "delete call", "queue trash"])
def test_users_of_some_networks_need_not_select_one(people: People, shop: Shop, name: str) -> None:
    second, foreign = Shop(people.owner), Shop(people.owner)
    networks = (shop.name, second.name)
    account = people.account(f"may_{shop.name}", Role.OPERATOR, networks=networks)
    token = people.token(shop.name, Role.OPERATOR, *networks)
    purge(foreign)
    for control, target in ((account, shop), (token, second)):
        CASES[name].prepare(target)
        CASES[name].act(control, target)
    assert [item.origin for item in people.owner.store.journal.trash()] == [foreign.queue]


def test_a_granted_right_applies_at_once(people: People, shop: Shop) -> None:
    control = people.account("may_later", Role.VIEWER)
    with pytest.raises(Denied):
        control.may_write(SEND, shop.name)
    account = people.team.owner.accounts.find("may_later")
    assert account is not None
    people.team.owner.accounts.update(structs.replace(account, granted=(SEND,)))
    control.may_write(SEND, shop.name)


def test_operators_undo_their_locks(people: People, shop: Shop) -> None:
    for control in (people.accounts[Role.OPERATOR], people.tokens[Role.OPERATOR]):
        locks.lock(control, "processor", f"{shop.name}/parse")
        undo.undo(control)
        assert not people.owner.store.flows.locks()


@pytest.mark.parametrize("renamer", ["owner", "account", "token"])
def test_tokens_and_accounts_follow_a_renamed_network(
    people: People, shop: Shop, renamer: str
) -> None:
    other, store = Shop(people.owner).name, people.owner.store
    people.account(shop.name, Role.VIEWER, networks=(shop.name, other))
    people.token(shop.name, Role.VIEWER, shop.name)
    developers = {"account": people.accounts, "token": people.tokens}
    control = developers[renamer][Role.DEVELOPER] if renamer in developers else shop.owner

    def limits() -> list[set[str]]:
        found = [*store.accounts.list_accounts(), *store.tokens.list_tokens()]
        return [set(item.networks) for item in found if item.name == shop.name]

    left = renaming.rename_network(control, shop.name, "market")
    assert limits() == [{"market", other}, {"market"}]
    assert ("flowctl user update" in left) is (renamer != "owner")
    undo.undo(control)
    assert limits() == [{shop.name, other}, {shop.name}]


@pytest.mark.parametrize("name", ["request", "request_run"])
def test_a_lock_holds_for_those_who_cannot_search(people: People, shop: Shop, name: str) -> None:
    cancel = getattr(cancellations, name)
    blind = people.account(f"may_{shop.name}", Role.OPERATOR, hides_payloads=True)
    locks.lock(shop.owner, "processor", f"{shop.name}/parse", "audit")
    before = shop.state()
    with pytest.raises(Refused, match="audit"):
        cancel(blind, shop.waiting)
    cancel_as_operator = partial(cancel, people.accounts[Role.OPERATOR])
    with patch.object(backlog, "locate", side_effect=BrokerUnavailable("down")):
        with pytest.raises(Refused, match=r"cannot find out .*: audit"):
            cancel_as_operator(shop.waiting)
        assert shop.state() == before
        cancel(shop.owner, shop.waiting)
        cancel(people.accounts[Role.ADMIN], shop.waiting)
    cancel_as_operator(new_id())
