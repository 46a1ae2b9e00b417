"""What arrives between a `Flow`, functions without `typed`, and the tasks of the library."""

import json
from collections import Counter
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

from flowctl import App, LocalFlow
from flowctl.client.values import payload, value_of
from flowctl.errors import InvalidInput
from flowctl.model.calls.messages import Payload, SendOptions
from flowctl.model.calls.values import Value
from flowctl.model.networks.library import BUILT_IN
from flowctl.portable.formats.masked_originals import ORIGINAL, pack
from flowctl.portable.formats.references import HAS_MARKS, json_reference
from flowctl.services.editing.library import builtin
from tests.support.typed_values import described

LONG = "1.123456789012345678901"
CODE = """
from collections import defaultdict

class Reply(dict):
    def __init__(self, **members):
        super().__init__(members)
        self.status = 200

def echo(value): return value
def see(value): return repr(value)
def checked(value): return repr(value)
def together(values): return [(value, len(values)) for value in values]
def pair(first, second): return first, second
def each(values): yield from values
def fill(value, plugs): plugs["see"] = (value,)
def make(text): return eval(text)
"""
PLAIN = {
    "network": "plain",
    "processors": {
        "p": {
            "source": {"code": CODE},
            "sockets": {
                **{name: name for name in ("echo", "see", "pair", "each", "fill", "make")},
                "checked": {"task": "checked", "schema": {"type": "array", "maxItems": 2}},
                "together": {"task": "together", "batch": {"size": 2}},
            },
        }
    },
    "plugs": [
        "p.echo -> p.see",
        "p.each -> p.see",
        {"name": "see", "from": "p.fill", "to": "p.see"},
    ],
}
TYPED_CODE = """
from decimal import Decimal

def see(price: Decimal) -> str: return repr(price)
"""
app = App("mixed")


@app.task
def anything(value: Any) -> Any:
    return value


@app.task
def declared() -> tuple[Decimal, int]:
    return Decimal("1.50"), 2


def load(flow: LocalFlow, recipe: dict[str, Any], folder: Path) -> None:
    file = folder / "recipe.yaml"
    file.write_text(json.dumps(recipe))
    flow.load(file)


@pytest.fixture
def flow(tmp_path: Path) -> Iterator[LocalFlow]:
    with LocalFlow() as flow:
        load(flow, PLAIN, tmp_path)
        yield flow


@pytest.mark.slow
def test_collections_keep_their_types_along_each_way(flow: LocalFlow) -> None:
    values = [(1, 2), {"at": (), "rows": [(1, "a")]}, Counter("aa"), ("a" * 2**21, [(1,)])]
    for value in values:
        assert described(flow.send("p.echo", value).result()) == described(value)
        assert described(flow.send("p.together", value).result()) == described((value, 1))
        both = flow.send("p.pair", {"first": value, "second": 0}, named=True)
        assert described(both.result()) == described((value, 0))

    flow.send("p.each", [(3,)])
    flow.send("p.fill", 4)
    assert flow.results("p.see") == list(map(repr, [*values, (3,), (4,)]))
    assert flow.send("p.checked", (1, 2)).result() == "(1, 2)"


@pytest.mark.slow
def test_a_result_keeps_its_keys_or_fails(flow: LocalFlow) -> None:
    assert flow.send("p.make", "{7: {None: 1}}").result() == {7: {None: 1}}
    assert flow.send("p.make", "Reply(at=(1,))").result() == {"at": (1,)}
    assert flow.send("p.make", "defaultdict(lambda: 1, a=2)").result() == {"a": 2}

    refused = ["{1: 1, '1': 2}", "({1},)", "(lambda a: a.extend([a] * 9) or a)([])"]
    for text in refused:
        flow.send("p.make", text)
    assert [call.failure and call.failure.type for call in flow.failures()] == ["result"] * 3


def test_a_send_refuses_what_json_lacks_also_inside_a_tuple() -> None:
    for value in [({1},), ({1: "one"},), (float("nan"),), [(float("nan"),)]]:
        with pytest.raises(InvalidInput):
            payload(value)


@pytest.mark.slow
def test_a_caller_by_name_gets_the_json_of_an_annotated_result_in_any_app() -> None:
    with LocalFlow() as flow:
        anything.call((Decimal("1.50"), 2))
        assert (declared.s() | anything).call() == (Decimal("1.50"), 2)

        assert flow.results("tasks.anything") == [(Decimal("1.50"), 2)] * 2
        assert flow.results("tasks.declared") == [["1.50", 2]]


def test_a_caller_by_name_gets_the_json_of_a_class_that_it_lacks() -> None:
    body = json.dumps({"a": 1, "$flowctl_unset": ['{"type":"dict","class":"absent:Row"}']})
    assert value_of(Value(body.encode())) == {"a": 1}


def test_a_stored_value_with_an_unmasked_failure_is_not_shown_as_it_is() -> None:
    stored = json.dumps([{"type": "***", ORIGINAL: pack({"type": "secret"})}]).encode()
    reference = json_reference("0" * 32, stored)

    assert reference[HAS_MARKS]
    assert json_reference("1" * 32, json.dumps([reference]).encode())[HAS_MARKS]


def test_all_entries_that_come_with_flowctl_are_known_by_name() -> None:
    assert {entry.name for entry in builtin()} == BUILT_IN


def inserted(name: str, **env: str) -> dict[str, Any]:
    entry = next(entry for entry in builtin() if entry.name == name)
    return {
        "source": {"code": entry.recipe.processors[0].source.code},
        "library": f"{name}/{name}@{entry.version}",
        "sockets": {"read": {"task": "read", "stream": True}, "write": "write"},
        "env": env,
    }


@pytest.mark.slow
def test_the_library_keeps_all_digits_and_takes_a_tuple_as_a_list(tmp_path: Path) -> None:
    source, copy, table = (tmp_path / name for name in ("in.jsonl", "out.jsonl", "out.csv"))
    source.write_text(f"{LONG}\n0.5\n")
    processors = {
        "lines": inserted("json-lines", JSONL_FILE=str(copy)),
        "csv": inserted("csv-files", CSV_FILE=str(table)),
        "p": {"source": {"code": TYPED_CODE}, "typed": True, "sockets": {"see": "see"}},
    }
    plugs = ["lines.read -> p.see", "lines.read -> lines.write"]

    with LocalFlow() as flow:
        load(flow, {"network": "files", "processors": processors, "plugs": plugs}, tmp_path)
        flow.send("lines.read", str(source))
        assert flow.results("p.see") == [f"Decimal('{LONG}')", "Decimal('0.5')"]
        assert copy.read_text() == source.read_text()

        flow.send("csv.write", ({"price": 1},))
        source.write_text(f'{{"price": {LONG}}}')
        flow._send(flow._socket("csv.write"), Payload(source.read_bytes()), SendOptions())
        assert table.read_text().split() == ["price", "1", LONG]
