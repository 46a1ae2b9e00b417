"""An entry of `beat_schedule` keeps its socket, and so the state of its schedule."""

import json
from itertools import permutations

import pytest

from flowctl.errors import Refused
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.load.applications import Application
from flowctl.recipe.load.beat_entries import BeatEntry, with_entries
from flowctl.recipe.load.parse import parse

RECIPE = "network: shop\nsource: {project: ., celery: shop}\n"
PROCESSORS = {
    "celery": {"sockets": {"other-tasks": {"task": "other-tasks"}, "job": {"task": "job"}}},
    "mail": {"sockets": {"other-tasks": {"task": "other-tasks"}}},
}


def entry(name: str, *, x: str = "", every: int = 60, queue: str = "celery", **keys) -> BeatEntry:
    payload = {"x": x or name, "$celery": {"task": "job", "beat_entry": name}}
    return BeatEntry(name, queue, {"task": "job", "every": every, "payload": payload, **keys})


def of_release_050(found: BeatEntry) -> BeatEntry:
    payload = {**found.keys["payload"], "$celery": {"task": "job"}}
    return BeatEntry(found.name, found.processor, {**found.keys, "payload": payload})


def network(entries, applied: NetworkSpec | None = None, more="") -> NetworkSpec:
    present = applied.processors if applied else ()
    found = Application(PROCESSORS, {}, pytest.fail, entries=entries, applied=lambda _: present)
    return parse(RECIPE + more, folder="/shop", discover=lambda _: found)


def sockets(spec: NetworkSpec) -> dict[str, str]:
    """Return the socket of each entry."""
    return {
        json.loads(own.schedule.payload)["$celery"]["beat_entry"]: f"{processor.name}.{own.name}"
        for processor in spec.processors
        for own in processor.sockets
        if own.schedule
    }


@pytest.mark.slow
@pytest.mark.parametrize("is_released", [False, True])
@pytest.mark.parametrize("names", [("a", "b", "c"), ("a b", "a.b", "job"), ("job", "b", "c")])
def test_entries_keep_their_sockets_in_any_order_and_company(names, is_released: bool) -> None:
    first = [entry(name) for name in names]
    before = sockets(network(first))
    applied = network([of_release_050(item) for item in first] if is_released else first)
    for entries in permutations([*first, entry("new")], 3):
        changed = network(entries, applied)
        after = sockets(changed)
        is_replacement = is_released and first[0] not in entries  # as if it had been edited
        assert after.pop("new", "celery.new") == ("celery.job" if is_replacement else "celery.new")
        assert after.items() <= before.items()
        assert len(sockets(changed)) == 3
        assert network(entries, changed) == changed


def test_an_edited_entry_keeps_its_socket() -> None:
    applied = network([entry("a"), entry("b")])
    edited = [entry("b", x="a"), entry("a", x="other", every=5)]
    assert sockets(network(edited, applied)) == {"a": "celery.job", "b": "celery.b"}


def test_the_times_distinguish_entries_of_release_050_with_equal_arguments() -> None:
    weekly = entry("weekly", x="same", every=604800)
    found = network([entry("hourly", x="same"), weekly], network([of_release_050(weekly)]))
    assert sockets(found) == {"weekly": "celery.job", "hourly": "celery.hourly"}


def test_an_entry_that_is_only_renamed_keeps_its_socket() -> None:
    assert sockets(network([entry("b", x="a")], network([entry("a")]))) == {"b": "celery.job"}


def test_a_recipe_can_name_the_socket_of_any_new_entry() -> None:
    more = "processors: {celery: {sockets: {a: {overlap: skip}}}}"
    found = network([entry("a"), entry("b")], more=more)
    assert sockets(found) == {"a": "celery.a", "b": "celery.job"}


@pytest.mark.parametrize("change", [{"queue": "mail"}, {"priority": "high"}])
def test_a_pause_follows_its_entry_to_another_socket(change) -> None:
    applied = network([entry("a", paused=True), entry("b")])
    found = network([entry("a", **change), entry("b", **change)], applied)
    assert sockets(found)["a"].endswith(".a")
    owners = (own for processor in found.processors for own in processor.sockets)
    assert [own.name for own in owners if own.schedule and own.schedule.paused] == ["a"]


@pytest.mark.parametrize("names", [["a"], None])
def test_a_paused_entry_is_not_given_to_the_task_of_beat(names: list[str] | None) -> None:
    processors = {
        **PROCESSORS,
        "celery-beat": {"sockets": {"check": {"payload": {"names": names}}}},
    }
    assert with_entries(processors, [], network([entry("a")]).processors, {})
    with pytest.raises(Refused, match='the entry "a" of beat_schedule is paused'):
        with_entries(processors, [], network([entry("a", paused=True)]).processors, {})


@pytest.mark.parametrize(("names", "paused"), [(["a"], {"a"}), (None, {"a", "b"})])
def test_an_entry_stays_paused_when_it_leaves_the_task_of_beat(names, paused) -> None:
    keys = {"task": "flowctl.beat", "every": 10, "payload": {"names": names}, "paused": True}
    before = {**PROCESSORS, "celery-beat": {"sockets": {"check": keys}}}
    applied = parse(RECIPE, folder="/shop", discover=lambda _: Application(before, {}, pytest.fail))

    found = network([entry("a"), entry("b")], applied)
    schedules = [own.schedule for own in found.processors[0].sockets if own.schedule]
    assert len(schedules) == 2
    assert {json.loads(one.payload)["x"] for one in schedules if one.paused} == paused


def exported(found: BeatEntry, socket: str) -> str:
    return f"processors: {json.dumps({found.processor: {'sockets': {socket: found.keys}}})}"


@pytest.mark.parametrize("name", ["billing", "renamed-again"])
@pytest.mark.parametrize("socket", ["invoices", "job"])
def test_an_entry_has_the_socket_whose_payload_names_it(name: str, socket: str) -> None:
    more = exported(entry("billing", x="b"), socket)
    found = network([entry("first"), entry(name, x="b")], more=more)
    assert sum(bool(own.schedule) for own in found.processors[0].sockets) == 2
    assert sockets(found).keys() == {"first", "billing"}
    assert sockets(found)["billing"] == f"celery.{socket}"


def test_a_declared_entry_that_has_moved_to_another_queue_is_refused() -> None:
    with pytest.raises(Refused, match='the entry "a" of beat_schedule would run twice'):
        network([entry("a", queue="mail")], None, exported(entry("a"), "old"))
