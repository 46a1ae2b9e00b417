"""New entries in forms: plugs as recipes write them, names with a value, and names of objects."""

import pytest

from flowctl.errors import FlowError, RecipeError
from flowctl.features.editor.rules.form import (
    Setting,
    fields,
    follow_path,
    is_about,
    set_text,
    with_settings,
)
from flowctl.features.editor.rules.form_document import Path
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.load.parse import parse

SHOP = parse("""
network: shop
processors:
  price: {source: {code: 'def total(x): ...'}, sockets: {total: total}, env: {MODE: fast}}
  till: {source: {code: 'def receipt(x): ...'}, sockets: {receipt: receipt}}
""")


def add_entry(path: Path, text: str) -> Setting:
    """Type a text into the last line of a form."""
    return set_text(SHOP, path, fields(SHOP, path)[-1], text)


def test_a_plug_is_added_as_recipes_write_it() -> None:
    setting = add_entry(("plugs",), "price.total !> till.receipt")
    spec = with_settings(SHOP, [setting])
    (plug,) = spec.plugs
    assert (plug.source, plug.target, plug.kind) == ("price.total", "till.receipt", "error")
    assert follow_path(setting.path, SHOP, spec) == ("plugs", "price.total-error-till.receipt")


@pytest.mark.parametrize(
    ("path", "text", "message"),
    [
        (("plugs",), "price.total", '"a.b -> c.d"'),
        (("processors", "price", "env"), "LEVEL", '"LEVEL" has no value'),
        (("processors", "price", "env"), "MODE: slow", "MODE exists"),
        (("processors", "price", "env"), "1: a", "the name of a variable"),
        (("processors", "price", "sockets"), "total", "total exists"),
        (("agents",), "a b", "the name of a host or agent"),
        (("agents",), "", "the name of a host or agent"),
    ],
)
def test_an_invalid_entry_is_refused_with_the_reason(path: Path, text: str, message: str) -> None:
    with pytest.raises(FlowError) as caught:
        add_entry(path, text)
    problems = getattr(caught.value, "problems", ())
    assert message in " ".join([str(caught.value), *map(str, problems)])


def test_only_errors_of_the_value_itself_are_about_it() -> None:
    def error(spec: NetworkSpec, setting: Setting) -> bool:
        with pytest.raises(RecipeError) as caught:
            with_settings(spec, [setting])
        return is_about(caught.value, setting)

    assert error(SHOP, add_entry(("plugs",), "price.total -> till.nothing"))
    assert error(SHOP, Setting(("processors", "price", "timeout"), "soon"))
    assert not error(SHOP, Setting(("processors", "price", "type"), "funnel"))
    assert not error(SHOP, Setting(("processors", "price", "source", "git"), "https://a.org/b"))
    assert not error(SHOP, Setting(("deployments", "first"), {}))


@pytest.mark.parametrize(
    "text",
    ["", " a ", '""', '"a"', '"a: b"', "a\nb", '"a\\nb"', "\\n", "C:\\new", "\ta", "\x99 a", '"', '"\\""', "null", "5", "~",
     "secret: x", "{secret: x}", '"secret: x"', '{"a": 1}', "[1]", "a, b: c", "# a"],
)  # fmt: skip
def test_any_text_is_kept_by_its_field(text: str) -> None:
    path = ("processors", "price", "env")
    spec = with_settings(SHOP, [Setting((*path, "MODE"), text)])
    assert spec.processors[0].env == {"MODE": text}
    field = fields(spec, path)[0]
    assert with_settings(spec, [set_text(spec, path, field, field.text)]) == spec


@pytest.mark.parametrize(
    "words", [["[", "-f", "x", "]"], ["jq", ".a | .b"], ["jq", "."], ["jq", "\x99"]]
)
def test_the_words_of_a_command_are_kept_by_its_field(words: list[str]) -> None:
    path = ("processors", "price", "source")
    spec = with_settings(SHOP, [Setting(path, {"command": words})])
    assert spec.processors[0].source.command == tuple(words)
    field = next(item for item in fields(spec, path) if item.name == "command")
    assert with_settings(spec, [set_text(spec, path, field, field.text)]) == spec


def test_an_empty_object_is_kept_as_a_payload() -> None:
    spec = parse("""
    network: shop
    processors:
      price:
        source: {code: 'def total(x): ...'}
        sockets: {total: {task: total, every: 5m, payload: {}}}
    """)
    path = ("processors", "price", "sockets", "total")
    (payload,) = [field for field in fields(spec, path) if field.name == "payload"]
    assert payload.text == "{}"
    assert with_settings(spec, [set_text(spec, path, payload, payload.text)]) == spec
