"""An approval: a step of compositions or the end of plugs, and the decisions about its values."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property
from typing import Any, Generic, Literal, TypeVar

from flowctl.portable.converters.conversion import converter
from flowctl.portable.converters.scalar_types import Converter, Mismatch
from flowctl.portable.tasks import sending
from flowctl.portable.tasks.compositions import Chain, Composable, Composition, with_options
from flowctl.portable.tasks.pending_approvals import PendingApproval, Tags
from flowctl.portable.tasks.step_options import read_options
from flowctl.portable.tasks.steps import Step, kept_arguments

T = TypeVar("T")
R = TypeVar("R")
PROCESSOR = "approvals"


@dataclass(frozen=True)
class Approved(Generic[T]):
    """A value that a person has approved: the result of an approval with `with_approver=True`."""

    id: str
    """The call of the approval."""
    value: T
    by: str
    """An account, `NAME (link)`, or `NAME (via ACCOUNT)` if a program has given the name."""
    comment: str


class Approval(Composable[[T], R]):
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

    def pending(
        self, *, tags: Tags = (), run_id: str = "", limit: int = 100
    ) -> list[PendingApproval[T]]:
        """Return the oldest values that wait: of all runs, of those with all `tags`, or of one.

        A value that does not match the annotation is left out with a warning.

        Raises:
            Denied: the account may not read payloads.
        """
        return self._client().pending(tags, run_id, limit)  # type: ignore[no-any-return]

    def approve(self, call_id: str, /, *, by: str | None = None, comment: str = "") -> None:
        """Let a value continue; `call_id` is the `id` of a `PendingApproval`.

        `by` names the person for whom this program decides. It is recorded with the account of the
        program, as `NAME (via ACCOUNT)`, and gives no right.

        Raises:
            NotFound: this approval has no such call, or not yet. Nothing is stored.
            Refused: the call has a decision, or has ended.
            Denied: the account lacks the right `approve`.
        """
        self._client().decide(call_id, "approved", by, comment)

    def reject(self, call_id: str, /, *, by: str | None = None, comment: str = "") -> None:
        """End the call of a value with a failure of the type `rejected`; see `approve`."""
        self._client().decide(call_id, "rejected", by, comment)

    async def apending(
        self, *, tags: Tags = (), run_id: str = "", limit: int = 100
    ) -> list[PendingApproval[T]]:
        """Return the same as `pending`, without blocking the event loop."""
        return await self._client().apending(tags, run_id, limit)  # type: ignore[no-any-return]

    async def aapprove(self, call_id: str, /, *, by: str | None = None, comment: str = "") -> None:
        """Do the same as `approve`, without blocking the event loop."""
        await self._client().adecide(call_id, "approved", by, comment)

    async def areject(self, call_id: str, /, *, by: str | None = None, comment: str = "") -> None:
        """Do the same as `reject`, without blocking the event loop."""
        await self._client().adecide(call_id, "rejected", by, comment)

    def _client(self) -> Any:
        return sending.dispatcher().approval_client(self)
