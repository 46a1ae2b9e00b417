"""The programs that an application starts in place find the cluster of its agent."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from agentd.execution.cluster_variables import for_processor, of_agent, offered_to
from flowctl.base.config.settings import load
from flowctl.model.networks.flow import ProcessorSpec, Source, SourceKind
from flowctl.services.local.private_instances import private_home

SERVERS = {"state": "postgresql://me:hunter22@db/shop", "broker": "amqp://me:hunter22@mq/shop"}


@pytest.mark.parametrize("context", ["default", "prod", "lab"])
def test_they_lead_to_the_cluster_without_its_passwords(tmp_path: Path, context: str) -> None:
    config = tmp_path / "config.toml"
    servers = "".join(f'{name} = "{url}"\n' for name, url in SERVERS.items())
    contexts = f'[contexts.prod]\n{servers}[contexts.lab]\nhome = "{tmp_path}/lab"\n'
    config.touch(0o600)
    config.write_text(f'context = "prod"\n{contexts}')
    shell = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_CONTEXT": context})
    variables = of_agent(load(shell.environment()))
    program = load(variables)
    assert (program.state, program.broker) == (shell.state, shell.broker)
    assert "hunter22" not in str(variables)


def test_servers_that_only_variables_name_are_not_replaced_by_the_default(tmp_path: Path) -> None:
    servers = {f"FLOWCTL_{name.upper()}": url for name, url in SERVERS.items()}
    program = load(of_agent(load({"FLOWCTL_HOME": str(tmp_path), **servers})))
    assert program.state == "postgresql://me:***@db/shop"


def test_an_application_gets_them_unless_it_has_its_own() -> None:
    offered = {"FLOWCTL_DATA": "/data"}
    source = Source(kind=SourceKind.PATH, path="/shop", celery="shop")
    spec = ProcessorSpec(name="p", source=source)
    assert for_processor(spec, offered, ["FLOWCTL_FILES"]) == offered
    assert for_processor(spec, offered, ["FLOWCTL_HOME"]) == {}


def test_an_upload_gets_them_only_in_a_private_instance(tmp_path: Path) -> None:
    environ = {"FLOWCTL_HOME": str(tmp_path)}
    source = Source(kind=SourceKind.PATH, path="/shop", celery="shop")
    spec = ProcessorSpec(name="p", source=source)
    upload = replace(spec, source=replace(source, kind=SourceKind.PROJECT))
    assert offered_to(spec, load(environ)) == of_agent(load(environ))
    assert offered_to(upload, load(environ)) == {}
    with private_home(environ) as settings:
        assert load(offered_to(upload, settings)).state == settings.state
