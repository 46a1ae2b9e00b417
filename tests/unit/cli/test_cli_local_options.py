"""Options that concern the cockpit, this machine or a module take effect, or cause a warning."""

from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest

from flowctl.base import exit_codes
from flowctl.base.config.settings import load
from flowctl.cli.commands import ui
from flowctl.services.local import demo
from tests.options.trials import Trials, open_trials
from tests.support import stores

RECIPE = """
network: shop
processors:
  rates: {type: data, source: {code: "EURO = 1.1"}, sockets: {euro: EURO}}
  price: {source: {code: "def do(x): return x"}, sockets: {do: do}}
"""


@pytest.fixture
def run(tmp_path: Path) -> Iterator[Trials]:
    stores.migrate_home(tmp_path / "home")
    with open_trials(tmp_path) as trials:
        trials.keep()
        yield trials


@pytest.fixture
def shop(run: Trials) -> Trials:
    Path("shop.yaml").write_text(RECIPE)
    run.prepare("apply shop.yaml -y")
    return run


@pytest.mark.parametrize(
    ("line", "name", "value"),
    [
        ("ui --bell", "bell", True),
        ("ui --keymap vim", "keymap", "vim"),
        ("ui --no-mouse", "mouse", False),
        ("ui --readonly", "readonly", True),
        ("ui --reopened", "reopened", True),
        ("ui --theme light", "theme", "light"),
        ("demo --theme light", "theme", "light"),
    ],
)
def test_an_option_reaches_the_cockpit(
    run: Trials, monkeypatch: pytest.MonkeyPatch, line: str, name: str, value: object
) -> None:
    opened: list[dict[str, Any]] = []
    monkeypatch.setattr(ui, "_open", lambda _, options, **more: opened.append(options | more))
    monkeypatch.setattr(ui, "_refuse_without_terminal", lambda: None)
    monkeypatch.setattr(ui, "_clean_up_at_signals", lambda: None)
    monkeypatch.setattr(demo, "running", lambda *_: nullcontext(load()))
    run.prepare(line.split()[0])
    run.prepare(line)
    assert opened[0][name] != opened[1][name] == value


def test_a_theme_without_a_terminal_is_named(run: Trials) -> None:
    assert "--theme has no effect without a terminal" in run("dev --theme light").err
    assert not run("dev").warns_of("--theme")


def test_units_are_printed_and_not_written(run: Trials) -> None:
    printed = run("service install agentd --root system --print")
    assert "ExecStart=" in printed.out
    assert not printed.changed


def test_units_in_another_root_are_not_enabled(run: Trials) -> None:
    install = "service install agentd --root system"
    assert "--enable has no effect with --root" in run(f"{install} --enable").err
    for line in (install, f"{install} --no-enable"):
        assert run(line).added
        assert not run(line).warns_of("--enable")


def test_data_gets_the_named_object(shop: Trials) -> None:
    shop.prepare("data add shop/rates other --object EURO")
    assert "other: EURO" in shop("export shop").out


@pytest.mark.slow
def test_only_a_forced_redo_leaves_messages_behind(shop: Trials) -> None:
    for line in ("delete processor price -y", "undo", "send shop/price.do 1"):
        shop.prepare(line)
    shop.keep()
    assert "flowctl redo 2 --force" in shop("redo").err
    assert shop("redo --force").code == exit_codes.OK


def test_an_empty_value_is_named(shop: Trials) -> None:
    shop.keep()
    assert "--delay has no effect without a value" in shop("send price 1 --delay ''").err
    assert "the key is empty" in shop("send price 1 --key ''").err
    assert "--file is empty: nothing was changed" in shop("apply --file '' -y").err
