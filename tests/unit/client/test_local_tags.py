"""Tags from the senders and inputs of tasks, in a local flow, and their key in recipes."""

import pytest

from flowctl import App
from flowctl.client.local_flow import LocalFlow
from flowctl.errors import RecipeError
from flowctl.model.calls.tags import tags_text
from flowctl.recipe.load.parse import parse

app = App("tagged")


@app.task(tags={"order": "order.id", "sku": "items[0]", "none": "missing", "whole": "items"})
def take(order: dict) -> None:
    pack.options(tags={"by": "take"}).send(order["id"] + 1, "dhl")


@app.task(tags={"order": "number"})
def pack(number: int, carrier: str) -> None:
    pass


def test_a_run_collects_the_tags_of_all_its_calls() -> None:
    with LocalFlow():
        sent = take.options(tags={"shop": "ch"}).send({"id": 7, "items": ["tea"]})
        assert tags_text(sent.trace().tags) == "by=take order=7 order=8 shop=ch sku=tea"


def recipe(tags: str) -> str:
    return f"network: n\nprocessors: {{p: {{source: {{command: cat}}, sockets: {{f: {{tags: {tags}}}}}}}}}"


@pytest.mark.parametrize(
    ("tags", "problem"),
    [
        ("{'a b': id}", "the name of a tag"),
        ("{order: 'a..b'}", "invalid path"),
        (str({f"t{number}": "id" for number in range(11)}), "the limit is 10"),
    ],
)
def test_invalid_tags_of_a_socket_are_reported(tags: str, problem: str) -> None:
    with pytest.raises(RecipeError) as raised:
        parse(recipe(tags))
    assert problem in str(raised.value.problems)
