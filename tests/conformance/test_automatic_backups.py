"""Automatic backups on real servers: the passwords of accounts, and buckets."""

import random
from contextlib import closing
from datetime import timedelta
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.errors import Unavailable
from flowctl.features.backup.rules import file_names
from flowctl.features.backup.services import automatic, backups, credentials, logins
from flowctl.features.backup.services.automatic import BackupJob
from flowctl.features.backup.services.backup_buckets import BackupBucket
from flowctl.features.hosts.services import host_logins
from flowctl.features.hosts.services.backups import backup_sources
from flowctl.model.cluster.access import Role
from flowctl.model.cluster.backups import AUTOMATIC, BackupRecord
from flowctl.services.access import accounts
from flowctl.services.control import open_control
from flowctl.services.maintenance import missing_credentials
from tests.servers import minio
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.support import stores
from tests.support.accounts import OWNER, Team
from tests.support.needs import need

pytestmark = pytest.mark.slow("servers")


def test_accounts_keep_their_passwords_on_new_servers(
    shared_postgres: PostgresServer,
    rabbit_server: RabbitServer,
    management_url: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("FLOWCTL_MANAGEMENT", management_url)
    key_file = tmp_path / "recovery.keys"
    job = BackupJob(public_key=credentials.create_key(key_file))
    with closing(Team(shared_postgres)) as team, rabbit_server.administrator("automatic") as broker:
        team.superuser(f"GRANT SELECT (rolname, rolpassword) ON pg_authid TO {OWNER}")
        urls = {"FLOWCTL_STATE": team.url(OWNER), "FLOWCTL_BROKER": broker}
        with open_control(load({"FLOWCTL_HOME": str(tmp_path), **urls})) as opened:
            control = opened.for_user("cli")
            context = accounts.add(
                control, accounts.new(control, "nina", Role.OPERATOR), management_url
            )
            verifiers = control.store.dumps.verifiers()
            file = automatic.make(control, job, tmp_path)
            accounts.delete(control, "nina", management_url)
            control.store.drop()
            with pytest.raises(Unavailable):
                host_logins.log_in(context.broker)

            with file.open("rb") as stream:
                encrypted = backups.contents(stream, "backup").header.credentials
            private_key = credentials.find_private_key(encrypted, key_file)
            decrypted = credentials.decrypt(encrypted, private_key, credentials.Credentials)
            for _ in range(2):  # as after an interruption
                with file.open("rb") as stream:
                    backups.restore_into_new_servers(control, stream, "backup")
                logins.restore(control, decrypted.logins)
            assert control.store.dumps.verifiers() == verifiers != {}
            host_logins.log_in(context.broker)
            assert missing_credentials.warnings(control) == []
            accounts.delete(control, "nina", management_url)


def test_each_upload_has_the_checksum_that_object_lock_demands(tmp_path: Path) -> None:
    """AWS refuses an upload without one. MinIO accepts that, but refuses a wrong one."""
    need(bool(minio.program()), "MinIO")
    uploads = []

    def note(request, **_):
        if request.method == "PUT":
            uploads.append("Content-MD5" in request.headers)

    with closing(minio.MinioServer()) as server:
        server.start()
        bucket = BackupBucket(server.url, ":".join(minio.CREDENTIALS.values()))
        bucket._bucket._client.meta.events.register("before-send.s3", note)
        for name, size in (("whole", 100), ("two-parts", 9 << 20)):
            (tmp_path / name).write_bytes(random.Random(1).randbytes(size))
            bucket.upload(tmp_path / name)
    assert uploads == [True] * 3


def test_a_bucket_gets_backups_and_loses_expired_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    need(bool(minio.program()), "MinIO")
    settings = load({"FLOWCTL_HOME": str(tmp_path / "home")})
    settings.paths.make()
    with closing(minio.MinioServer()) as server, open_control(settings) as control:
        server.start()
        stores.migrate(control.store)
        control.store.backups.put(
            BackupRecord(kind=AUTOMATIC, host="h3", since=control.clock.now())
        )
        recent, expired = (
            file_names.name_at(control.clock.now() - timedelta(days)) for days in (1, 15)
        )
        with closing(server.client()) as client:
            for name in (recent, expired, "other"):
                client.put_object(Bucket=minio.BUCKET, Key=f"flows/{name}", Body=b"")
        (tmp_path / recent).touch()
        job = BackupJob(bucket=server.url, bucket_credentials=":".join(minio.CREDENTIALS.values()))
        file = automatic.make(control, job, tmp_path)
        assert server.keys() == [f"flows/{name}" for name in (recent, file.name, "other")]
        assert list(tmp_path.glob("*.backup")) == [file]
        for name, value in minio.CREDENTIALS.items():
            monkeypatch.setenv(name, value)
        fetched = backup_sources.find(server.url, [], tmp_path, print)
        assert fetched.file.read_bytes() == file.read_bytes()
        assert fetched.origin == control.store.backups.records()[0].file
