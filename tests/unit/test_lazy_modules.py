"""Modules of a package that are imported at their first use."""

import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

import pytest

from flowctl.base import lazy_modules

PACKAGE = """
from flowctl.base.lazy_modules import deferring, load_on_first_use

load_on_first_use(__name__, {"price": "prices"})
"""
MODULES = {
    "__init__": PACKAGE,
    "prices": "def price(): return 8\ndef total(): return 2 * price()",
    "slow": "import time\ntime.sleep(0.05)\nLAST = 1",
    "broken": "import no_such_module",
}


@pytest.fixture(autouse=True)
def _package(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    (tmp_path / "lazy_shop").mkdir()
    for name, code in MODULES.items():
        (tmp_path / "lazy_shop" / f"{name}.py").write_text(code)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(lazy_modules, "_is_deferring", True)
    monkeypatch.setattr(lazy_modules, "_named", {})
    monkeypatch.setattr(lazy_modules, "_imported", {})
    yield
    for name in [name for name in sys.modules if name.startswith("lazy_shop")]:
        del sys.modules[name]


def test_module_is_imported_when_it_is_used() -> None:
    from lazy_shop import prices

    assert "lazy_shop.prices" not in sys.modules
    assert prices.price() == 8
    assert prices.price is sys.modules["lazy_shop.prices"].price


def test_package_offers_its_exports() -> None:
    import lazy_shop

    assert "price" in dir(lazy_shop)
    assert "lazy_shop.prices" not in sys.modules
    assert lazy_shop.price() == 8


def test_unknown_module_fails_at_the_import() -> None:
    with pytest.raises(ImportError, match="cannot import name 'prizes'"):
        from lazy_shop import prizes  # noqa: F401


def test_error_of_the_import_is_raised_at_each_use() -> None:
    from lazy_shop import broken

    for _ in range(2):
        with pytest.raises(ModuleNotFoundError, match="no_such_module"):
            broken.run()


def test_mock_reaches_the_module_itself() -> None:
    from lazy_shop import prices

    with mock.patch.object(prices, "price", return_value=1):
        assert prices.total() == 2
    assert prices.total() == 16


def test_no_thread_sees_half_of_a_module() -> None:
    from lazy_shop import slow

    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(lambda _: slow.LAST, range(4))) == [1] * 4


def test_daemon_imports_named_modules_and_later_ones_at_once() -> None:
    from lazy_shop import prices  # noqa: F401

    lazy_modules.stop_deferring()
    assert "lazy_shop.prices" in sys.modules
    from lazy_shop import slow

    assert slow is sys.modules["lazy_shop.slow"]


def test_import_inside_of_deferring_waits_for_the_first_use(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "seldom_used.py").write_text("VALUE = 7\n")
    (tmp_path / "its_importer.py").write_text("import seldom_used\n")
    monkeypatch.syspath_prepend(tmp_path)
    with lazy_modules.deferring("seldom_used"):
        importer = __import__("its_importer")
    assert "seldom_used" not in sys.modules
    assert importer.seldom_used.VALUE == sys.modules["seldom_used"].VALUE == 7
    with lazy_modules.deferring("seldom_used"):
        assert __import__("seldom_used").__file__ == str(tmp_path / "seldom_used.py")
    assert "seldom_used" in sys.modules


def test_use_inside_of_deferring_imports_the_module(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "used_at_once.py").write_text("VALUE = 7\n")
    monkeypatch.syspath_prepend(tmp_path)
    with lazy_modules.deferring("used_at_once"):
        assert __import__("used_at_once").VALUE == 7
    assert type(sys.modules["used_at_once"]) is type(sys)
