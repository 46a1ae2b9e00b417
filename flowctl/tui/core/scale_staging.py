"""Staged changes of concurrency: + and - edit them, Enter applies, Esc discards."""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Any

from flowctl.output.render.basics.lines import Span
from flowctl.output.render.basics.tones import Tone
from flowctl.services.cluster.processors import MAX_CONCURRENCY
from flowctl.tui.core.targets import Target


@dataclass(frozen=True)
class Staged:
    """A staged concurrency of a processor."""

    target: Target
    has: int
    """The concurrency that the processor is set to now."""
    desired: int

    @property
    def text(self) -> str:
        """The change as text: `4→6`."""
        return f"{self.has}→{self.desired}"


class ScaleStaging:
    """The staged concurrency of processors by address, shared by all views."""

    def __init__(self) -> None:
        self._staged: dict[str, Staged] = {}

    def __bool__(self) -> bool:
        """Return whether anything is staged."""
        return bool(self._staged)

    def of(self, address: str) -> Staged | None:
        """Return what is staged for a processor, `network/name`."""
        return self._staged.get(address)

    def all(self) -> list[Staged]:
        """Return all that is staged."""
        return list(self._staged.values())

    def add(self, target: Target, step: int) -> bool:
        """Change the staged concurrency by `step`; return false if the present one is unknown."""
        has = concurrency_of(target)
        if has is None:
            return False
        before = self._staged.get(target.address) or Staged(target, has, has)
        desired = max(0, min(before.desired + step, MAX_CONCURRENCY))
        self._staged[target.address] = replace(before, desired=desired)
        if desired == before.has:
            del self._staged[target.address]
        return True

    def reconcile(self, present: Iterable[Target]) -> None:
        """Compare with new data: remove what is reached, and update the present concurrency."""
        for target in present:
            staged = self._staged.get(target.address)
            has = concurrency_of(target)
            if staged is None or has is None:
                continue
            if has == staged.desired:
                del self._staged[target.address]
            else:
                self._staged[target.address] = Staged(target, has, staged.desired)

    def take(self) -> list[Staged]:
        """Return everything staged, and clear it."""
        staged = list(self._staged.values())
        self._staged = {}
        return staged

    def spans(self) -> list[Span]:
        """Return the staged changes for the bottom bar."""
        chips: list[Span] = []
        for staged in self._staged.values():
            chips += [Span(f" {staged.target.name} {staged.text} ", Tone.CHIP), Span(" ")]
        return [*chips, *_HINT] if chips else []


_HINT = (
    Span(" ", Tone.DIM),
    Span("Enter", Tone.KEY),
    Span(" applies  ", Tone.DIM),
    Span("Esc", Tone.KEY),
    Span(" discards", Tone.DIM),
)


def is_scalable(target: Target) -> bool:
    """Return whether an object is a processor, or a socket shown with that one's concurrency."""
    return target.kind == "processor" or concurrency_of(target) is not None


def scaled_by(target: Target) -> Target:
    """Return the processor of a socket; any other object itself."""
    if target.kind != "socket":
        return target
    return replace(target, kind="processor", name=target.processor)


def concurrency_of(target: Target) -> int | None:
    """Return the desired concurrency from the data of a processor."""
    # Rows have it at their top, and details within `spec`.
    value: Any = target.document.get("concurrency", target.document.get("spec"))
    concurrency = value.get("concurrency") if isinstance(value, dict) else value
    return concurrency if isinstance(concurrency, int) else None
