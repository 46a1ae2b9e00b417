"""A policy of RabbitMQ drops no accepted message, or `doctor`, `status` and an alert report it."""

from contextlib import suppress
from pathlib import Path
from urllib.parse import quote, urlsplit

import pytest
import requests

from flowctl.base.config.settings import load
from flowctl.broker.rabbit.arguments import earlier_arguments
from flowctl.errors import PublishFailed
from flowctl.features.monitoring.services import status
from flowctl.model.networks.flow import NetworkSpec
from flowctl.services.calls import calls
from flowctl.services.control import open_control
from flowctl.services.queues import broker_policies, queues
from tests.servers.rabbitmq import RabbitServer
from tests.support.alerts import raised_alerts
from tests.support.stores import apply, processor


def test_a_length_refuses_messages_and_older_queues_are_reported(
    shared_rabbit: RabbitServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with shared_rabbit.virtual_host(), shared_rabbit.administrator("policies") as url:
        api, address = shared_rabbit.manage(), urlsplit(url)
        host = quote(address.path[1:], safe="")

        def put(kind: str, name: str, **body: object) -> None:
            login = (address.username or "", address.password or "")
            answer = requests.put(
                f"{api}/api/{kind}/{host}/{name}", json=body, auth=login, timeout=60
            )
            answer.raise_for_status()

        put("operator-policies", "cap", pattern=".*", definition={"max-length": 3})
        settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_BROKER": url})
        settings.paths.make()
        with open_control(settings) as control:
            control.store.migrate()
            apply(control.store, NetworkSpec(name="n", processors=(processor("p", "new", "old"),)))
            new, old = control.store.flows.sockets("n")
            put(
                "queues",
                old.queue,
                durable=True,
                arguments=earlier_arguments(queues.socket_specs(old)[0]),
            )
            control.broker.declare(queues.specs_of([new, old], []))

            accepted = []
            with suppress(PublishFailed):
                for number in range(8):
                    accepted += calls.send(control, new, [calls.json_payload(str(number))])
            assert 3 <= len(accepted) < 8
            assert [message.id for message in queues.peek(control, new.queue)] == accepted

            found = {
                limit.loses_messages: limit.sentence
                for limit in broker_policies.limits(control, api)
            }
            assert found[True] == (
                "policy cap sets max-length to 3 for 1 queue, such as n.p.old: the oldest messages are dropped"
            )
            assert found[False].endswith("further messages are refused")

            summary = status.read(control, management=api)
            assert summary.needs_attention
            assert [note for note in summary.notes if "policy" in note] == [
                f"{found[True]}; {broker_policies.REMEDY}"
            ]
            refused = status.read(control, management=api.replace("://", "://nobody:wrong@"))
            assert not any("policy" in note for note in refused.notes)

            monkeypatch.setenv("FLOWCTL_MANAGEMENT", api)
            monkeypatch.setattr("flowctl.features.monitoring.services.servers.QUICK", 60.0)
            assert raised_alerts(control)["policy-drops"] == found[True]
