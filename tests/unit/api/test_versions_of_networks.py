"""A network without a number stands for all its versions."""

from typing import Any

import pytest
from starlette.requests import Request

from flowctl.api.reading import ReadHandlers
from flowctl.client.session import ClientSession
from flowctl.errors import NotFound
from flowctl.services.control import Control
from flowctl.services.networks import recipe_reading, recipes
from tests.support.stores import shop


def get(control: Control, name: str) -> dict[str, Any]:
    """Return the document at `/v1/versions/NAME`."""
    place = {"kind": "versions", "name": name}
    request = Request({"type": "http", "path_params": place, "query_string": b"", "headers": []})
    return ReadHandlers(ClientSession(control.settings))._read_one(request, control).document


def test_versions_of_a_network_are_listed(control: Control) -> None:
    acting = control.for_user("cli", "flowctl apply")
    for name in ("shop", "other"):
        recipe = recipe_reading.Recipe(spec=shop(name=name), source="")
        recipes.apply(acting, recipes.plan(acting, recipe))
    found = get(control, "shop")
    assert (found["kind"], [item["name"] for item in found["items"]]) == ("versions", ["shop@1"])
    assert get(control, "shop@1")["name"] == "shop@1"
    for name in ("missing", "shop@9", "shop@x"):
        with pytest.raises(NotFound):
            get(control, name)
