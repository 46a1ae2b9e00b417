"""Local flows of one processor `p`, whose plugs are written as `price all gather=p.each`."""

import yaml

from flowctl.client.local import read_one
from flowctl.model.calls.call_queries import CallFilter
from flowctl.services.calls import calls
from flowctl.services.local import imported_code


def write(folder, code, sockets, plugs, **keys):
    processor = {"source": {"code": code}, "sockets": sockets, **keys}
    recipe = {"network": "n", "processors": {"p": processor}, "plugs": list(map(_plug, plugs))}
    (folder / "n.yaml").write_text(yaml.safe_dump(recipe))
    return folder / "n.yaml"


def read(path):
    return imported_code.in_place(read_one(path))


def _plug(text):
    if isinstance(text, dict):
        return text
    source, target, *keys = text.split()
    return {"from": f"p.{source}", "to": f"p.{target}", **dict(key.split("=") for key in keys)}


def failure_types(flow):
    """Return the types of all failures, which the flow then does not raise at its end."""
    flow.failures()
    found = calls.page(flow._control, CallFilter(limit=1000))[0]
    return sorted({call.failure.type for call in found if call.failure} - {"skipped"})


def waiting(flow):
    tables = flow._control.store.dump()
    return [name for name in ("slot", "gathering", "outbox") if tables[name]]
