"""Stored values live as long as anything refers to them; stores, backups and accounts."""

import errno
import io
import os
from collections.abc import Iterator
from contextlib import AbstractContextManager, closing
from dataclasses import replace
from pathlib import Path

import pytest

from agentd.worker.inbox import Inbox
from agentd.worker.value_transfers import ValueTransfers
from flowctl.base.config.settings import load
from flowctl.errors import Denied, InvalidInput, Misconfigured, NotFound, Unavailable
from flowctl.features.backup.services import backups
from flowctl.model.calls.messages import ObjectPayload, Outgoing, Payload, SendOptions
from flowctl.model.calls.values import Value
from flowctl.model.cluster.access import Role
from flowctl.model.cluster.stored_values import CHUNK, StoredValue
from flowctl.model.networks.flow import NetworkSpec, Socket
from flowctl.portable.formats.references import LARGE, ids_in
from flowctl.services.access import secret_values
from flowctl.services.calls import calls
from flowctl.services.control import Control, open_control
from flowctl.services.networks import sockets
from flowctl.services.queues import queues, trash
from flowctl.services.values import collection, configuration, payloads, transfers
from flowctl.services.values import stores as value_stores
from flowctl.state.store import Store
from tests.servers import minio
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team
from tests.support.canvases import funnel, launch_commit, step, success_commit
from tests.support.flows import item, route
from tests.support.inbox import until
from tests.support.needs import need

CONTENT = os.urandom(CHUNK + LARGE)
SAVE = "shop.store.save"


@pytest.fixture(autouse=True)
def _without_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(collection, "LEAST_AGE", 0.0)


def open_home(home: Path, **environ: str) -> AbstractContextManager[Control]:
    settings = load({"FLOWCTL_HOME": str(home), **environ})
    settings.paths.make()
    return open_control(settings, name="test")


@pytest.fixture
def control(store: Store, state_url: str, tmp_path: Path) -> Iterator[Control]:
    broker = f"embedded:///{tmp_path / 'broker.db'}"
    with open_home(tmp_path, FLOWCTL_STATE=state_url, FLOWCTL_BROKER=broker) as opened:
        stores.apply(store, stores.shop())
        yield replace(opened, store=store).for_user("cli")


@pytest.fixture
def save(control: Control) -> Socket:
    queues.ensure(control, queues.model_queue_names(control))
    return sockets.find(control, "shop/store.save")


@pytest.fixture(scope="module")
def server() -> Iterator[minio.MinioServer]:
    need(bool(minio.program()), "MinIO")
    made = minio.MinioServer()
    try:
        yield made.start()
    finally:
        made.close()


def stored(control: Control, content: bytes = CONTENT) -> Payload:
    return calls.sendable(control, "shop", [calls.bytes_payload(content)])[0]


def read(control: Control, value: Value) -> bytes:
    found: bytes = payloads.python_value(control, value.body)
    return found


def use_bucket(control: Control, server: minio.MinioServer) -> None:
    secret_values.new_key(control)
    with pytest.MonkeyPatch.context() as patch:
        for name, value in minio.CREDENTIALS.items():
            patch.setenv(name, value)
        configuration.set_store(control, server.url)


@pytest.mark.slow
def test_a_value_lives_in_a_queue_a_timer_and_the_trash(control: Control, save: Socket) -> None:
    calls.send(control, save, [calls.bytes_payload(CONTENT)])
    calls.send(control, save, [calls.bytes_payload(CONTENT)], SendOptions(delay=1e7))
    lost = stored(control)
    assert (collection.count_unused(control), collection.collect_now(control)) == (1, 1)
    with pytest.raises(NotFound, match="was collected"):
        read(control, lost)
    assert [read(control, message) for message in queues.peek(control, SAVE)] == [CONTENT] * 2
    trash.throw(control, SAVE, "purge")
    assert collection.collect_now(control) == 0
    trash.empty(control)
    control.store.traffic.calls.expire(control.clock.now(), 10)
    assert collection.collect_now(control) == 2
    assert configuration.usage(control)[0].values == 0


@pytest.mark.parametrize("padding", [b"", b" ", b"  "])
@pytest.mark.slow
def test_a_value_lives_in_a_record_and_in_the_outbox(control: Control, padding: bytes) -> None:
    result, sent = stored(control), stored(control)
    commit = stores.finished_commit("a")
    message = stores.message("b", body=padding + sent.body)
    commit.result, commit.outgoing = result, (Outgoing(queue=SAVE, message=message),)
    control.store.traffic.recorder.commit([commit])
    assert collection.collect_now(control) == 0
    control.store.traffic.outbox.mark_sent(commit.outgoing)
    assert collection.collect_now(control) == 1
    assert read(control, result) == CONTENT


def test_a_value_that_a_worker_reports_is_not_deleted(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    held = stored(control)
    monkeypatch.setattr(
        collection, "_pause", lambda _: control.store.values.mark_used(ids_in(held.body))
    )
    assert collection.collect_now(control) == 0
    assert read(control, held) == CONTENT


def test_the_scheduler_deletes_only_what_was_unused_long_enough(control: Control) -> None:
    began = control.clock.now()
    stored(control)
    assert (collection.collect(control, began), collection.collect(control, began)) == (0, 0)
    assert collection.collect(control, control.clock.now()) == 1


def test_values_stay_readable_when_the_store_changes(control: Control, tmp_path: Path) -> None:
    first = stored(control)
    configuration.set_store(control, str(shared := tmp_path / "shared"))
    second = stored(control)
    assert (shared / ids_in(second.body)[0]).read_bytes() == CONTENT
    assert [read(control, value) for value in (first, second)] == [CONTENT] * 2
    assert [(row.values, row.is_current) for row in configuration.usage(control)] == [(1, True), (1, False)]  # fmt: skip
    (shared / ids_in(second.body)[0]).chmod(0o644)
    (shared / ids_in(second.body)[0]).write_bytes(b"cut")
    with pytest.raises(NotFound, match="has 3 of its"):
        read(control, second)
    assert collection.collect_now(control) == 2
    assert [path.name for path in shared.iterdir()] == [value_stores.SIGN]


def test_a_sender_without_the_directory_uses_the_database(control: Control, tmp_path: Path) -> None:
    configuration.set_store(control, str(shared := tmp_path / "shared"))
    earlier = stored(control)
    shared.rename(tmp_path / "unmounted")
    assert read(control, stored(control)) == CONTENT
    with pytest.raises(Misconfigured, match="is not available on this host"):
        read(control, earlier)
    assert collection.collect_now(control) == 1
    (tmp_path / "unmounted").rename(shared)
    control.store.values.mark_used(ids_in(earlier.body))  # too late
    assert transfers.delete_expired(control) == 1  # as a worker does
    assert [path.name for path in shared.iterdir()] == [value_stores.SIGN]


def test_a_worker_deletes_expired_values_that_the_scheduler_cannot_reach(
    control: Control, tmp_path: Path
) -> None:
    configuration.set_store(control, str(shared := tmp_path / "shared"))
    expired = shared / ids_in(stored(control).body)[0]
    shared.rename(tmp_path / "unmounted")
    collection.collect_now(control)
    (tmp_path / "unmounted").rename(shared)
    assert expired.exists()
    call = item(route())
    call.input = stored(control)
    inbox = Inbox(lambda: None, lambda: 0.0)
    with closing(ValueTransfers(control, inbox, pytest.fail, pytest.fail)) as worker:
        worker.tick(control.clock.monotonic(), [call])
        until(lambda: not control.store.values.expired(), "the expired value is deleted")
    assert not expired.exists()
    assert read(control, call.input) == CONTENT


@pytest.mark.parametrize("url", ["bucket", "ftp://host/a", "s3://a?user=b", "s3://a:b@c", "s3://"])
def test_an_invalid_store_changes_nothing(control: Control, url: str) -> None:
    with pytest.raises(InvalidInput):
        configuration.set_store(control, url)
    assert control.store.values.settings() == []


def test_the_error_of_a_full_disk_names_store_and_remedy(control: Control) -> None:
    with pytest.raises(Unavailable) as raised, value_stores.store_errors(control, "/mnt/values"):
        raise OSError(errno.ENOSPC, "No space left on device")
    assert raised.value.message == "the value store /mnt/values is full"
    assert "flowctl gc" in raised.value.remedy


def test_what_a_crash_left_is_deleted(control: Control) -> None:
    control.store.values.begin(StoredValue(id="0" * 32, store="database", size=9), "shop")
    control.store.values.add_chunk("0" * 32, 0, b"half")
    assert collection.collect_now(control) == 1
    assert control.store.values.chunk("0" * 32, 0) == b""


@pytest.mark.slow
def test_a_bucket_holds_values_and_its_credentials_are_a_secret(
    control: Control, server: minio.MinioServer, tmp_path: Path
) -> None:
    use_bucket(control, server)
    assert "not-a-secret" not in str(control.store.dump())
    value = stored(control, content := CONTENT * 4)
    assert server.keys() == [f"flows/{ids_in(value.body)[0]}"]
    secret_values.new_key(control)
    secret_values.reencrypt(control)
    (keys := tmp_path / "newest").write_text(control.settings.secret_keys.read_text().split()[-1])
    assert (
        read(replace(control, settings=replace(control.settings, secret_keys=keys)), value)
        == content
    )
    with pytest.raises(Misconfigured, match="no credentials"):
        read(
            replace(control, settings=replace(control.settings, secret_keys=tmp_path / "no")), value
        )
    assert collection.collect_now(control) == 1
    assert server.keys() == []


@pytest.mark.slow
def test_wrong_credentials_change_nothing(
    control: Control, server: minio.MinioServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in minio.CREDENTIALS:
        monkeypatch.setenv(name, "incorrect")
    with pytest.raises(Unavailable, match="InvalidAccessKeyId"):
        configuration.set_store(control, server.url)
    assert control.store.values.settings() == []


@pytest.mark.slow
def test_a_backup_contains_the_values_of_all_stores(
    control: Control, save: Socket, server: minio.MinioServer, tmp_path: Path
) -> None:
    calls.send(control, save, [calls.bytes_payload(CONTENT)])
    use_bucket(control, server)
    calls.send(control, save, [calls.bytes_payload(CONTENT[::-1])])
    backups.write(control, (backup := io.BytesIO()).write, bool)
    with open_home(tmp_path / "other") as other:
        backups.restore(other, io.BytesIO(backup.getvalue()), "backup", replace=False, report=bool)
        assert collection.collect_now(other) == 0
        sent = other.store.traffic.outbox.list_unsent(other.clock.now(), 10)
        assert [read(other, item.message) for item in sent] == [CONTENT, CONTENT[::-1]]
    backups.restore(control, io.BytesIO(backup.getvalue()), "backup", replace=True, report=bool)
    assert server.keys() == []


def test_rabbitmq_queues_are_searched(control: Control, rabbit_url: str, tmp_path: Path) -> None:
    network = f"values{os.getpid()}"
    stores.apply(control.store, NetworkSpec(name=network, processors=(stores.processor("p", "f"),)))
    with open_home(tmp_path / "rabbit", FLOWCTL_BROKER=rabbit_url) as opened:
        rabbit = replace(control, lazy_broker=opened.lazy_broker)
        socket = sockets.find(rabbit, f"{network}/p.f")
        calls.send(rabbit, socket, [calls.bytes_payload(CONTENT)])
        assert collection.collect_now(rabbit) == 0
        rabbit.broker.delete_all([socket.queue])
        assert collection.collect_now(rabbit) == 1


def test_accounts_read_only_the_values_of_their_networks(
    shared_postgres: PostgresServer, tmp_path: Path
) -> None:
    team = Team(shared_postgres)

    def session(name: str, role: Role, **fields: object) -> AbstractContextManager[Control]:
        team.add(name, role, **fields)
        return open_home(
            tmp_path, FLOWCTL_STATE=team.url(name), FLOWCTL_BROKER=f"embedded:///{tmp_path}/b"
        )

    try:
        stores.apply(team.owner, stores.shop())
        stores.apply(team.owner, NetworkSpec(name="mail", processors=(stores.processor("p", "f"),)))
        with session("ana", Role.OPERATOR, networks=("shop",)) as ana:
            value = stored(ana)
            assert read(ana, value) == CONTENT
            assert collection.collect_now(ana) == 0
        for statement in ("DELETE FROM value_chunk", "UPDATE stored_value SET is_complete = FALSE"):
            assert team.sql("ana", statement) == [(0,)]
        with session("hidden", Role.OPERATOR, hides_payloads=True) as hidden:
            own = stored(hidden)
            with pytest.raises(Denied):
                read(hidden, own)
        with session(
            "caller", Role.CALLER, networks=("shop",), sockets=("shop/store.save",)
        ) as caller:
            listed = ObjectPayload(b"", value=[CONTENT])
            assert read(caller, *calls.sendable(caller, "shop", [listed], "store.save")) == [
                CONTENT
            ]
            caller.store.values.add("1" * 32, b"[1]", "shop")  # as when the broker refuses it
            assert b"".join(transfers.chunks(caller, transfers.find(caller, "1" * 32))) == b"[1]"
            with pytest.raises(NotFound):
                read(caller, value)
            commit = stores.finished_commit("a", socket="store.save", sender="caller")
            commit.result = value
            team.owner.traffic.recorder.commit([commit])
            assert read(caller, value) == CONTENT
        with session("ben", Role.VIEWER, networks=("mail",)) as ben:
            with pytest.raises(NotFound):
                read(ben, value)
            with session("worker", Role.AGENT) as worker:
                worker.store.values.share(ids_in(value.body), "mail")
            assert (
                b"".join(transfers.chunks(ben, transfers.find(ben, *ids_in(value.body)))) == CONTENT
            )
        with session("planner", Role.SCHEDULER) as scheduler:
            scheduler.store.values.add("0" * 32, b"[]", "shop")  # as when it ends the last step
            assert collection.collect_now(scheduler) == 4
        assert team.superuser("SELECT count(DISTINCT value_id) FROM value_chunk") == "1"
    finally:
        team.close()


@pytest.mark.slow
def test_a_large_list_of_results_is_stored_and_kept_while_it_is_needed(
    control: Control, tmp_path: Path
) -> None:
    configuration.set_store(control, str(tmp_path / "other"))
    pages = [f"{number}" * 900_000 for number in range(10)] * 2
    program = funnel(*[step()] * len(pages), final=step("d.size"))
    recorder = control.store.traffic.recorder
    steps = recorder.commit([launch_commit(program, 0)]).next_steps["root"]
    following = []
    for sent, page in zip(steps, pages, strict=True):
        commit = success_commit(sent)
        commit.result = Value(f'"{page}"'.encode())
        following += recorder.commit([commit]).next_steps[commit.call.id]
    (final,) = following
    assert len(final.message.body) < 200
    assert collection.collect_now(control) == 0
    assert read(control, final.message) == pages
    control.store.traffic.outbox.mark_sent([final])
    assert collection.collect_now(control) == 1
