"""Modules that are installed in container images, read with a real podman."""

import pytest

from flowctl.errors import InvalidInput, NotFound
from flowctl.services.sources import image_code
from tests.servers.podman import PROGRAMS, Podman

CODE = "print('imported')\n\ndef total(order): return order\n"


def test_a_module_is_read_without_running_it(
    engine: Podman, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in engine.environ.items():
        monkeypatch.setenv(name, value)
    monkeypatch.delenv("DOCKER_HOST", raising=False)
    files = {"/usr/lib/python3/dist-packages/shop/price.py": CODE}
    image = engine.make("localhost/shop", (*PROGRAMS, "python3"), files)
    assert image_code.read_module(image, "shop.price:Class") == CODE
    with pytest.raises(NotFound, match=r'module "shop.tax" not found'):
        image_code.read_module(image, "shop.tax")
    with pytest.raises(InvalidInput, match="cannot read localhost/missing"):
        image_code.read_module("localhost/missing", "shop.price")


def test_host_without_an_engine_reports_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nowhere")
    with pytest.raises(InvalidInput, match="neither podman nor docker"):
        image_code.read_module("localhost/shop", "shop.price")
