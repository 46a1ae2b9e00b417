"""An approval as a step of compositions, and as the end of plugs."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property
from typing import TYPE_CHECKING, Any, Generic, Literal, TypeVar

from flowctl.portable.converters.conversion import converter
from flowctl.portable.converters.scalar_types import Converter, Mismatch
from flowctl.portable.tasks.compositions import Chain, Composable, Composition, with_options
from flowctl.portable.tasks.step_options import read_options
from flowctl.portable.tasks.steps import Step, kept_arguments

T = TypeVar("T")
R = TypeVar("R")
PROCESSOR = "approvals"

if TYPE_CHECKING:
    _Base = Composable[[T], R]
else:

    class _Base(Composable, Generic[T, R]):
        """Python 3.8 cannot write the parameters as a list."""


@dataclass(frozen=True)
class Approved(Generic[T]):
    """A value that a person has approved: the result of an approval with `with_approver=True`."""

    id: str
    """The call of the approval."""
    value: T
    by: str
    comment: str


class Approval(_Base[T, R]):
    """Holds a value of the type `T` until a person decides; a rejection ends the composition."""

    def __init__(self, app: Any, name: str, annotation: Any, *, with_approver: bool) -> None:
        self.app = app
        self.name = name
        self.socket = f"{PROCESSOR}.{name}"
        """Its name in commands, such as `approvals.review`."""
        self._annotation = annotation
        self._with_approver = with_approver

    def __repr__(self) -> str:
        return f"Approval({self.app.name + '/' + self.socket!r})"

    @cached_property
    def converter(self) -> Converter:
        """The converter of its values; raises `Mismatch`."""
        return converter(self._annotation)

    @property
    def outline(self) -> tuple[Converter, Any]:
        """The converter of its result, and its app."""
        approved: Any = Approved
        result = converter(approved[self._annotation]) if self._with_approver else self.converter
        return result, self.app

    def options(
        self,
        *,
        deadline: float | str | timedelta | datetime | None = None,
        delay: float | str | timedelta | datetime | None = None,
        priority: Literal["high", "normal", "low"] | None = None,
    ) -> Chain[[T], R]:
        """Return it as a step with options; see `Composition.options`."""
        return with_options(self, read_options(delay, priority, deadline))

    def s(self, value: T, /) -> Composition[R]:
        """Return the approval of this value, without requesting it."""
        try:
            step = Step(self, kept_arguments(self.converter.dump(value)), "application/json")
        except Mismatch as error:
            raise TypeError(f"{self.name}: {error}") from None
        return Composition(step, *self.outline)

    def after_result(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Composition[R]:
        """Return the approval of the result of an earlier step."""
        if args or kwargs:
            raise TypeError(f"the approval {self.name} takes only one value")
        return Composition(Step(self), *self.outline)
