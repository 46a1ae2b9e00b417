"""`resources` of processors in recipes, and as options."""

from typing import Any

import pytest
from msgspec import structs

from flowctl.cli.frame.options import with_given
from flowctl.errors import InvalidInput, RecipeError
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.networks.reservations import Reservation
from flowctl.recipe.changes.diff import diff
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import parse
from tests.support.fleets import SOURCE

GIB = 2**30
TEXT = """
version: 1
network: shop
processors:
  load: {source: {code: "def f(x): return x"}, sockets: {f: f}, memory: 512M}
  train:
    source: {code: "def f(x): return x"}
    sockets: {f: f}
    resources: {memory: 2GB, gpu: 1}
"""


@pytest.mark.parametrize("size", ["2GB", "2G", "2GiB", "2048M", "2147483648"])
def test_sizes_are_written_as_people_write_them(size: str) -> None:
    spec = parse(TEXT.replace("2GB", size))
    load, train = spec.processors
    assert (load.memory, load.resources) == (GIB // 2, Reservation())
    assert (train.memory, train.resources) == (0, Reservation(memory=2 * GIB, gpu=1))
    assert parse(dump(spec)) == spec
    assert "resources: {memory: 2G, gpu: 1}" in dump(spec)


def test_only_other_gpus_need_new_executors() -> None:
    spec = parse(TEXT)
    load, train = spec.processors

    def change(**changes: int) -> tuple[tuple[str, ...], bool]:
        changed = structs.replace(train, resources=structs.replace(train.resources, **changes))
        (found,) = diff(spec, structs.replace(spec, processors=(load, changed))).changes
        return found.fields, found.restarts

    assert change(memory=GIB) == (("resources",), False)
    assert change(gpu=2) == (("resources",), True)


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ("resources: {gpu: -1}", "gpu"),
        ("resources: {gpu: 0.5}", "gpu"),
        ("resources: {memory: much}", "a size such as 512M"),
        ("resources: {gpus: 1}", 'did you mean "gpu"'),
        ("gpus: 1", 'did you mean "resources: {gpu: ...}"'),
    ],
)
def test_invalid_resources(given: str, message: str) -> None:
    with pytest.raises(RecipeError) as raised:
        parse(TEXT.replace("resources: {memory: 2GB, gpu: 1}", given))
    assert message in str(raised.value.problems[0])


def test_options_change_single_reservations() -> None:
    spec = ProcessorSpec(name="train", source=SOURCE, resources=Reservation(gpu=1))

    def reservation(**given: Any) -> Reservation:
        return with_given(spec, given).resources

    assert reservation() == Reservation(gpu=1)
    assert reservation(resources_memory="2GB") == Reservation(memory=2 * GIB, gpu=1)
    assert reservation(resources_memory="0", resources_gpu=0) == Reservation()
    with pytest.raises(InvalidInput, match='--reserve-memory: invalid size "much"'):
        reservation(resources_memory="much")
