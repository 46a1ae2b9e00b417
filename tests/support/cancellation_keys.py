"""Reads the keys of the table `dropped`, for tests of what writes and deletes them."""

from collections.abc import Iterable

from flowctl.state.store import Store


def stored_keys(store: Store, keys: Iterable[str], network: str = "") -> set[str]:
    """Return those of these keys that the workers of a network read, or those of any."""
    _, stored = store.traffic.cancels.cancelled_after(0, network)
    return set(keys) & {key if network else key.rpartition(":")[2] for key in stored}
