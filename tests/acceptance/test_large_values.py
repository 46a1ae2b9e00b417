"""Large values, arrays, tables and files travel by reference in every direction, unnoticed by the code."""

import io
import json
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pytest

from flowctl import CallFailed, FileCopy, Flow, funnel, pipeline, segment
from flowctl.portable.formats.references import LARGE
from flowctl.services.values import collection
from tests.support.api import Api
from tests.support.cluster import TIMEOUT, Cluster, until
from tests.support.cluster_fixtures import start_cluster

# Functions run with the interpreter of the system, which need not have numpy.
RECIPE = """network: big
processors:
  p:
    concurrency: 1
    env: {PYTHONPATH: "PACKAGES"}
    source:
      code: |
        import pathlib
        def same(value): return value
        def size(value): return len(value)
        def blob(count): return b"x" * count
        def numbers(count): return list(range(count))
        def parts(count):
            for number in range(3): yield bytes([number]) * count
        def sizes(values): return [len(value) for value in values]
        def each(values): return sizes(values)
        def pair(left, right): return {"left": len(left), "right": len(right)}
        def total(values): return sum(values)
        def shout(file):
            file.write_text(file.read_text().upper())
            return {"name": file.name, "place": str(file), "file": file}
        def marked(count): return {"a": ["x"] * count, "b": None, "$flowctl_unset": ["b"]}
        def refuse(value): raise ValueError("refused")
        def rescue(failure): return len(failure["input"])
    sockets:
      same: same
      size: size
      blob: blob
      source: {task: blob}
      numbers: numbers
      parts: parts
      sizes: sizes
      streamed: {task: parts, stream: true}
      gathered: {task: sizes}
      pair: pair
      total: total
      shout: shout
      marked: marked
      refuse: refuse
      rescue: rescue
      batched: {task: each, batch: {size: 2, wait: 1m}}
      checked: {task: size, schema: {type: array, items: {type: integer}}}
plugs:
  - p.source -> p.size
  - {from: p.parts, to: p.gathered, gather: p.parts}
  - {from: p.refuse, to: p.rescue, on: error}
""".replace("PACKAGES", str(Path(np.__file__).parents[1]))
SIZE = LARGE + 1


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Cluster:
    made = start_cluster(request)
    made.flowctl("apply", "-", "-y", "--wait", stdin=RECIPE)
    return made


@pytest.fixture
def flow(cluster: Cluster) -> Iterator[Flow]:
    with Flow("big", state=cluster.settings.state, broker=cluster.settings.broker) as opened:
        yield opened


def result_at(flow: Flow, run: str, socket: str) -> object:
    """Return the result of the call of a socket in a run."""

    def find() -> str:
        handle = flow.handle(run)
        calls = handle.trace() if handle.done else ()
        return next((c.id for c in calls if (c.socket, c.status) == (socket, "finished")), "")

    return flow.handle(until(find, f"{socket} has finished")).result(60)


def test_a_value_above_every_former_limit_passes_a_plug(cluster: Cluster, flow: Flow) -> None:
    sent = flow.p.source.send(20 << 20)
    assert result_at(flow, sent.id, "p.size") == 20 << 20
    assert "<bytes, 20 MiB>" in cluster.flowctl("show", "call", sent.id)
    assert "<bytes, 20 MiB>" in cluster.flowctl("trace", sent.id)
    assert sent.call.size == 20 << 20


def test_the_client_sends_and_receives_arrays_inside_of_json(flow: Flow) -> None:
    large, small = np.arange(300_000.0).reshape(-1, 3), np.array([1, 2], "int8")
    found = flow.p.same({"id": 7, "arrays": [large, small], "text": "ü" * SIZE}, timeout=60)
    assert (found["id"], found["text"]) == (7, "ü" * SIZE)
    for before, after in zip((large, small), found["arrays"], strict=True):
        np.testing.assert_array_equal(after, before, strict=True)


def test_a_function_gets_a_private_copy_of_a_file(flow: Flow, tmp_path: Path) -> None:
    (sent := tmp_path / "report.txt").write_text("a" * SIZE)
    handle = flow.p.shout.send(FileCopy(sent))
    found = handle.result(60)
    assert (found["name"], found["file"].read_text()) == ("report.txt", "A" * SIZE)
    assert not Path(found["place"]).exists()
    found["file"].unlink()


def test_joins_gathers_batches_and_error_plugs_receive_them(flow: Flow) -> None:
    assert flow.p.pair(left=b"x" * SIZE, right=b"y", timeout=60) == {"left": SIZE, "right": 1}
    assert result_at(flow, flow.p.parts.send(SIZE).id, "p.gathered") == [SIZE] * 3
    batch = flow.p.batched.send_many([b"x" * SIZE, "y" * 2 * SIZE])
    assert [handle.result(60) for handle in batch] == [SIZE, 2 * SIZE]
    assert result_at(flow, flow.p.refuse.send(b"x" * SIZE).id, "p.rescue") == SIZE


def test_canvases_collect_bind_and_divide_them(flow: Flow) -> None:
    p, count = flow.p, 300_000
    assert funnel(p.blob, p.blob.s(3), final=p.sizes)(SIZE, timeout=60) == [SIZE, 3]
    assert pipeline(p.blob, p.pair.s(right="a"))(SIZE, timeout=60) == {"left": SIZE, "right": 1}
    summed = pipeline(p.numbers, segment(p.total, 70_000), p.total)
    assert summed(count, timeout=60) == sum(range(count))


def test_a_stream_passes_them_on_in_their_order(flow: Flow) -> None:
    found = list(flow.p.streamed.send(SIZE).stream(60))
    assert found == [bytes([number]) * SIZE for number in range(3)]


def test_a_schema_checks_the_content_of_stored_json(flow: Flow) -> None:
    numbers: list[object] = list(range(300_000))
    assert flow.p.checked(numbers, timeout=60) == 300_000
    with pytest.raises(CallFailed, match="300000"):
        flow.p.checked([*numbers, "last"], timeout=60)


def test_the_command_line_sends_prints_and_replays_them(cluster: Cluster) -> None:
    document = {"id": 1, "rows": ["x" * 100] * 20_000}
    call_id = cluster.flowctl("send", "p.same", "-", stdin=json.dumps(document)).strip()
    assert json.loads(cluster.flowctl("result", call_id, "--wait")) == document
    assert "<list 20000, 2 MiB>" in cluster.flowctl("show", "call", call_id)
    again = cluster.flowctl("replay", call_id, "-o", "name").strip().removeprefix("call/")
    assert json.loads(cluster.flowctl("result", again, "--wait")) == document
    assert cluster.flowctl("call", "p.blob", str(SIZE)) == "x" * SIZE


def test_readers_without_a_model_get_no_marks_of_unset_fields(cluster: Cluster, flow: Flow) -> None:
    token = cluster.flowctl("token", "add", "reader", "--role", "operator").strip()
    api = Api(cluster)
    try:
        for count in (1, SIZE // 3):
            expected = {"a": ["x"] * count, "b": None}
            assert flow.p.marked(count, timeout=60) == expected
            assert json.loads(cluster.flowctl("call", "p.marked", str(count))) == expected
            path = "/v1/networks/big/sockets/p.marked"
            assert api("POST", path, token, json=count).json() == expected
    finally:
        api.stop()


def test_a_reference_to_nothing_fails_its_call(flow: Flow) -> None:
    with pytest.raises(CallFailed, match=f"the large value {'0' * 32} is not stored"):
        flow.p.size({"$flowctl": "0" * 32, "type": "bytes", "size": 1}, timeout=60)


def test_no_file_stays_with_the_worker(cluster: Cluster, flow: Flow) -> None:
    assert flow.p.same(b"x" * SIZE, timeout=60) == b"x" * SIZE
    folder = next(cluster.settings.paths.run.glob("*/*.scratch/.values"))
    until(lambda: not list(folder.glob("*/*")), "the files are deleted")


def test_http_takes_bytes_and_returns_an_array_as_npy(cluster: Cluster, flow: Flow) -> None:
    token = cluster.flowctl("token", "add", "web", "--role", "operator").strip()
    api, binary = Api(cluster), {"Content-Type": "application/octet-stream"}
    try:
        path = "/v1/networks/big/sockets/p.same"
        assert api("POST", path, token, headers=binary, data=b"x" * SIZE).content == b"x" * SIZE
        handle = flow.p.same.send(array := np.arange(10_000))
        handle.result(60)
        response = api("GET", f"/v1/calls/{handle.id}/result", token)
    finally:
        api.stop()
    assert response.headers["content-type"] == "application/x-npy"
    np.testing.assert_array_equal(np.load(io.BytesIO(response.content)), array)


def test_calls_wait_in_their_order_while_the_store_cannot_be_used(
    cluster: Cluster, flow: Flow, tmp_path: Path
) -> None:
    cluster.flowctl("store", "set", str(shared := tmp_path / "shared"))
    shared.rename(tmp_path / "unmounted")
    large, small = flow.p.blob.send(SIZE), flow.p.blob.send(1)
    until(lambda: f"store {shared} is not available" in cluster.invoke("why", "p").stdout, "why")
    assert not small.done
    cluster.flowctl("store", "set", "default")
    assert (large.result(60), small.result(60)) == (b"x" * SIZE, b"x")


def test_cancelled_calls_do_not_wait_for_a_store_that_is_gone(
    cluster: Cluster, flow: Flow, tmp_path: Path
) -> None:
    cluster.flowctl("store", "set", str(shared := tmp_path / "shared"))
    cluster.flowctl("pause", "p", "--wait")
    stranded = [flow.p.size.send(b"x" * SIZE).id for _ in range(3)]
    cluster.flowctl("store", "set", "default")
    shared.rename(tmp_path / "unmounted")
    cluster.flowctl("resume", "p")
    until(lambda: f"store {shared} is not available" in cluster.invoke("why", "p").stdout, "why")
    cluster.flowctl("cancel", *stranded)
    assert flow.p.size(b"y" * SIZE, timeout=TIMEOUT) == SIZE
    until(lambda: "not available" not in cluster.invoke("why", "p").stdout, "nothing waits")


@pytest.mark.parametrize("point", ["value.written", "value.stored"])
def test_a_worker_that_is_killed_while_it_stores_loses_nothing(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, point: str
) -> None:
    monkeypatch.setattr(collection, "LEAST_AGE", 0.0)
    cluster = start_cluster(
        request, home=tmp_path, env={"FLOWCTL_FAILPOINT": f"{point}:kill:1:{tmp_path / 'killed'}"}
    )
    cluster.flowctl("apply", "-", "-y", stdin=RECIPE)
    with Flow("big", state=cluster.settings.state, broker=cluster.settings.broker) as flow:
        sent = flow.p.source.send(SIZE)
        assert result_at(flow, sent.id, "p.size") == SIZE
        files = cluster.settings.paths.data / "values"
        assert len(list(files.iterdir())) == 2
        with cluster.control() as control:
            assert collection.collect_now(control) == 1
        assert len(list(files.iterdir())) == 1
        assert sent.result(60) == b"x" * SIZE
