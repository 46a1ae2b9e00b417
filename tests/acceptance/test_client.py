"""Sockets as functions over real daemons and workers."""

import asyncio
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from flowctl import CallFailed, Flow, TimedOut
from flowctl.errors import InvalidInput
from tests.support.cluster import TIMEOUT, Cluster, until
from tests.support.cluster_fixtures import BACKENDS, start_cluster

SHOP = '''
"""A shop; it is marked up, and runs where flowctl is not installed."""
import threading

from flowctl.authoring import network, plug, processor, socket


@processor
class Store:
    @socket
    def save(self, price):
        return ["saved", price]

    @socket
    def add(self, left, right, scale=None):
        return [left, right] if scale is None else [left, right, scale]


@processor(cpus=2)
class Price:
    def __init__(self):
        self.calls = 0

    @plug(Store.save)
    @socket
    def total(self, prices):
        return sum(prices)

    @socket
    def echo(self, value):
        return value

    @socket
    async def boom(self, value):
        raise LookupError(f"no price for {value}")

    @socket
    def never(self, value):
        threading.Event().wait()


@network
class Shop:
    price = Price
    store = Store
'''


@pytest.fixture(scope="module", params=BACKENDS)
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A cluster of one agent whose settings are in the environment, as a program has them."""
    made = start_cluster(request, request.param, slots=4)
    with pytest.MonkeyPatch.context() as patch:
        for name, value in made.env.items():
            if name.startswith("FLOWCTL_"):
                patch.setenv(name, value)
        yield made


@pytest.fixture(scope="module")
def shop(cluster: Cluster) -> Iterator[Flow]:
    """The shop, applied as a class and served."""
    (cluster.home / "client_shop.py").write_text(SHOP)
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(cluster.home)
        patch.delitem(sys.modules, "client_shop", raising=False)
        from client_shop import Shop  # type: ignore[import-not-found]

        with Flow("shop") as flow:
            assert flow.apply(Shop, wait=True, timeout=TIMEOUT) is True
            assert flow.apply(Shop) is False
            yield flow


def test_socket_is_callable_like_a_function(shop: Flow) -> None:
    assert shop.price.total([1, 2, 3], timeout=TIMEOUT) == 6
    assert shop["price.total"]([1, 2], timeout=TIMEOUT) == 3
    assert shop.price.total([shop.price.total([1, 2]), 3]) == 6
    assert shop.store.add(left=1, right=2, timeout=TIMEOUT) == [1, 2]


def test_the_steps_of_a_call_add_up_to_its_time(shop: Flow, cluster: Cluster) -> None:
    done = cluster.invoke("call", "shop/price.total", "[1, 2]", "--timing")
    assert (done.returncode, done.stdout) == (0, "3\n"), done.stderr
    # After two seconds it tells what it waits for.
    timed = [line for line in done.stderr.splitlines() if not line.startswith("waiting: ")]
    lines = [line.split(" ms  ") for line in timed]
    steps = {name: float(time) for time, name in lines}
    total = steps.pop("total")
    assert {"function", "commit", "reply"} <= steps.keys()
    assert sum(steps.values()) == pytest.approx(total, abs=0.01 * len(steps))
    failed = cluster.invoke("call", "shop/price.boom", "1", "--timing")
    assert failed.returncode != 0
    assert " ms  commit\n" in failed.stderr


def test_keyword_arguments_form_one_call_and_are_not_joined_with_others(shop: Flow) -> None:
    with pytest.raises(InvalidInput, match="lacks right"):
        shop.store.add.send(left="of somebody else")
    assert shop.store.add(scale=3, left=1, right=2, timeout=TIMEOUT) == [1, 2, 3]
    assert shop.store.add(right=2, left=1, timeout=TIMEOUT) == [1, 2]
    with pytest.raises(CallFailed, match='no argument "lef"'):
        shop.store.add(lef=1, left=1, right=2, timeout=TIMEOUT)
    assert shop.store.add(1, right=2, timeout=TIMEOUT) == [1, 2]
    with pytest.raises(InvalidInput, match="lacks left"):
        shop.store.add(right="mine", timeout=TIMEOUT)


@pytest.mark.parametrize(
    "value",
    [
        None,
        True,
        0,
        -1.5,
        2**60,
        "",
        "ü\0😀",
        [1, [2]],
        {"b": 1, "a": {"c": None}},
        b"",
        b"\x00\xff",
    ],
    ids=repr,
)
def test_values_round_trip_unchanged(shop: Flow, value: object) -> None:
    back = shop.price.echo(value, timeout=TIMEOUT)
    assert (back, repr(back)) == (value, repr(value))


def test_failure_includes_its_traceback(shop: Flow) -> None:
    with pytest.raises(CallFailed, match="LookupError: no price for tea") as caught:
        shop.price.boom("tea", timeout=TIMEOUT)
    assert caught.value.kind == "LookupError"
    assert 'raise LookupError(f"no price for {value}")' in caught.value.traceback
    assert "client_shop.py" in caught.value.traceback


def test_concurrent_calls_return_results_in_order(shop: Flow) -> None:
    row = {}
    reused = (row.update(number=number) or row for number in range(2))
    assert list(shop.price.echo.map(reused, timeout=TIMEOUT)) == [{"number": 0}, {"number": 1}]
    results = shop.price.echo.map(range(1500), timeout=TIMEOUT)
    assert list(results) == list(range(1500))
    mixed = [
        shop.price.boom.map([1, 2], timeout=TIMEOUT, return_exceptions=True),
        shop.price.echo.map([3], timeout=TIMEOUT),
    ]
    kinds = [type(result) for results in mixed for result in results]
    assert kinds == [CallFailed, CallFailed, int]


def test_a_handle_is_fetched_by_another_process(shop: Flow, cluster: Cluster) -> None:
    handle = shop.price.total.send([4, 5], key="order-1")
    assert shop.price.total.send([4, 5], key="order-1") == handle
    program = (
        "import sys; from flowctl import Flow\n"
        "with Flow() as flow: print(flow.handle(sys.argv[1]).result())"
    )
    done = subprocess.run(
        [sys.executable, "-c", program, handle.id],
        env=cluster.env, capture_output=True, text=True, timeout=TIMEOUT, check=False,
    )  # fmt: skip
    assert done.stdout == "9\n", done.stderr
    assert handle.status == "finished"
    until(lambda: len(handle.trace()) == 2, "the plug delivers")
    run = until(
        lambda: handle.trace() if "store.save  finished" in str(handle.trace()) else None,
        "it is saved",
    )
    assert [item.socket for item in run] == ["price.total", "store.save"]
    assert shop.handle(run.calls[1].id).result(timeout=TIMEOUT) == ["saved", 9]


def test_timed_out_call_continues_until_cancelled(shop: Flow) -> None:
    handle = shop.price.never.send(1)
    with pytest.raises(TimedOut, match=r"price\.never: no result after 0\.2 s"):
        handle.result(timeout=0.2)
    until(lambda: handle.status == "running", "it runs")
    handle.cancel()
    with pytest.raises(CallFailed) as caught:
        handle.result(timeout=TIMEOUT)
    assert caught.value.kind == "cancelled"


def test_event_loop_awaits_hundreds_of_calls(shop: Flow) -> None:
    async def work() -> tuple[list[int], list[int]]:
        calls = [shop.price.total.acall([n, 1], timeout=TIMEOUT) for n in range(200)]
        mapped = [item async for item in shop.price.echo.amap(range(20), timeout=TIMEOUT)]
        return list(await asyncio.gather(*calls)), mapped

    totals, mapped = asyncio.run(work())
    assert totals == [n + 1 for n in range(200)]
    assert mapped == list(range(20))


def test_threads_share_a_flow(shop: Flow) -> None:
    with ThreadPoolExecutor(8) as pool:
        results = pool.map(lambda n: shop.price.echo(n, timeout=TIMEOUT), range(100))
        assert list(results) == list(range(100))


@pytest.mark.parametrize("cluster", ["embedded"], indirect=True)
def test_export_from_a_class_is_the_recipe_that_was_applied(shop: Flow, cluster: Cluster) -> None:
    done = subprocess.run(
        [sys.executable, "-m", "flowctl", "export", "--from", "client_shop:Shop"],
        env={**cluster.env, "PYTHONPATH": str(Path(__file__).parents[2])}, cwd=cluster.home,
        capture_output=True, text=True, timeout=TIMEOUT, check=True,
    )  # fmt: skip
    assert done.stdout == cluster.flowctl("export", "shop")
    assert "price.total -> store.save" in done.stdout
