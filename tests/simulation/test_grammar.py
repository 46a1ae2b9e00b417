"""The grammar draws every recipe key that affects messages, and every form of composition."""

from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.recipe.syntax.kinds import Forms, ListOf, MapOf, RecordKind
from flowctl.recipe.syntax.schema import RECIPE
from tests.simulation import disturbances
from tests.simulation.composition_forms import FORMS, forms_of, most_features
from tests.simulation.grammar import draw
from tests.simulation.recipes import SIMULATED, Layout, documents
from tests.simulation.series import SERIES

pytestmark = pytest.mark.slow
FLOWS = 400

NOT_DRAWN = {
    "does not affect messages": """
        version description variables pages processors.description processors.group processors.library
        processors.sockets.pure processors.sockets.link processors.sockets.ready_by""",
    "selects the code or its environment": """
        source env env_file processors.env processors.env_file
        processors.requirements processors.python processors.container""",
    "selects where workers run, and how many": """
        strategy agents nodes deployments processors.labels processors.host processors.resources
        processors.scale processors.idle_after processors.enabled processors.canary
        processors.fork_executors processors.replace_after""",
    "makes a function fail, as the drawn failures do": "processors.memory",
    "is another name or form of a drawn key": """
        processors.open_sockets processors.sockets.csv processors.sockets.url
        processors.sockets.celery_queue""",
    "only replaces the input in records and failures": "processors.sockets.hide_input",
    "is drawn by the kind `events`": "processors.sockets.named_by",
    "has the drawn histories of test_periods.py": "processors.sockets.period processors.sockets.after",
    "only wraps the result": "processors.sockets.with_approver",
    "acts only on a result of None, which no drawn function returns": "plugs.none_as_default",
    "starts a run from outside, as the drawn sends do": "processors.sockets.webhook processors.sockets.at",
    "acts only after an outage of the scheduler": "processors.sockets.catchup",
    "makes a call fail only in a loop that is longer than the drawn ones": "processors.sockets.max_rounds",
    "can only have its default in a limit": "processors.sockets.limit.rate.scope",
}
"""Keys without a rule in the grammar, by the reason; the keys below them are included."""


def keys(kind, path="") -> Iterator[str]:
    match kind:
        case RecordKind():
            for key in kind.keys:
                yield f"{path}{key.name}"
                yield from keys(key.kind, f"{path}{key.name}.")
        case ListOf():
            yield from keys(kind.item, path)
        case MapOf():
            yield from keys(kind.value, path)
        case Forms():
            yield from keys(kind.long, path)


def used_keys(kind, value, path="") -> Iterator[str]:
    match kind, value:
        case RecordKind(), dict():
            for key in kind.keys:
                if key.name in value:
                    yield f"{path}{key.name}"
                    yield from used_keys(key.kind, value[key.name], f"{path}{key.name}.")
        case ListOf(), list():
            for item in value:
                yield from used_keys(kind.item, item, path)
        case MapOf(), dict():
            for item in value.values():
                yield from used_keys(kind.value, item, path)
        case Forms(), _:
            yield from used_keys(kind.long, value, path)


@pytest.fixture(scope="module")
def flows():
    return list(map(draw, range(FLOWS)))


def test_the_tested_seeds_run_each_form_of_composition(flows):
    forms = [forms_of(flow) for flow in flows[:250]]
    counts = Counter(form for own in forms for form in own)
    assert [form for form in FORMS if counts[form] < 2] == []
    assert 110 <= sum(map(bool, forms)) <= 150
    assert len(set().union(*forms[:25])) > len(FORMS) * 2 / 3


def test_each_recipe_key_is_drawn_or_has_a_reason(flows):
    layout = Layout(Path(), SIMULATED)
    extended = list(map(SERIES["extensions"], range(20)))
    extended += map(SERIES["single-starts"], range(3))
    recipes = [own for flow in flows + extended for own in documents([flow], layout).values()]
    drawn = {key for recipe in recipes for key in used_keys(RECIPE, recipe)}
    exempt = {key for names in NOT_DRAWN.values() for key in names.split()}
    known = set(keys(RECIPE))
    below = {key for key in known if any(key.startswith(f"{name}.") for name in exempt)}
    assert known - below - drawn == exempt


@pytest.mark.parametrize("kind", [kind for kind in SERIES if kind.startswith("combined")])
def test_handlers_deadlines_limits_and_keys_meet_in_combined_flows(kind):
    flows = list(map(SERIES[kind], range(40)))
    counts = list(map(most_features, flows))
    for features, least in ((2, 0.85), (3, 0.6), (4, 0.25)):
        assert sum(count >= features for count in counts) >= least * len(flows)
    limits = [node.keys.get("limit", {}) for flow in flows for node in flow.nodes.values()]
    assert sum("covers" in limit for limit in limits) >= 0.15 * len(flows)
    names = {name for flow in flows for _, name in flow.disturbances}
    assert names == (set(disturbances.NAMES) if "disturb" in kind else set())
