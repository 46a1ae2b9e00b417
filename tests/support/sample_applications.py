"""Applications at work, without daemons: an order flow, and one of many tasks with one that takes all time."""

from collections import Counter
from collections.abc import Sequence
from datetime import timedelta
from itertools import product

from flowctl.broker.base import QueueSpec
from flowctl.model.calls.messages import Failure
from flowctl.model.cluster.charts import Traffic, bucket_of
from flowctl.model.cluster.reports import Sample
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec, SocketSpec
from flowctl.model.networks.schedule import Schedule
from flowctl.model.networks.webhooks import Webhook
from flowctl.model.states import CallStatus, ProcessorStatus
from flowctl.planning.health import Health
from flowctl.services.control import Control
from flowctl.services.queues import queues
from tests.support import stores
from tests.support.sample_cluster import id_of

_VERBS = ("cleanup", "export", "index", "send", "sync")
_NOUNS = ("customer", "invoice", "order", "payment", "product", "report", "subscription", "webhook")
HEAVY, FAILING, UNUSED = "tasks.sync_report", "tasks.send_payment", "tasks.cleanup_customer"
_ORDER_FLOW = (
    ("tasks.receive", "tasks.price"), ("tasks.price", "tasks.bill"), ("tasks.bill", "review.review"),
    ("review.review", "tasks.charge"), ("tasks.bill", "tasks.charge"),
)  # fmt: skip


def orders(control: Control) -> None:
    """Add the network `orders`: a webhook, a composition with an approval, and a nightly task that never ran."""
    sockets = [SocketSpec(name=name, task=name) for name in ("bill", "charge", "price")]
    sockets.append(SocketSpec(name="receive", task="receive", webhook=Webhook()))
    sockets.append(SocketSpec(name="report", task="report", schedule=Schedule(cron="0 3 * * *")))
    _start(control, "orders", sockets, stores.processor("review", "review"))
    ids = {socket.name: socket.id for socket in control.store.flows.sockets("orders")}
    control.store.learned_sends.record({(ids[a], ids[b]): 1 for a, b in _ORDER_FLOW}, ())
    for name, calls in (("receive", 20), ("price", 60), ("bill", 20), ("charge", 16)):
        work(control, "orders", f"tasks.{name}", calls, 0.02)


def saas(control: Control, count: int = 40) -> None:
    """Add the network `saas`: `HEAVY` takes nearly all time, `FAILING` fails, and `UNUSED` never ran."""
    names = [f"{verb}_{noun}" for verb, noun in product(_VERBS, _NOUNS)]
    names += [f"other_{number}" for number in range(count - len(names))]
    _start(control, "saas", [SocketSpec(name=name, task=name) for name in sorted(names)])
    for name in names[2::3]:
        work(control, "saas", f"tasks.{name}", 2, 0.001)
    work(control, "saas", HEAVY, 38, 1.0)
    work(control, "saas", FAILING, 5, 0.002, fails=True)
    enqueue(control, f"saas.{HEAVY}", 240, seconds_ago=45)
    enqueue(control, f"saas.{FAILING}.dead", 5, seconds_ago=10)


def _start(
    control: Control, network: str, sockets: Sequence[SocketSpec], *others: ProcessorSpec
) -> None:
    tasks = stores.processor("tasks", sockets=tuple(sockets), concurrency=2, typed=True)
    stores.apply(control.store, NetworkSpec(name=network, processors=(*others, tasks)))
    flows = control.store.flows
    flows.record_health({
        (network, spec.name): Health(status=ProcessorStatus.RUNNING, deployed=spec.concurrency, running=spec.concurrency)
        for spec in (*others, tasks)
    })  # fmt: skip
    specs = queues.specs_of(flows.sockets(), flows.plugs())
    control.broker.declare([QueueSpec(name=spec.name) for spec in specs])


def work(
    control: Control, network: str, socket: str, calls: int, seconds: float, *, fails: bool = False
) -> None:
    """Record calls that ended evenly within the last 20 seconds, and the samples of their traffic."""
    now, batch, ended = control.clock.now(), [], Counter[int]()
    failure = Failure(type="KeyError", message="'mug'", traceback="KeyError: 'mug'")
    for number in range(calls):
        ago = 19.9 * number / calls
        end = now - timedelta(seconds=ago)
        start = end - timedelta(seconds=seconds)
        ended[int(ago // 5)] += 1
        batch.append(
            stores.finished_commit(
                id_of(f"{network} {socket} {fails}", number), network=network, socket=socket,
                run_id=id_of(socket, number), duration=seconds, result=None if fails else b"1",
                status=CallStatus.FAILED if fails else CallStatus.FINISHED, failure=failure if fails else None,
                sent_at=start, received_at=start, started_at=start, finished_at=end,
            )
        )  # fmt: skip
    control.store.traffic.recorder.commit(batch)
    for step, count in ended.items():
        durations = {bucket_of(seconds): count}
        traffic = Traffic(5.0, taken=count, failed=count if fails else 0, durations=durations)
        _sample(control, f"{network}.{socket}", 5 * step, "traffic", count, traffic)


def enqueue(control: Control, queue: str, count: int, *, seconds_ago: int) -> None:
    """Publish messages, with the samples that show when they arrived."""
    sent_at = control.clock.now() - timedelta(seconds=seconds_ago)
    stores.enqueue(
        control,
        [stores.outgoing(id_of(queue, number), queue, sent_at=sent_at) for number in range(count)],
    )
    _sample(control, queue, seconds_ago, "traffic", 0, Traffic(5.0, growth=count))
    _sample(control, queue, seconds_ago + 5, "ready", 0)
    for ago in range(seconds_ago, -1, -60):
        _sample(control, queue, ago, "ready", count)


def _sample(
    control: Control, queue: str, seconds_ago: int, metric: str, value: int, traffic: Traffic | None = None
) -> None:  # fmt: skip
    at = control.clock.now() - timedelta(seconds=seconds_ago)
    control.store.scheduling.sample(
        [Sample(at=at, kind="queue", object=queue, metric=metric, value=value, traffic=traffic)]
    )
