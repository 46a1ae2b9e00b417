"""The list of allowed sources applies to container images and to the folders mounted in them."""

import pytest

from agentd.provisioning.allowed_sources import (
    SourceRefused,
    check_address,
    check_patterns,
    sources,
)
from flowctl.model.networks.container import Container
from flowctl.model.networks.flow import ProcessorSpec, Source, SourceKind

CODE = Source(kind=SourceKind.CODE, code="def f(x): return x")


def refusals(container: Container, *patterns: str, env: dict[str, str] | None = None) -> list[str]:
    spec = ProcessorSpec(name="price", source=CODE, container=container, env=env or {})
    found = []
    for source in sources(spec):
        try:
            check_address(source, ("code", *patterns))
        except SourceRefused:
            found.append(source)
    return found


@pytest.mark.parametrize(
    ("image", "pattern", "passes"),
    [
        ("registry.example.org/shop/price:3", "image:registry.example.org/shop/*", True),
        ("registry.example.org/other/price:3", "image:registry.example.org/shop/*", False),
        ("python:3", "image:docker.io/library/python:*", True),
        ("ana/python:3", "image:docker.io/library/*", False),
        ("localhost/price", "image:docker.io/*", False),
        ("python:3", "*", True),
        ("python:3", "pypi:*", False),
    ],
)
def test_images_by_registry(image: str, pattern: str, passes: bool) -> None:
    check_patterns([pattern])
    assert (refusals(Container(image=image), pattern) == []) is passes


def test_mounted_folders_may_contain_code() -> None:
    container = Container(image="python:3", volumes=("/srv/code/a:/a", "/tmp/b:/b", "cache:/c"))
    found = refusals(container, "image:*", "/srv/code/*", env={"PYTHONPATH": "/app"})
    assert found == ["/tmp/b"]
