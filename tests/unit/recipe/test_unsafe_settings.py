"""Settings that can give a wrong result or status: their keys, and the warnings about them."""

import msgspec
import pytest

from flowctl.base import decoding
from flowctl.errors import RecipeError
from flowctl.features.editor.rules.form import Setting, with_settings
from flowctl.model.networks.flow import Join, NetworkSpec, OnFailure
from flowctl.recipe.changes.diff import diff
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import parse
from flowctl.recipe.load.unsafe_settings import setting_warnings

PLUG = ("plugs", "p.b-p.c")
JOIN = ("processors", "p", "sockets", "j", "join")


def network(*plugs: str, join: str = "") -> NetworkSpec:
    return parse(f"""
network: n
processors:
  p:
    source: {{command: cat}}
    sockets: {{a: {{}}, b: {{}}, c: {{}}, d: {{}}, j: {{{join}}}}}
plugs: [{", ".join(plugs)}]
""")


def gather(keys: str) -> NetworkSpec:
    return network("p.a -> p.b", f"{{from: p.b, to: p.c, {keys}}}")


def arguments(**sources: str) -> list[str]:
    return [f"{{from: p.{source}, to: p.j, argument: {name}}}" for name, source in sources.items()]


@pytest.mark.parametrize("choice", OnFailure)
def test_on_failure_is_read_and_written(choice: OnFailure) -> None:
    spec = gather(f"gather: p.a, on_failure: {choice}")
    assert spec.plugs[1].on_failure is choice
    assert parse(dump(spec)) == spec
    assert setting_warnings(spec) == []


def test_on_failure_needs_gather() -> None:
    with pytest.raises(RecipeError) as raised:
        gather("on_failure: wait")
    (problem,) = raised.value.problems
    assert (problem.path, problem.message) == ("plugs[1].on_failure", "on_failure needs gather")


def test_no_value_of_track_is_reported() -> None:
    spec = parse("""
network: n
processors:
  orders: {source: {command: cat}, sockets: {a: {}}}
  views: {source: {command: cat}, sockets: {a: {}}, track: errors}
  clicks: {source: {command: cat}, sockets: {a: {}}, track: none}
""")
    assert setting_warnings(spec) == []


def test_gather_without_a_choice_is_reported() -> None:
    (warning,) = setting_warnings(gather("gather: p.a"))
    assert warning.startswith("plug p.b-p.c gathers without `on_failure`")
    assert "add `on_failure: wait`" in warning


def test_join_of_a_part_of_a_fork_is_reported_unless_it_has_a_rule() -> None:
    plugs = ["p.a -> p.b", "p.a -> p.c", *arguments(x="b", y="c", z="d")]
    for join in ("", "join: {timeout: 1m}"):
        (warning,) = setting_warnings(network(*plugs, join=join))
        assert (
            "p.j pairs its values in the order of arrival: p.a leads to x, y, but not to z"
            in warning
        )
    for rule in ("zip", "latest", "{by: run}", "{by: id}"):
        assert setting_warnings(network(*plugs, join=f"join: {rule}")) == []


def test_plugs_of_wait_all_count_as_arguments() -> None:
    plugs = ["p.a -> p.b", "p.a -> p.j", "p.b -> p.j", "p.d -> p.j"]
    (warning,) = setting_warnings(network(*plugs, join="wait: all"))
    assert "but not to p.d-p.j" in warning
    assert setting_warnings(network(*plugs)) == []


@pytest.mark.parametrize(
    "forks", [[], ["p.a -> p.b", "p.a -> p.c", "p.d -> p.a"]], ids=["no fork", "nested forks"]
)
def test_join_of_a_whole_fork_or_of_none_is_not_reported(forks: list[str]) -> None:
    assert setting_warnings(network(*forks, *arguments(x="b", y="c", z="d"))) == []


def test_form_chooses_waiting_for_a_new_gather_only() -> None:
    gathering = with_settings(gather("delay: 1s"), [Setting((*PLUG, "gather"), "p.a")])
    assert gathering.plugs[1].on_failure is OnFailure.WAIT
    assert with_settings(gathering, [Setting((*PLUG, "gather"))]) == gather("delay: 1s")
    present = with_settings(gather("gather: p.a"), [Setting((*PLUG, "gather"), "p.b")])
    assert present.plugs[1].on_failure is None


def test_form_sets_zip_only_when_it_is_chosen() -> None:
    def join_after(join: str, *settings: Setting) -> Join:
        return with_settings(network(join=join), settings).processors[0].sockets[-1].join

    assert join_after("", Setting((*JOIN, "timeout"), "1m")) == Join(timeout=60.0)
    assert join_after("join: {by: run}", Setting((*JOIN, "by"))) == Join()
    assert join_after("", Setting((*JOIN, "mode"), "zip")) == Join(by_arrival=True)
    assert join_after("join: zip", Setting((*JOIN, "mode"))) == Join()


def test_spec_stored_without_the_new_fields_equals_its_recipe() -> None:
    spec = network(
        "p.a -> p.b", "{from: p.b, to: p.c, gather: p.a}", join="join: {mode: zip, by: run}"
    )
    stored = msgspec.json.encode(spec)
    for field in (b',"on_failure":null', b',"by_arrival":false'):
        assert field in stored
        stored = stored.replace(field, b"")
    assert diff(decoding.decode(stored, NetworkSpec), spec).is_empty


@pytest.mark.parametrize(("argument", "count"), [("x", 1), ("y", 0)])
def test_two_lists_of_one_generator_for_one_input_are_warned_of(argument, count):
    gather = "{{from: p.{}, to: p.j, gather: p.a, on_failure: wait, argument: {}}}"
    spec = network("p.a -> p.b", gather.format("a", "x"), gather.format("b", argument))
    assert sum("once for each of their lists" in text for text in setting_warnings(spec)) == count
