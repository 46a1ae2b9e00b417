"""No command changes production while an environment is selected, whatever it names.

The cases are the lines of `tests/options/cases.py`, which cover the tree of commands. They name
the network shop and the IDs of its calls, and run beside a copy that has the same objects.
"""

from collections.abc import Iterator
from hashlib import blake2s

import pytest

import flowctl
from flowctl.base.config.settings import load
from flowctl.cli.frame.effects import Changes
from flowctl.model.cluster.reports import Sample
from flowctl.services.control import open_control
from tests.options import cases, sample
from tests.options.laws import Line, commands
from tests.options.trials import NOW, Outcome, Trials, open_trials
from tests.support import stores

COPY = "shop--pr-1"
SWITCH = "--environment pr-1"
OWN_IDS = {
    id_: blake2s(id_.encode(), digest_size=16).hexdigest()
    for label, id_ in sample.IDS.items()
    if label.startswith("shop")
}
"""The calls of the copy, by the IDs of those of production."""
LINES = [
    text
    for text in dict.fromkeys((*cases.LINES, *cases.LISTINGS))
    if commands()[Line.parse(text).path].effect.changes is not Changes.NOTHING
    or commands()[Line.parse(text).path].effect.is_in_networks
]
_OWN_SOCKETS: list[str] = []
"""The IDs of the sockets of the copy."""

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Trials]:
    with (
        pytest.MonkeyPatch.context() as patch,
        open_trials(tmp_path_factory.mktemp("copy")) as trials,
    ):
        sample.fill(trials)
        for label, id_ in list(sample.IDS.items()):
            if id_ in OWN_IDS:
                patch.setitem(sample.IDS, label.replace("shop", COPY), OWN_IDS[id_])
        with open_control(load(), name="test") as control:
            stores.beat(control.store, "h1", slots=16, version=flowctl.__version__)
        for concurrency in (1, 2):
            (trials.folder / "old.yaml").write_text(sample.RECIPE % ("shop", concurrency, "old"))
            trials.prepare(f"apply old.yaml -y {SWITCH}")
        with open_control(load(), name="test") as control:
            sample._calls(control, COPY)
            control.store.scheduling.sample(
                [Sample(at=NOW, kind="network", object=COPY, metric="traffic", value=9)]
            )
            _OWN_SOCKETS[:] = [socket.id for socket in control.store.flows.sockets(COPY)]
        trials.keep()
        yield trials


def _outside_copy(outcome: Outcome) -> list[str]:
    """Return the changed rows that concern production, or that existed and are not the copy's."""
    marks = ("--pr-1", *OWN_IDS.values(), *_OWN_SOCKETS)
    rows = [row for row in outcome.changed if not row.startswith(("file ", "backup "))]
    foreign = [row for row in rows if not any(mark in row for mark in marks)]
    of_production = ("'shop'", "'shop.", "'shop/", "depot", *sample.IDS.values())
    return [
        row[:200]
        for row in foreign
        if row in outcome.removed or any(mark in row for mark in of_production)
    ]


@pytest.mark.parametrize("text", LINES)
def test_a_line_changes_only_the_copy(run: Trials, text: str) -> None:
    line = Line.parse(text)
    outcome = run(line.text(SWITCH))
    assert _outside_copy(outcome) == []
    if commands()[line.path].effect.is_in_networks:
        assert "depot" not in outcome.out


def test_the_deletion_of_an_environment_leaves_no_row_of_it(run: Trials) -> None:
    outcome = run("delete environment pr-1 --purge -y")
    before = set().union(*run._contents.values())
    marks = ("--pr-1", *OWN_IDS.values(), *_OWN_SOCKETS)
    rows = (row for row in (before - outcome.removed) | outcome.added if ".db" in row[-3:])
    assert outcome.code == 0, outcome.err
    assert [row[:200] for row in rows if any(mark in row for mark in marks)] == []
    assert _outside_copy(outcome) == []


@pytest.mark.parametrize(
    "text",
    [
        "pause app shop",
        "scale shop/price=5",
        "scale price=5 -n shop",
        "delete app/shop --purge -y",
        "restore shop@1 -y",
        "queue move shop.till.do shop.till.all",
        "errors retry --all -y",
        "secret set shop/key < url.txt",
        "library insert entry --into shop --as other",
        "rename network shop new",
        "token add new",
        "token add new --task shop/price.do",
    ],
)
def test_the_names_of_production_mean_the_copy(run: Trials, text: str) -> None:
    outcome = run(Line.parse(text).text(SWITCH))
    assert outcome.code == 0, outcome.err
    assert any("--pr-1" in row for row in outcome.added)
