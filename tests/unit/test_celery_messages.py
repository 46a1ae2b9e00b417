"""What recipes and field paths make of the calls of Celery's tasks."""

import json

import pytest

from flowctl.errors import RecipeError
from flowctl.model.calls.field_paths import find
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.values import Value
from flowctl.portable.celery.messages import pack_arguments
from flowctl.recipe.load.parse import parse


@pytest.mark.parametrize("path", ["id", "order.id"])
def test_the_name_of_a_single_argument_is_optional_in_a_path(path: str) -> None:
    body = json.dumps(pack_arguments([{"id": 7}], {}, ["order"], {"task": "ship"}))
    assert find(path, Value(body.encode(), ARGUMENTS)) == 7


@pytest.mark.parametrize("key", ["batch: {size: 2}", "stream: true"])
def test_a_task_takes_no_batches_and_does_not_stream(key: str) -> None:
    source = "{path: /shop, celery: 'shop:app'}"
    with pytest.raises(RecipeError) as raised:
        parse(f"network: a\nprocessors: {{b: {{source: {source}, sockets: {{c: {{{key}}}}}}}}}")
    assert "a task of Celery or Django" in raised.value.problems[0].message
