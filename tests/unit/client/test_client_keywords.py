"""Which keywords of a call reach the function, and which are options."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from flowctl import Flow
from flowctl.errors import InvalidInput, TimedOut
from flowctl.model.networks.flow import Task
from flowctl.recipe.syntax.functions import functions
from tests.support.stores import migrate_home

CODE = """
def read(bucket, key): ...
def fetch(url, key="index", timeout=5): ...
def lookup(key): ...
def anything(**fields): ...
def pair(left, right): ...
"""
RECIPE = f"""
network: shop
processors:
  p:
    source: {{code: {json.dumps(CODE)}}}
    sockets:
      read: read
      fetch: fetch
      lookup: lookup
      anything: anything
      pair: pair
      plugged: pair
      zipped: {{task: pair, join: zip}}
plugs:
- {{from: p.lookup, to: p.plugged, argument: right}}
"""


@pytest.fixture
def unloaded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Flow]:
    for name in ("STATE", "BROKER", "NETWORK", "CONFIG", "READONLY"):
        monkeypatch.delenv(f"FLOWCTL_{name}", raising=False)
    monkeypatch.setenv("FLOWCTL_HOME", str(tmp_path))
    migrate_home(tmp_path)
    (tmp_path / "shop.yaml").write_text(RECIPE)
    with Flow("shop") as flow:
        flow.apply(tmp_path / "shop.yaml")
        yield flow


@pytest.fixture
def shop(unloaded: Flow) -> Flow:
    """The flow after a worker has reported its functions."""
    tasks = [
        Task(name=function.name, processor="p", module="", arguments=function.arguments)
        for function in functions(CODE).functions
    ]
    unloaded._session.control.store.flows.save_tasks("shop", "p", tasks)
    return unloaded


def sent(flow: Flow, socket: str) -> dict[str, Any]:
    messages = flow._session.control.broker.peek(f"shop.p.{socket}")
    return {message.argument: json.loads(message.body) for message in messages}


@pytest.mark.parametrize("key", ["a.txt", "", 0, None])
@pytest.mark.slow
def test_a_required_parameter_receives_the_keyword_of_an_option(shop: Flow, key: Any) -> None:
    shop.p.read.send("logs", key=key)
    assert sent(shop, "read") == {"bucket": "logs", "key": key}
    assert shop.p.lookup.send(key=key) != shop.p.lookup.send(key=key)
    assert sent(shop, "lookup") == {"key": key}


def test_the_keyword_is_the_option_if_the_parameter_has_its_value(shop: Flow) -> None:
    assert shop.p.lookup.send("a", key="once") == shop.p.lookup.send("a", key="once")
    assert sent(shop, "lookup") == {"": "a"}


def test_a_keyword_that_may_be_either_is_refused(shop: Flow) -> None:
    with pytest.raises(InvalidInput, match=r"key= may be an option .* argument of p\.fetch"):
        shop.p.fetch.send(url="u", key="once")
    with pytest.raises(InvalidInput, match="delay= may be an option"):
        shop.p.anything.send(size=1, delay=0)
    shop.p.fetch.options(key="once").send(url="later")
    assert sent(shop, "fetch") == {"url": "later"}


def test_a_timeout_is_the_option_for_a_function_with_any_keywords(shop: Flow) -> None:
    with pytest.raises(TimedOut):
        shop.p.anything(size=1, timeout=0.05)
    assert sent(shop, "anything") == {"size": 1}


def test_an_empty_key_is_refused(shop: Flow) -> None:
    lookup = shop.p.lookup
    for send in (
        lambda: lookup.send("a", key=""),
        lambda: lookup.options(key="").send("a"),
        lambda: lookup.send_many(["a"], key=""),
        lambda: lookup.options(key="").send_many(["a"]),
        lambda: (lookup | lookup).send("a", key=""),
    ):
        with pytest.raises(InvalidInput, match="the key is empty"):
            send()
    lookup.send("b", key=None)
    assert len(shop._session.control.broker.peek("shop.p.lookup")) == 1


def test_the_source_code_decides_before_a_worker_has_loaded_it(unloaded: Flow) -> None:
    with pytest.raises(InvalidInput, match="key= may be an option"):
        unloaded.p.read.send("logs", key="a.txt")


def test_after_options_all_keywords_are_arguments(shop: Flow) -> None:
    once = shop.p.fetch.options(key="once")
    assert once.send(url="u", key="a", timeout=1) == once.send(url="u", key="a", timeout=1)
    assert sent(shop, "fetch") == {"url": "u", "key": "a", "timeout": 1}
    shop.p.anything.options(key=None).send(key=7, delay="soon")
    assert sent(shop, "anything") == {"key": 7, "delay": "soon"}


def test_options_are_applied_or_refused(shop: Flow) -> None:
    late = shop.p.lookup.options(delay=600)
    late.send("a")
    late.send_many(["b"])
    shop.p.lookup.send("now")
    assert len(shop._session.control.broker.peek("shop.p.lookup")) == 1
    for use in (late.s, lambda: late.map(["a"])):
        with pytest.raises(InvalidInput, match="cannot have the option delay"):
            use()


def test_a_call_that_lacks_an_argument_is_refused_unless_a_join_has_a_rule(shop: Flow) -> None:
    with pytest.raises(InvalidInput, match=r"p\.pair lacks right"):
        shop.p.pair.send(left=1)
    with pytest.raises(InvalidInput, match=r"p\.plugged lacks left"):
        shop.p.plugged.send(right=1)
    with pytest.raises(InvalidInput, match=r"p\.plugged lacks right"):
        shop.p.plugged.send(left=1)
    shop.p.zipped.send(left=1)


def test_none_is_a_positional_argument(shop: Flow) -> None:
    shop.p.pair.send(None, right=1)
    assert sent(shop, "pair") == {"left": None, "right": 1}


def test_a_written_none_is_a_value_and_an_omitted_one_is_not(shop: Flow) -> None:
    shop.p.lookup.send(None)
    shop.p.lookup.send_many([None])
    shop.p.lookup.send()

    messages = shop._session.control.broker.peek("shop.p.lookup")
    assert [message.passes_none for message in messages] == [True, True, False]
