"""A command that can lose or repeat work, or expose a value, says so when it runs."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.model.addresses import dead_queue
from flowctl.model.cluster.fleet import Resources
from flowctl.model.networks.flow import NetworkSpec, SecretReference, Source, SourceKind
from flowctl.model.states import AgentStatus
from flowctl.planning.placement import plan
from flowctl.services.access import secret_values
from flowctl.services.calls import calls
from flowctl.services.control import Control
from flowctl.services.networks import sockets
from flowctl.services.records.call_changes import KEYS_END
from tests.support import stores
from tests.support.command import Command

CODE = Source(kind=SourceKind.CODE, code="def save(x): return x")


@pytest.fixture
def flowctl(control: Control, tmp_path: Path) -> Command:
    """The command line of a network whose `parse` runs from a folder of its host."""
    store = stores.processor("store", "save", source=CODE, env={"DSN": "postgres://a:b@db"})
    parse = stores.processor("parse", "rows", "tick")
    stores.apply(control.store, stores.shop(processors=(parse, store)))
    return Command(tmp_path)


@pytest.mark.slow
def test_deleting_a_network_names_what_undo_does_not_restore(
    flowctl: Command, control: Control
) -> None:
    secret_values.set_value(control, "shop/token", "a long secret")
    control.store.traffic.recorder.commit([stores.finished_commit("a" * 32)])
    unconfirmed = flowctl("delete", "network", "shop").err
    assert "`undo` does not restore the secrets of shop: token" in unconfirmed
    assert KEYS_END not in unconfirmed
    assert KEYS_END in flowctl.ok("delete", "network", "shop", "--purge", "-y").err


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "warns"),
    [
        ("delete calls -y", True),
        ("gc --older-than 1s -y", True),
        ("gc events --older-than 1s -y", False),
        ("gc --keep calls=1h", True),
        ("gc --keep calls=30d", False),
    ],
)
def test_deleting_calls_early_warns_that_their_keys_end(
    flowctl: Command, control: Control, command: str, *, warns: bool
) -> None:
    control.store.traffic.recorder.commit([stores.finished_commit("a" * 32)])
    assert (KEYS_END in flowctl.ok(*command.split()).err) is warns


def test_a_drain_names_the_processors_that_leave_files_behind(
    flowctl: Command, control: Control
) -> None:
    stores.beat(control.store, "one")
    fleet = control.store.fleet
    fleet.place(plan(fleet.snapshot()).steps, term=None)
    answer = flowctl.ok("agent", "drain", "one", "--move")
    assert "tasks of shop/parse keep files or state on one" in answer.err


def test_an_agent_with_deployments_of_another_network_is_not_removed(
    flowctl: Command, control: Control
) -> None:
    stores.beat(control.store, "one")
    fleet = control.store.fleet
    fleet.place(plan(fleet.snapshot()).steps, term=None)
    fleet.mark_agents(["one"], AgentStatus.LOST, term=None)
    stores.apply(control.store, NetworkSpec(name="other"))
    assert "agent one still has" in flowctl("agent", "rm", "one", "-n", "other", "-y").err
    flowctl.ok("agent", "rm", "one", "-n", "other", "-y", "--force")


@pytest.mark.slow
def test_a_backup_names_what_it_lacks_and_its_recovery_what_runs_again(
    flowctl: Command, control: Control, tmp_path: Path
) -> None:
    stores.beat(control.store, "one", resources=Resources(networks_with_files=("shop", "gone")))
    control.store.fleet.mark_agents(["one"], AgentStatus.LOST, term=None)
    calls.send(control, sockets.find(control, "store.save"), [calls.json_payload("1")])
    control.store.traffic.parked.add([stores.outgoing("failed", dead_queue("shop.store.save"))])
    file = str(tmp_path / "shop.backup")
    result = flowctl("backup", file)
    assert result.code
    assert "FLOWCTL_FILES: on one: its agent does not answer for shop" in result.err
    assert "daemons here will run 1 message," in Command(tmp_path / "copy").ok("recover", file).err


@pytest.mark.usefixtures("flowctl")
def test_a_variable_that_provides_a_second_secret_is_named(control: Control) -> None:
    spec = control.store.flows.spec("shop")
    own = [replace(it, env={"KEY": SecretReference(secret=it.name)}) for it in spec.processors]
    for count in (1, 2):
        edited = replace(spec, processors=tuple(own[:count]))
        secret_values.provide(control, edited, {"KEY": "a long secret"})
        assert len(secret_values.shared_variable_warnings(control, edited)) == count - 1
