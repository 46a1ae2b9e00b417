"""The key `webhook` of sockets."""

import pytest

from flowctl.errors import RecipeError
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import parse

RECIPE = """version: 1
network: shop

processors:
  pay:
    source: {path: /srv, module: pay}
    sockets:
      paid: {task: paid, webhook: %s}
"""


@pytest.mark.parametrize(
    ("text", "secrets"),
    [
        ("true", set()),
        ("stripe", {"stripe-webhook"}),
        ("{signature: slack, secret: b, previous_secret: a, tolerance: 1m}", {"a", "b"}),
        ("{delivery_id: .id, headers: [X-Event-Key], raw: true}", set()),
    ],
)
def test_a_webhook_is_exported_as_it_was_written(text: str, secrets: set[str]) -> None:
    spec = parse(RECIPE % text)
    assert dump(spec) == RECIPE % text
    assert (spec.processors[0].all_secrets(), spec.processors[0].secrets()) == (secrets, set())


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("false", "true, or"),
        ("none", "true, or"),
        ("{secret: a}", "requires a signature"),
        ("{signature: github, tolerance: 1m}", "contain no time"),
        ("{headers: [Authorization]}", "is a credential"),
        ("{headers: [X-Gitlab-Token]}", "is a credential"),
        ("{headers: ['a b']}", "invalid name of a header"),
        ("{delivery_id: event.id}", "begins with a dot"),
        ("{delivery_id: .a..b}", "invalid path"),
        ("stripe}\n    track: none\n    labels: {", "recognized by their records"),
    ],
)
def test_a_webhook_that_cannot_work_is_refused(text: str, message: str) -> None:
    with pytest.raises(RecipeError) as caught:
        parse(RECIPE % text)
    assert message in str(caught.value.problems[0])
