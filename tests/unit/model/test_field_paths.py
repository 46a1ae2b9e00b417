"""Paths into an input."""

import json

import pytest

from flowctl.model.calls.field_paths import (
    MAX_TEXT,
    StoredField,
    canonical,
    find,
    parse,
    path_text,
    read_field,
    text_at,
    unread,
    walk,
    with_fields,
)
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.values import BYTES, Value
from flowctl.model.networks.flow import Argument
from flowctl.portable.formats.references import ids_in

ORDER = Value(
    b' {"run": "r", "order": {"id": 7, "note": null}, "items": [{"sku": "a"}, {"sku": "b"}],'
    b' "a.b": true, "0": 1.5, "big": 123456789012345678901234567890, "gr\\u00f6\\u00dfe": 0}'
)


@pytest.mark.parametrize(
    ("path", "text"),
    [
        (".run", "r"),
        ("order.id", "7"),
        ("items[0].sku", "a"),
        ("items.1.sku", "b"),
        ("items[-1].sku", "b"),
        ('["a.b"]', "true"),
        ("0", "1.5"),
        ("big", "123456789012345678901234567890"),
        ("größe", "0"),
        *((missing, "") for missing in (".", "order", "order.note", "order.id.x", "x.y.z")),
        *((missing, "") for missing in ("items", "items[2]", "items[-3].sku", "items.sku")),
    ],
)
def test_a_path_finds_its_field(path: str, text: str) -> None:
    assert text_at(path, ORDER) == text


@pytest.mark.parametrize(
    "path", ["", "a..b", "a.", "a b", "$.a", "a[x]", "a[0", "a\x1b", "a" * 201]
)
def test_an_invalid_path_is_refused(path: str) -> None:
    with pytest.raises(ValueError, match="path") as raised:
        parse(path)
    assert str(raised.value).isprintable()


@pytest.mark.parametrize("path", ["id", "order.id"])
def test_the_name_of_a_single_argument_is_optional(path: str) -> None:
    named = b'{"order": {"id": 7}}'
    assert find(path, Value(b'{"id": 7}'), "order") == 7
    assert find(path, Value(named, ARGUMENTS)) == 7


def test_several_arguments_are_found_by_name() -> None:
    arguments = Value(b'{"order": {"id": 7}, "account": "x"}', ARGUMENTS)
    assert [find(path, arguments) for path in ("order.id", "account", "id")] == [7, "x", None]
    assert find("account", Value(b'"x"'), "account") == find(".", Value(b'"x"')) == "x"


@pytest.mark.parametrize(
    "value",
    [Value(b'{"a": 1}', BYTES), Value(b'{"a": '), Value(b'{"a": "\xff"}'), Value(b"[" * 100_000)],
    ids=["bytes", "cut", "encoding", "deep"],
)
def test_other_values_have_no_fields(value: Value) -> None:
    assert find("a", value) is None


def test_long_and_unprintable_texts_remain_distinct() -> None:
    fields = ["x" * 500, "x" * 501, "a\0", "a\x1b", "a?"]
    texts = {text_at(".", Value(json.dumps(field).encode())) for field in fields}
    assert len(texts) == len(fields)
    assert all(text.isprintable() and len(text) <= MAX_TEXT for text in texts)
    assert canonical(7.0) == canonical("7") != canonical("07")


def test_the_path_of_each_walked_field_finds_it() -> None:
    fields = dict(walk(json.loads(ORDER.body)))
    scalars = {key: field for key, field in fields.items() if not isinstance(field, dict | list)}
    assert (len(fields), len(scalars)) == (14, 9)
    assert {place: find(path_text(place), ORDER) for place in scalars} == scalars


def test_a_walk_enters_no_reference_and_its_paths_are_printable() -> None:
    value = {"\x1b[2J": {"$flowctl": "", "size": 3}}
    assert [path_text(place) for place, _ in walk(value)] == [".", '["\\u001b[2J"]']


@pytest.mark.parametrize("reference", ["null", "1", '"x"', "{}"])
def test_a_path_does_not_enter_a_reference(reference: str) -> None:
    inner = f'{{"id": 7, "$flowctl": {reference}}}'
    assert find("id", Value(inner.encode())) is None
    assert find("order.id", Value(f'{{"order": {inner}}}'.encode())) is None


PARAMETERS = (
    Argument(name="order", position=0, kind="POSITIONAL_OR_KEYWORD"),
    Argument(name="force", position=1, kind="POSITIONAL_OR_KEYWORD", has_default=True),
)
STORED = "a" * 32


def reference(kind: str, **facts: object) -> dict[str, object]:
    return {"$flowctl": STORED, "type": kind, "size": 2_000_000, **facts}


def encoded(value: object, content_type: str = "application/json") -> Value:
    return Value(json.dumps(value).encode(), content_type)


@pytest.mark.parametrize("path", ["id", "order.id"])
def test_a_field_does_not_depend_on_how_the_arguments_were_sent(path: str) -> None:
    sends = [
        encoded({"id": 7}),
        encoded({"order": {"id": 7}}, ARGUMENTS),
        encoded({"force": {"id": 8}, "order": {"id": 7}}, ARGUMENTS),
    ]
    assert [find(path, value, parameters=PARAMETERS) for value in sends] == [7, 7, 7]


@pytest.mark.parametrize(
    ("path", "value", "steps"),
    [
        ("a.b", reference("dict"), ("a", "b")),
        ("rows[-1].id", {"rows": reference("list")}, ("-1", "id")),
        ("[1]", reference("list", items=[10, 20]), ("11",)),
        ("[-1]", reference("list", items=[10, 20]), ("19",)),
        ("text", {"text": reference("str")}, ()),
    ],
)
@pytest.mark.parametrize("field", [0, False, 'a "\\1" é', None])
def test_a_stored_field_is_read_once_and_then_found(
    path: str, value: object, steps: tuple[str, ...], field: str | int | None
) -> None:
    before = encoded(value)
    assert (find(path, before), unread(path, before)) == (None, [StoredField(STORED, steps)])
    after = Value(with_fields(before.body, {StoredField(STORED, steps): field}))
    assert (find(path, after), unread(path, after), ids_in(after.body)) == (field, [], [STORED])


@pytest.mark.parametrize(
    ("path", "value"),
    [
        ("id", {"id": 7, "rows": reference("list")}),
        ("id", reference("list")),
        ("id", reference("bytes")),
        (".", reference("dict")),
        ("[10]", reference("list", items=[10, 20])),
    ],
)
def test_a_stored_value_that_cannot_have_the_field_is_not_read(path: str, value: object) -> None:
    assert unread(path, encoded(value)) == []


def test_arguments_that_are_stored_together_have_their_fields() -> None:
    fields = unread("id", encoded(reference("dict"), ARGUMENTS), parameters=PARAMETERS)
    assert StoredField(STORED, ("order", "id")) in fields


def test_a_field_of_stored_content_is_compared_like_any_other() -> None:
    value = encoded({"long": "x" * 5000, "inner": reference("dict")})
    long = read_field(value.body, ("long",))
    assert isinstance(long, str)
    assert (canonical(long), len(long) <= MAX_TEXT) == (text_at("long", value), True)
    assert read_field(value.body, ("inner", "id")) == StoredField(STORED, ("id",))
    assert read_field(b'{"id": ', ("id",)) is None
