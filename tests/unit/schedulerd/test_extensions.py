"""Strategies and policies of installed packages, in real processes; above all faulty ones."""

import pytest
from msgspec.structs import replace

from flowctl.base.system.backoff import Backoff
from flowctl.errors import RecipeError
from flowctl.extensions import Host, Load, PlacementRequest, process
from flowctl.extensions.kinds import CHECK, FACTS, POLICY, STRATEGY
from flowctl.extensions.process import ExtensionFailed, ExtensionProcess
from flowctl.features.alerts.services import alerts
from flowctl.features.monitoring.jobs.alerts import AlertMonitor
from flowctl.features.monitoring.jobs.event_adaptors import Adaptors
from flowctl.features.monitoring.services import checks, why
from flowctl.model.networks.limits import Scale
from flowctl.recipe.changes.diff import diff
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.leader.snapshot import SnapshotReader
from flowctl.services.networks import recipe_reading, recipes
from schedulerd.fleet import extensions
from schedulerd.fleet.autoscale import Autoscaler
from schedulerd.fleet.planner import Planner
from schedulerd.policy import Policy
from tests.support.cluster import until
from tests.support.extension_packages import install

CODE = """
import ctypes, os, pathlib, resource, sys

def evaluate(load):
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    return eval(load.options["do"])

def spin():
    while True:
        pass

def last(request):
    if pathlib.Path(__file__).with_name("broken").exists():
        return {"h1": 99}
    return {request.hosts[-1].name: 1} if not request.hosts[-1].executors else {}
"""
REQUEST = PlacementRequest(
    network="shop", processor="parse", executors=2,
    hosts=(Host(name="h1", slots=4, free_slots=3, room=3), Host(name="h2", slots=1, free_slots=0, room=0)),
)  # fmt: skip


@pytest.fixture
def site(tmp_path, monkeypatch):
    folder = tmp_path / "site"
    policies = {"evaluate": "one:evaluate", "twice": "one:evaluate", "absent": "nowhere:f"}
    strategies = {"Last": "one:last", "balanced": "one:last"}
    install(folder, "one", CODE, {POLICY.group: policies, STRATEGY.group: strategies})
    install(folder, "two", "exit(4)", {POLICY.group: {"twice": "two:f", "exits": "two:f"}})
    install(folder, "damaged", "", {})
    (folder / "damaged-1.0.dist-info" / "entry_points.txt").write_text("[group]\nno sign")
    monkeypatch.setenv("PYTHONPATH", str(folder))
    monkeypatch.syspath_prepend(folder)
    monkeypatch.setattr(process, "RESTARTS", Backoff(0.0, 0.0))
    monkeypatch.setattr(process, "IMPORT_TIMEOUT", 180.0)
    monkeypatch.setattr(process, "CALL_TIMEOUT", 180.0)
    return folder


def cause_of(extension, expression):
    with pytest.raises(ExtensionFailed) as caught:
        extension.call(Load(options={"do": expression}))
    return str(caught.value)


def test_errors_and_invalid_results_leave_the_process_usable(site):
    extension = ExtensionProcess(POLICY, "evaluate")
    assert extension.is_ready(wait=180)
    causes = {
        "1 / 0": "raised ZeroDivisionError: division by zero",
        "sys.exit(3)": "raised SystemExit: 3",
        "sys.exit('\\x1b[31mred\\ud800\\nmore')": "raised SystemExit: red·",
        "input()": "raised EOFError: EOF when reading a line",
        "-1": "returned -1, expected a whole number, 0 or more",
        "True": "returned True, expected a whole number, 0 or more",
        "float('nan')": "returned nan",
        "object()": "returned an invalid value of type object",
    }
    assert {expression: cause_of(extension, expression) for expression in causes} == causes
    load = Load(options={"do": "print('{}') or load.options.clear() or 7"})
    assert (extension.call(load), len(load.options)) == (7, 1)


def test_a_check_may_name_a_file_that_is_not_utf8(site):
    code = "def check(): return 'cannot read \\udcff.log'"
    install(site, "disks", code, {CHECK.group: {"disks": "disks:check"}})
    extension = ExtensionProcess(CHECK, "disks")
    assert extension.is_ready(wait=180)
    assert extension.call() == "cannot read ?.log"


@pytest.mark.slow
def test_a_process_that_ends_or_hangs_is_replaced(site, monkeypatch):
    extension = ExtensionProcess(POLICY, "evaluate")
    for expression, cause in (
        ("os._exit(9)", "ended its process with exit code 9"),
        ("ctypes.string_at(0)", "crashed: Segmentation fault"),
        ("'x' * 2**21", "returned more than 1 MiB"),
        ("spin()", "did not return within 100ms"),
    ):
        assert extension.is_ready(wait=180)
        monkeypatch.setattr(process, "CALL_TIMEOUT", 0.1 if expression == "spin()" else 180.0)
        assert cause_of(extension, expression) == cause


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "cause"),
    [
        ("missing", "is not installed"),
        ("absent", "cannot be imported: ModuleNotFoundError: No module named 'nowhere'"),
        ("exits", "cannot be imported: SystemExit: 4"),
        ("twice", 'cannot be loaded: several packages define the scaling policy "twice": one, two'),
    ],
)
def test_an_extension_that_cannot_be_loaded(site, name, cause):
    with pytest.raises(ExtensionFailed) as caught:
        ExtensionProcess(POLICY, name).is_ready(wait=180)
    assert str(caught.value) == cause


@pytest.mark.parametrize(
    ("kind", "result", "cause"),
    [
        (STRATEGY, ["h1"], "expected numbers of executors by host name"),
        (STRATEGY, {"h1": -1}, "expected numbers of executors by host name"),
        (STRATEGY, {"h9": 1}, "not among the allowed hosts"),
        (STRATEGY, {"h2": 1}, "on h2, which has room for 0"),
        (STRATEGY, {"h1": 3}, "placed 3 executors instead of 2"),
        (FACTS, {"a b": "c"}, "expected a label"),
        (FACTS, {"a": "\x1b[2J"}, "a short line of text for a"),
        (FACTS, {"a": None}, "a short line of text for a"),
        (CHECK, False, "expected None, or the reason"),
    ],
)
def test_invalid_results(kind, result, cause):
    with pytest.raises(ValueError, match=cause):
        kind.accept(result, REQUEST)


def choose(control, strategy):
    spec, revision = recipes.present(control, "shop")
    control.store.flows.apply(diff(spec, replace(spec, strategy=strategy)), expect=revision)


def problems(control):
    return [item.text for item in checks.run(checks.observe(control)) if item.check == "extensions"]


def placed(control):
    return {item.agent: item.concurrency for item in control.store.fleet.deployments()}


SHADOWED = 'an installed placement strategy is ignored: "balanced" is the name of a built-in one'


def test_a_strategy_decides_and_may_leave_executors_pending(site, control, declare, beat, term):
    beat("h1"), beat("h2"), declare(parse={"concurrency": 2}), choose(control, "LAST")
    planner = Planner(control, Policy(), term, observe=False)
    until(lambda: planner.look().placed, "the strategy is imported")
    assert 'placement strategy "last" chose no host for 1 executor' in planner.look().sentence
    assert (placed(control), problems(control)) == ({"h2": 1}, [SHADOWED])


@pytest.mark.slow
def test_a_faulty_strategy_is_replaced_and_reported_until_it_works(
    site, control, clock, declare, beat, term
):
    (site / "broken").touch()
    beat("h1"), beat("h2"), declare(parse={"concurrency": 2}), choose(control, "LAST")
    planner = Planner(control, Policy(), term, observe=False)
    until(lambda: planner.look().placed, "the strategy is imported")
    text = 'placement strategy "last" of shop/parse placed 99 executors on h1, which has room for 4'
    text += '; "balanced" is used instead'
    assert (placed(control), problems(control)) == ({"h1": 1, "h2": 1}, [text, SHADOWED])
    assert text in [finding.text for finding in why.why(control, "shop/parse")[1]]
    snapshots = SnapshotReader(control, FlowCache(control))
    AlertMonitor(control, snapshots, Adaptors(control, term), term).run(clock.now())
    raised = [(alert.name, alert.sentence) for alert in alerts.list_alerts(control)]
    assert raised == [("extension-faulty:strategy.last", text)]

    (site / "broken").unlink()
    clock.pass_(extensions.RETRY_AFTER)
    beat("h1"), beat("h2"), planner.look()
    assert problems(control) == [SHADOWED]


def test_a_policy_that_fails_for_one_processor_serves_the_others(site, control, declare, term):
    def scaled(expression):
        scale = Scale(max=5, cooldown=0, policy="evaluate", options={"do": expression})
        return {"concurrency": 2, "scale": scale}

    declare(good=scaled("10 ** 30"), wrong=scaled("[][0]"))
    reporter = extensions.ExtensionReporter(control, term)
    scaler = Autoscaler(control, FlowCache(control), policies=reporter.policies)

    def concurrencies():
        scaler.run()
        return [item.spec.concurrency for item in control.store.flows.processors()]

    until(lambda: concurrencies() == [5, 0], "both are scaled")
    reporter.record()
    text = 'scaling policy "evaluate" of shop/wrong raised IndexError: list index out of range'
    assert problems(control) == [text + '; "backlog" is used instead', SHADOWED]


def test_with_a_slow_extension_all_processors_get_their_turn(site, clock, monkeypatch):
    monkeypatch.setattr(ExtensionProcess, "is_ready", lambda _: True)
    monkeypatch.setattr(ExtensionProcess, "call", lambda *_: clock.pass_(1.5) or 1)
    policies, turns = extensions.Extensions(POLICY, clock), []
    for _ in range(3):
        policies.begin({("shop", name): "slow" for name in "abc"})
        loads = [Load(network="shop", processor=name) for name in "abc"]
        turns.append("".join(load.processor for load in loads if policies.call("slow", load)))
    assert turns == ["ab", "c", "ab"]


def plan(control, **values):
    return recipes.plan(
        control, recipe_reading.from_values({"network": "shop", **values}, "shop.yaml")
    )


def with_scale(**scale):
    source = {"code": "def f(): pass"}
    return {"parse": {"source": source, "scale": scale, "sockets": {"f": "f"}}}


def test_names_are_checked_when_a_recipe_is_planned(site, control, term):
    extensions.ExtensionReporter(control, term).record()
    assert plan(control, strategy="Last", processors=with_scale(policy="cpu", target=50))
    with pytest.raises(RecipeError) as caught:
        plan(control, strategy="lats", processors=with_scale(policy="cpus"))
    assert list(map(str, caught.value.problems)) == [
        'strategy: the scheduler has no placement strategy "lats" (did you mean "last"?)',
        'processors.parse.scale.policy: the scheduler has no scaling policy "cpus" (did you mean "cpu"?)',
    ]


@pytest.mark.parametrize(
    ("scale", "message"),
    [
        ({"target": 50}, "the policy backlog has no target"),
        ({"policy": "cpu", "target": 0.7}, "expected 1 to 90 percent of one core, got 0.7"),
        ({"policy": "cpu", "options": {"target": "5"}}, "the policy cpu has no options"),
    ],
)
def test_keys_that_a_policy_would_ignore_are_refused(control, scale, message):
    with pytest.raises(RecipeError) as caught:
        plan(control, processors=with_scale(**scale))
    assert [problem.message for problem in caught.value.problems] == [message]


def test_a_policy_is_stored_with_its_scale(control, declare):
    declare(parse={"scale": Scale(max=3, policy="cpu")})
    assert control.store.flows.processor("parse", "shop").spec.scale == Scale(max=3, policy="cpu")
