"""`@GROUP`: lists in a file, and hosts whose agents have a label."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.errors import Misconfigured, NotFound
from flowctl.features.hosts.services import addresses, host_records
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_groups import members
from flowctl.services.control import Control
from tests.support import stores
from tests.support.screen import home


@pytest.fixture
def control(tmp_path: Path) -> Iterator[Control]:
    with home(tmp_path) as made:
        stores.beat(made.control.store, "h1", labels={"gpu": "yes", "zone": "a"})
        stores.beat(made.control.store, "h2", labels={"zone": "b"})
        addresses.note(
            made.control,
            [HostAddress(address="root@10.0.0.1:2222", agent="h1"), HostAddress(address="h2")],
        )
        yield made.control


def declare(control: Control, text: str) -> None:
    (control.settings.paths.config.parent / "hosts.toml").write_text(text)


def test_a_group_is_a_list_that_may_contain_groups(control: Control) -> None:
    declare(control, 'web = ["w1", "me@w2:2222"]\nfront = ["@web", "w3", "@front"]\n')
    assert members(control, ["@front", "w1", "x"]) == ["w1", "me@w2:2222", "w3", "x"]


def test_a_label_of_agents_is_a_group(control: Control) -> None:
    assert members(control, ["@gpu"]) == ["root@10.0.0.1:2222"]
    assert members(control, ["@zone=b"]) == ["h2"]
    assert members(control, ["@zone"]) == members(control, ["@all"])
    declare(control, 'gpu = ["w1"]')
    assert members(control, ["@gpu"]) == ["w1"]


def test_hosts_of_several_groups_are_named_once(control: Control) -> None:
    declare(control, 'web = ["10.0.0.1", "me@h2"]\n')
    found = members(control, ["@web", "@all", "h2", "root@10.0.0.1:2222"])
    assert found == ["10.0.0.1", "me@h2"]
    assert len(addresses.resolve_addresses(control, found)) == 2


def test_unknown_group_error_shows_where_to_declare_it(control: Control) -> None:
    with pytest.raises(NotFound, match=r'group "gpus" not found .did you mean "gpu"') as unknown:
        members(control, ["@gpus"])
    assert "hosts.toml: gpus = [" in unknown.value.remedy


def test_a_file_with_another_value_names_its_line(control: Control) -> None:
    declare(control, 'web = ["w1"]\ngpu = "w2"\n')
    with pytest.raises(Misconfigured, match=r'hosts.toml:2: group "gpu" is not a list of hosts'):
        members(control, ["@web"])


def test_a_running_agent_that_no_host_has_is_named(control: Control) -> None:
    stores.beat(control.store, "returned")
    assert host_records.unlisted_agents(control) == ["returned"]
