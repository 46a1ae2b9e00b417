"""Claims: long calls that were acknowledged, and return through the outbox if their worker dies."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime

from msgspec import structs

from flowctl.model.calls.commits import Claim
from flowctl.model.calls.messages import Outgoing
from flowctl.state.calls.outbox import put
from flowctl.state.db.database import Repository, idempotent_writing, reading, writing
from flowctl.state.db.rows import delete, load, update
from flowctl.state.db.traffic_tables import ClaimRow


class Claims(Repository):
    """Long calls that are held by a claim."""

    @idempotent_writing
    def claim(self, claims: Sequence[Claim]) -> None:
        """Claim long calls; an existing claim of the same call is replaced."""
        for claim in sorted(claims, key=lambda claim: claim.call_id):
            row = ClaimRow.insert(**structs.asdict(claim))
            taken = [ClaimRow.queue, ClaimRow.message, ClaimRow.worker, ClaimRow.expires_at]
            self.database.change(
                row.on_conflict(conflict_target=[ClaimRow.call_id], preserve=taken)
            )

    @idempotent_writing
    def renew_claims(self, worker: str, until: datetime) -> int:
        """Extend all claims of a worker."""
        return update(self.database, ClaimRow, [ClaimRow.worker == worker], expires_at=until)

    @idempotent_writing
    def orphan_claims(self, worker: str, now: datetime) -> int:
        """Mark all claims of a dead worker as expired and without owner."""
        mine = [ClaimRow.worker == worker]
        return update(self.database, ClaimRow, mine, worker="", expires_at=now)

    @reading
    def expired_claims(self, now: datetime, limit: int) -> list[Claim]:
        """Return claims that their workers did not renew."""
        is_over, order = ClaimRow.expires_at < now, (ClaimRow.expires_at,)
        return load(self.database, Claim, ClaimRow, is_over, order=order, limit=limit)

    @writing
    def reissue(self, claims: Sequence[Claim]) -> list[Outgoing]:
        """Convert expired claims to messages of the outbox, once each, and return those."""
        back = []
        for claim in claims:
            same = [ClaimRow.call_id == claim.call_id, ClaimRow.expires_at == claim.expires_at]
            if delete(self.database, ClaimRow, *same):
                message = structs.replace(
                    claim.message, attempt=claim.message.attempt + 1, again=True
                )
                back.append(Outgoing(queue=claim.queue, message=message))
        put(self.database, [(outgoing.message.id, outgoing) for outgoing in back])
        return back
