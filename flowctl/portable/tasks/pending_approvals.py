"""The values that wait at an approval, as an application lists them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Generic, TypeVar

T = TypeVar("T")
Tags = Mapping[str, object] | Iterable[str]


@dataclass(frozen=True)
class PendingApproval(Generic[T]):
    """A value that waits for a decision."""

    id: str
    """The call of the approval, for `approve` and `reject`."""
    value: T
    run_id: str
    tags: tuple[str, ...]
    """Those of its run, such as `order=4711`."""
    since: datetime
    expires_at: datetime | None
