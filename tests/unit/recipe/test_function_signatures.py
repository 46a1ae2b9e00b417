"""Signatures of functions: types and defaults as their authors wrote them, without running the code."""

import pytest

from flowctl.recipe.editing.draft_edits import callable_functions

PRICE = '''
raise SystemExit("reading the functions must not run this module")


def total(order: dict, rate: float = 0.2) -> float:
    """Return the amount."""


def plain(order, rate=0x10, *, currency="EUR"): ...


def grouped(
    rows: dict[
        str, "Preis (€)"  # by name
    ],
    /,
    by: str='Größe', *others: int,
    **more: object,
) -> list: ...


async def nothing() -> None: ...


class Till:
    def add(self, /, order: Order = Order()) -> None: ...

    @staticmethod
    def tax(rate: float): ...

    def both(self, first, /, second): ...
'''


@pytest.mark.parametrize(
    ("cls", "name", "signature"),
    [
        ("", "total", "(order: dict, rate: float = 0.2) -> float"),
        ("", "plain", '(order, rate=0x10, *, currency="EUR")'),
        (
            "",
            "grouped",
            "(rows: dict[str, 'Preis (€)'], /, by: str = 'Größe', *others: int, **more: object) -> list",
        ),
        ("", "nothing", "() -> None"),
        ("Till", "add", "(order: Order = Order()) -> None"),
        ("Till", "tax", "(rate: float)"),
        ("Till", "both", "(first, /, second)"),
    ],
)
def test_a_signature_is_as_written(cls: str, name: str, signature: str) -> None:
    found = {function.name: function for function in callable_functions(PRICE, cls)}
    assert found[name].signature == signature


def test_an_imported_function_has_no_signature() -> None:
    (found,) = callable_functions("from shop.price import total\n")
    assert found.signature == ""
