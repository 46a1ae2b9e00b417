"""An approval as a step of compositions, and as the end of plugs."""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from flowctl.portable.conversion import converter
from flowctl.portable.scalar_types import Converter, Mismatch
from flowctl.portable.tasks.compositions import Composable, Composition
from flowctl.portable.tasks.steps import Step

T = TypeVar("T")
PROCESSOR = "approvals"

if TYPE_CHECKING:
    _Base = Composable[[T], T]
else:

    class _Base(Composable, Generic[T]):
        """Python 3.8 cannot write the parameters as a list."""


class Approval(_Base[T]):
    """Holds a value until a person decides. Its result is that value; a rejection ends the composition."""

    def __init__(self, app: Any, name: str, annotation: Any) -> None:
        self.app = app
        self.name = name
        self.socket = f"{PROCESSOR}.{name}"
        """Its name in commands, such as `approvals.review`."""
        self._annotation = annotation

    def __repr__(self) -> str:
        return f"Approval({self.app.name + '/' + self.socket!r})"

    @cached_property
    def converter(self) -> Converter:
        """The converter of its values; raises `Mismatch`."""
        return converter(self._annotation)

    @property
    def outline(self) -> tuple[Converter, Any]:
        """The converter of its result, and its app."""
        return self.converter, self.app

    def s(self, value: T, /) -> Composition[T]:
        """Return the approval of this value, without requesting it."""
        try:
            step = Step(self, self.converter.dump(value), "application/json")
        except Mismatch as error:
            raise TypeError(f"{self.name}: {error}") from None
        return Composition(step, *self.outline)

    def after_result(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Composition[T]:
        """Return the approval of the result of an earlier step."""
        if args or kwargs:
            raise TypeError(f"the approval {self.name} takes only one value")
        return Composition(Step(self), *self.outline)
