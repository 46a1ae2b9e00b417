"""The command that a recovery prints gives the files of clients the new hosts."""

import subprocess
from pathlib import Path

import pytest

from flowctl.features.hosts.rules import former_urls

CONTEXT = 'state = "postgresql://ana:h1@{0}/flowctl?x=/h1"\nbroker = "amqps://ana:x@{1}/flowctl"\n'
OTHER = 'state = "postgresql://ana:x@h10:5432/flowctl"\n'


def context(*hosts: str) -> str:
    lists = (",".join(f"{host}:{port}" for host in hosts) for port in (5432, 5671))
    return CONTEXT.format(*lists) + OTHER


@pytest.mark.parametrize(
    ("former", "new", "before", "after"),
    [
        (["h1"], ["h2"], context("h1"), context("h2")),
        (["h1"], ["h1", "h2", "h3"], context("h1"), context("h1", "h2", "h3")),
        (["h1", "h2", "h3"], ["h4.lan"], context("h1", "h2", "h3"), context("h4.lan")),
        (["fd00::1"], ["fd00::2"], context("[fd00::1]"), context("[fd00::2]")),
    ],
    ids=["moved", "replicated", "single", "ipv6"],
)
def test_only_the_hosts_of_the_cluster_are_replaced(
    tmp_path: Path, former: list[str], new: list[str], before: str, after: str
) -> None:
    (tmp_path / "file").write_text(before)
    command = f"{former_urls.replacement(former, new)} file"
    subprocess.run(["sh", "-c", command], cwd=tmp_path, check=True)
    assert (tmp_path / "file").read_text() == after


def test_the_accounts_and_the_address_are_named_if_the_host_is_another() -> None:
    assert not list(former_urls.describe(["h1"], ["h1"], address="10.0.0.1", accounts=["ana"]))
    warning, remedy, _ = former_urls.describe(["h1"], ["h2"], address="10.0.0.2", accounts=["ana"])
    assert warning.startswith("warning: the accounts ana, and")
    assert remedy.startswith("try: point h1 at 10.0.0.2")
