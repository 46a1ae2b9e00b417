"""Comments of recipes: which object they explain, and where an export writes them."""

from msgspec.structs import replace

from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.kept_comments import with_comments
from flowctl.recipe.load.parse import parse
from flowctl.recipe.load.validate import validate

RECIPE = """\
# Sells tea — and cups.
version: 1
network: shop  # in the old town
processors:
  # Prices without VAT
  price:
    source:
      code: |
        # part of the code
        def total(order): return order
    concurrency: 1  # one "at" a time
    timeout: 30s  # the till waits longer
    description: "no # comment"
    sockets:
      # called by the till
      total: total
  till: {source: {code: "def receipt(order): return order"}, sockets: {receipt: receipt}}
plugs:
# - price.total -> till.copy
- price.total -> till.receipt  # the usual way
#   the end
"""
WRITTEN = """\
# Sells tea — and cups.
version: 1
network: shop  # in the old town

processors:
  # Prices without VAT
  price:  # one "at" a time
    source:
      code: |
        # part of the code
        def total(order): return order
    timeout: 30s  # the till waits longer
    description: 'no # comment'
    sockets:
      # called by the till
      total: total
  till:
    source:
      code: 'def receipt(order): return order'
    sockets:
      receipt: receipt

plugs:
# - price.total -> till.copy
- price.total -> till.receipt  # the usual way
#   the end
"""


def test_comments_are_written_beside_their_object() -> None:
    found = with_comments(parse(RECIPE), RECIPE)
    assert dump(found) == WRITTEN
    assert with_comments(parse(WRITTEN), WRITTEN) == found
    assert validate(found, source="test") == found


def test_comments_disappear_with_their_object() -> None:
    found = with_comments(parse(RECIPE), RECIPE)
    left = dump(replace(found, processors=found.processors[1:], plugs=()))
    assert [line for line in left.splitlines() if "#" in line] == [
        "# Sells tea — and cups.",
        "network: shop  # in the old town",
        "#   the end",
    ]


def test_a_comment_does_not_end_a_long_text() -> None:
    words = "word " * 60
    text = RECIPE.replace('"no # comment"', f"{words} # long").replace("30s ", "30s")
    found = with_comments(parse(text), text)
    assert parse(dump(found)) == parse(text)
    assert "# long" in dump(found)


def test_control_characters_of_comments_become_visible() -> None:
    text = "# a\u202eb\r\nversion: 1\r\nnetwork: shop\r\n"
    assert dump(with_comments(parse(text), text)) == "# a·b\nversion: 1\nnetwork: shop\n"
