"""Values that users write as JSON arrive with all their digits, from the shell and over HTTP."""

import json
from collections.abc import Iterator
from contextlib import chdir
from decimal import Decimal
from types import ModuleType
from typing import Any, NamedTuple

import pytest
from hypothesis import given, settings

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.states import CallStatus
from tests.support.api import Api
from tests.support.cluster import Cluster, until
from tests.support.ways import values_of, ways_module

KINDS = ["optional", "text", "number", "amount", "pair", "mapping", "record"]
PLAIN_KINDS = KINDS[:6]
"""Those whose JSON says everything; that of a time has only the offset of its zone."""
LONG = "1.123456789012345678901"
RECIPE = f"""
version: 1
network: digits
processors:
  program:
    source: {{command: [cat]}}
    sockets: {{copy: {{every: 1d, payload: {{amount: {LONG}}}}}}}
"""


class Stage(NamedTuple):
    cluster: Cluster
    api: Api
    ways: ModuleType
    token: str

    def post(self, task: str, text: str) -> Any:
        path = f"/v1/networks/ways/sockets/tasks.{task}"
        headers = {"Content-Type": "application/json"}
        response = self.api("POST", path, self.token, data=text.encode(), headers=headers)
        response.raise_for_status()
        return response.json()

    def call(self, task: str, text: str) -> Any:
        return json.loads(self.cluster.flowctl("call", f"ways/tasks.{task}", "-", stdin=text))


@pytest.fixture(scope="module")
def stage(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stage]:
    folder = tmp_path_factory.mktemp("ways")
    with ways_module(folder, KINDS, is_local=False) as ways:
        with chdir(folder):
            cluster.flowctl("apply", "ways:app", "--wait", "-y")
        token = cluster.flowctl("token", "add", "ways", "--role", "operator").strip()
        api = Api(cluster)
        yield Stage(cluster, api, ways, token)
        api.stop()


@pytest.mark.parametrize("kind", PLAIN_KINDS)
def test_the_json_of_a_value_arrives_as_that_value(stage: Stage, kind: str) -> None:
    see = getattr(stage.ways, f"see_{kind}")

    @settings(max_examples=4, derandomize=True, deadline=None)
    @given(values_of(kind, stage.ways))
    def check(value: Any) -> None:
        text = json.dumps(see.signature.dump((value,), {})["value"])
        expected = stage.ways.describe(value)
        assert (stage.post(see.name, text), stage.call(see.name, text)) == (expected, expected)

    check()


@pytest.mark.parametrize("kind", ["amount", "record"])
def test_a_number_reaches_a_decimal_with_all_its_digits(stage: Stage, kind: str) -> None:
    for number in (LONG, "19.90", "1E-400", "123456789012345678901234567890"):
        text = (
            number if kind == "amount" else f'{{"total": {number}, "due": "2030-01-31T12:00:00"}}'
        )
        assert repr(Decimal(number)) in stage.post(f"see_{kind}", text)
    assert repr(Decimal(number)) in stage.call(f"see_{kind}", text)


def test_other_types_get_a_plain_float_and_no_rounded_integer(stage: Stage) -> None:
    assert stage.call("see_number", LONG) == repr(float(LONG))
    refused = stage.cluster.invoke("call", "ways/tasks.see_optional", "9007199254740993.0")
    assert "expected int" in refused.stderr


def test_null_is_a_value_only_if_it_is_written(stage: Stage) -> None:
    assert stage.call("see_optional", "null") == stage.post("see_optional", "null") == "None"
    assert stage.post("see_optional", "") == stage.call("see_text", "null") == "'default'"
    assert json.loads(stage.cluster.flowctl("call", "ways/tasks.see_optional")) == "'default'"


def test_a_recipe_a_program_and_each_output_keep_the_digits(stage: Stage, tmp_path) -> None:
    cluster = stage.cluster
    recipe = tmp_path / "digits.yaml"
    recipe.write_text(RECIPE)
    cluster.flowctl("apply", str(recipe), "--wait", "-y")
    assert f"amount: {LONG}" in cluster.flowctl("export", "digits")

    cluster.flowctl("schedule", "fire", "digits/program.copy")
    with cluster.control() as control:
        finished = CallFilter(network="digits", status=(CallStatus.FINISHED,))
        (call,) = until(lambda: control.store.traffic.calls.page(finished)[0], "the call ends")

    for form, text in {"json": f'"amount": {LONG}', "yaml": f"amount: {LONG}", "csv": LONG}.items():
        assert text in cluster.flowctl("result", call.id, "-o", form)
