"""Simulated orders whose failures have a known cause, or none: for the tests and the bench of `errors explain`."""

import json
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from random import Random
from typing import Any, NamedTuple

from flowctl.model.calls.causes import CallSample, SampledCall
from flowctl.model.calls.values import Value
from flowctl.planning.causes.explaining import CauseReport, compare

START = datetime(2030, 1, 1, tzinfo=UTC)
Order = dict[str, Any]


class Planted(NamedTuple):
    """When a call fails, and what the conditions of the right cause are about."""

    fails: Callable[[Order, SampledCall], bool]
    about: set[str]


def _is_outage(call: SampledCall) -> bool:
    return 200 <= (call.at - START).total_seconds() < 320


PLANTED = {
    "value": Planted(lambda order, _: order["country"] == "CH", {"country"}),
    "missing": Planted(lambda order, _: "email" not in order["customer"], {"customer.email"}),
    "null": Planted(lambda order, _: order["coupon"] is None, {"coupon"}),
    "type": Planted(lambda order, _: isinstance(order["zip"], str), {"zip"}),
    "threshold": Planted(lambda order, _: order["total"] > 900, {"total"}),
    "length": Planted(lambda order, _: len(order["note"]) > 55, {"note"}),
    "item": Planted(lambda order, _: any(i["sku"] == "s7" for i in order["items"]), {"items[].sku"}),
    "pair": Planted(lambda order, _: order["gift"] and order["total"] > 700, {"gift", "total"}),
    "version": Planted(lambda order, call: call.version == 8 and order["id"] % 3 == 0, {"version"}),
    "host": Planted(lambda order, call: call.agent == "h3" and order["id"] % 2 == 0, {"host"}),
    "time": Planted(lambda _, call: _is_outage(call), {"time"}),
    "host and time": Planted(lambda _, call: call.agent == "h1" and _is_outage(call), {"host", "time"}),
}  # fmt: skip


def order(random: Random, number: int) -> Order:
    """Return an order with an ascending ID, a unique reference and many fields without meaning."""
    customer = {"id": random.randrange(40), "tier": random.choice(["free", "plus", "pro"])}
    if random.random() > 0.08:
        customer["email"] = f"{random.getrandbits(30):x}@example.org"
    return {
        "id": 4000 + number,
        "reference": f"{random.getrandbits(64):016x}",
        "country": random.choices(["DE", "FR", "IT", "AT", "CH"], [40, 25, 20, 9, 6])[0],
        "total": round(random.uniform(1, 1000), 2),
        "gift": random.random() < 0.3,
        "coupon": None if random.random() < 0.07 else f"C{random.randrange(5)}",
        "zip": str(random.randrange(9999)) if random.random() < 0.06 else random.randrange(9999),
        "note": "x" * random.randrange(60),
        "customer": customer,
        "items": [
            {"sku": f"s{random.randrange(30)}", "count": random.randint(1, 5)}
            for _ in range(random.randint(1, 4))
        ],
        **{f"noise{n}": random.randrange(2 + 5 * n) for n in range(6)},
    }


def sampled(number: int, value: object, **fields: Any) -> SampledCall:
    """Return the call of this number, which arrives as many seconds after the start."""
    usual = {"id": f"{number:032x}", "run_id": f"{number:032x}", "agent": "h1", "version": 7}
    given = Value(json.dumps(value).encode())
    return SampledCall(**usual | {"at": START + timedelta(seconds=number), "input": given} | fields)


def compared(failed: list[SampledCall], successful: list[SampledCall]) -> CauseReport:
    """Compare all of these calls."""
    return compare(CallSample(failed, len(failed)), CallSample(successful, len(successful)))


def trial(seed: int, calls: int, noise: float, planted: Planted | None = None) -> CauseReport:
    """Explain orders of which the share `noise` fails at random, besides those that are planted."""
    random = Random(seed)
    sides: tuple[list[SampledCall], list[SampledCall]] = [], []
    for number in range(calls):
        value, version = order(random, number), 7 + (number > 0.7 * calls)
        call = sampled(number, value, agent=f"h{random.randrange(4)}", version=version)
        fails = random.random() < noise or bool(planted and planted.fails(value, call))
        sides[not fails].append(call)
    return compared(*sides)


def subjects(found: CauseReport) -> list[set[str]]:
    """Return what the conditions of each cause are about."""
    return [{part.field or part.subject for part in cause.conditions} for cause in found.causes]
