"""The list of allowed sources: which forms of an address it accepts, and that clever ones do not pass."""

from pathlib import Path
from typing import Any

import pytest

from agentd.provisioning.allowed_sources import (
    SourceRefused,
    check_address,
    check_patterns,
    sources,
)
from flowctl.errors import Misconfigured
from flowctl.model.networks.flow import ProcessorSpec, Source, SourceKind

SHOP = ("https://git.example.org/shop/*",)


def is_allowed(address: str, *patterns: str) -> bool:
    try:
        check_address(address, patterns)
    except SourceRefused:
        return False
    return True


def processor(source: Source | None = None, **fields: Any) -> ProcessorSpec:
    source = source or Source(kind=SourceKind.GIT, url="https://git.example.org/shop/app")
    return ProcessorSpec(name="price", source=source, **fields)


def passes(spec: ProcessorSpec, *patterns: str) -> bool:
    return all(is_allowed(source, *patterns) for source in sources(spec))


@pytest.mark.parametrize(
    "address",
    [
        "https://git.example.org/shop/app",
        "https://git.example.org/shop/app.git",
        "https://git.example.org/shop/team/app/",
        "https://GIT.Example.org./shop/app",
        "https://git.example.org:443/shop/app",
        "https://me:secret@git.example.org/shop/app",
        "https://git.example.org/%73hop/app",
    ],
)
def test_forms_of_an_allowed_address(address: str) -> None:
    assert is_allowed(address, *SHOP)


@pytest.mark.parametrize(
    "address",
    [
        "https://git.example.org/other/app",
        "https://git.example.org/shop",
        "https://git.example.org/Shop/app",
        "https://git.example.org:8443/shop/app",
        "http://git.example.org/shop/app",
        "ssh://git.example.org/shop/app",
        "https://git.example.org.evil.org/shop/app",
        "https://git.example.org@evil.org/shop/app",
        "https://evil.org/https://git.example.org/shop/app",
        "https://evil.org/?https://git.example.org/shop/app",
        "https://evil.org#@git.example.org/shop/app",
        "https://evil.org\\@git.example.org/shop/app",
        "https://git.example.org/shop/../other/app",
        "https://git.example.org/shop/%2e%2e/other/app",
        "https://git.example.org/shop%2F..%2Fother/app",
        "https://git.example.org/other%2f..%2fshop/app",
        "https://git.example.org/shop/%252e%252e/other",
        "https:git.example.org/shop/app",
        "https:///git.example.org/shop/app",
        "https://git.example.org:x/shop/app",
        "https://git.example.org/shop/app evil",
        "/srv/shop/app",
        "file:///shop/app",
        "",
    ],
)
def test_other_addresses_are_refused(address: str) -> None:
    assert not is_allowed(address, *SHOP)


def test_wildcards_of_a_host_do_not_reach_into_the_path() -> None:
    assert is_allowed("https://git.example.org/shop", "https://*.example.org/*")
    assert not is_allowed("https://evil.org/x.example.org/shop", "https://*.example.org/*")


def test_ssh_addresses() -> None:
    for pattern in ("ssh://git.example.org/shop/*", "git@git.example.org:shop/*"):
        assert is_allowed("git@git.example.org:shop/app.git", pattern)
        assert is_allowed("ssh://git@git.example.org:22/shop/app", pattern)
        assert not is_allowed("git@git.example.org:other/app.git", pattern)
        assert not is_allowed("git@evil.org:shop/app.git", pattern)
    # Another user of the host has other repositories at the same path.
    assert not is_allowed("eve@git.example.org:shop/app", "git@git.example.org:shop/*")


def test_folders_are_compared_by_their_real_path(tmp_path: Path) -> None:
    code, other = tmp_path / "code", tmp_path / "other"
    (code / "shop").mkdir(parents=True)
    other.mkdir()
    (code / "link").symlink_to(other)
    (tmp_path / "alias").symlink_to(code)
    pattern = f"{code}/*"
    assert is_allowed(str(code / "shop"), pattern)
    assert is_allowed(f"file://{code}/shop", pattern)
    assert is_allowed(str(tmp_path / "alias" / "shop"), pattern)
    assert is_allowed(str(code / "shop"), f"{tmp_path}/alias/")
    for refused in (code / "link", code / ".." / "other", code / "link" / ".." / "other", other):
        assert not is_allowed(str(refused), pattern)
    assert not is_allowed(f"file://{code}/../other", pattern)


@pytest.mark.parametrize(
    ("requirement", "allowed"),
    [
        ("requests>=2", True),
        ("acme_tools[fast]==1.0; python_version > '3'", True),
        ("Acme.Tools==1.0 --hash=sha256:00", True),
        ("requests  # see https://example.org/", True),
        ("lib @ https://git.example.org/shop/lib.whl", True),
        ("lib @ git+https://git.example.org/shop/lib@v1#egg=lib ; python_version > '3'", True),
        ("flask", False),
        ("lib @ https://evil.org/lib.whl", False),
        ("lib@git+https://evil.org/lib@git.example.org/shop/x", False),
        ("https://evil.org/requests.whl", False),
        ("git+ssh://git@evil.org/shop/requests", False),
        ("/tmp/requests", False),
        ("./requests", True),
        ("requests==/../tmp/evil", False),
        ("requests@https://git.example.org/shop/../../tmp/evil", False),
        ("requests.whl", True),
        ("/requests.whl", False),
        ("requests \\ x", False),
        ("lib @ https://git.example.org/shop/${HOME}", False),
    ],
)
def test_requirements(requirement: str, allowed: bool) -> None:
    spec = processor(requirements=("", "# packages", requirement))
    assert passes(spec, *SHOP, "pypi:requests", "pypi:acme-*") is allowed


def test_code_commands_and_search_paths_have_to_be_allowed() -> None:
    inline = processor(Source(kind=SourceKind.CODE, code="def f(x): return x\n"))
    program = processor(Source(kind=SourceKind.COMMAND, command=("ffmpeg", "-i", "-")))
    script = processor(Source(kind=SourceKind.COMMAND, command=("./run.sh",), path="/srv/shop"))
    for spec, pattern in (
        (inline, "code"),
        (program, "command:ffmpeg"),
        (program, "command:*"),
        (script, "/srv/*"),
        (processor(env={"PYTHONPATH": "/srv/lib"}), "/srv/*"),
    ):
        assert passes(spec)
        assert passes(spec, "*")
        assert not passes(spec, *SHOP)
        assert passes(spec, *SHOP, pattern)
    assert not passes(processor(env={"PATH": "bin:/srv/lib"}), *SHOP, "/srv/*")
    gate = processor(Source(kind=SourceKind.CODE))
    assert passes(gate, *SHOP)


def test_the_error_names_the_source_without_its_password_and_the_remedy() -> None:
    with pytest.raises(SourceRefused) as raised:
        check_address("https://me:secret@evil.org/app", SHOP)
    assert "https://me:***@evil.org/app" in raised.value.message
    assert "secret" not in raised.value.message
    assert SHOP[0] in raised.value.remedy
    assert "`allowed_sources`" in raised.value.remedy


def test_patterns_that_match_nothing_are_reported() -> None:
    check_patterns(["*", "code", "pypi:*", "command:git", "/srv/*", "git@h:shop/*", *SHOP])
    for pattern in ("git.example.org/shop/*", "pypi:", "pypi", "ftp://h/x", "https://", "srv/*"):
        with pytest.raises(Misconfigured, match="invalid pattern"):
            check_patterns([pattern])
