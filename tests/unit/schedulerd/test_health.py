import json
import urllib.error
import urllib.request

import pytest

from schedulerd.daemon import Daemon
from schedulerd.health import STALE, serve
from schedulerd.policy import Policy
from tests.support.inbox import TIMEOUT


@pytest.fixture
def daemon(control):
    return Daemon(control, Policy(), "s1")


@pytest.fixture(params=["127.0.0.1", "::1"])
def address(request, daemon, clock):
    server = serve(daemon, request.param, 0, clock)
    name, port = server.server_address[:2]
    yield f"http://{f'[{name}]' if ':' in name else name}:{port}/health"
    server.shutdown()
    server.server_close()


@pytest.mark.slow
def test_a_scheduler_is_healthy_while_its_main_thread_works(address, daemon, clock):
    clock.pass_(STALE + 1)
    with pytest.raises(urllib.error.HTTPError) as caught:
        urllib.request.urlopen(address, timeout=TIMEOUT)
    assert (caught.value.code, json.load(caught.value)["status"]) == (503, "red")
    caught.value.close()
    daemon._publish_status(daemon.cycle())
    with urllib.request.urlopen(address, timeout=TIMEOUT) as answer:
        assert json.load(answer) == {"status": "green", "sentence": "waiting: no leader yet"}
