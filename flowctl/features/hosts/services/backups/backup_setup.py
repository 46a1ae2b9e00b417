"""Sets up the automatic backups of a cluster, after its hosts are installed.

The database records their place. The host that makes them has their settings, with the public part
of the recovery key (`cluster_key.py`).
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from hashlib import sha256
from urllib.parse import urlsplit

import msgspec
from msgspec.structs import replace

from flowctl.base.config import encryption
from flowctl.base.config.addresses import nodes_of
from flowctl.base.config.settings import Settings
from flowctl.errors import FlowError, Refused, Unavailable
from flowctl.features.backup.services.automatic import BackupJob
from flowctl.features.hosts.rules.automatic_backups import OFF, BackupLocation
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.installation import HERE, Installation
from flowctl.features.hosts.services.servers.servers_hosts import ServersHosts
from flowctl.features.hosts.services.ssh import LONG, Shell
from flowctl.model.cluster.backups import AUTOMATIC, BackupRecord, automatic_of
from flowctl.services.control import Control
lazy from flowctl.features.backup.services import credentials
lazy from flowctl.features.hosts.rules import automatic_backups
lazy from flowctl.features.hosts.rules import host_install as plans
lazy from flowctl.features.hosts.services import addresses, host_access, host_install
lazy from flowctl.features.hosts.services.backups import backup_timer, cluster_key
lazy from flowctl.features.hosts.services.servers import server_context
lazy from flowctl.services.values import bucket_clients

_BACKUPS_SCHEMA = 51
"""The first schema version with records of backups."""


class BackupSetup:
    """The backups that one command requests, or gives a cluster by default."""

    def __init__(
        self,
        settings: Settings,
        installation: Installation,
        report: Callable[[str, str], None],
        *,
        requested: BackupLocation | None,
        servers: ServersHosts | None,
        bucket_credentials: str = "",
    ) -> None:
        """Without `servers`, the backups contain only the data, and no credentials."""
        self._settings = settings
        self._installation = installation
        self._report = report
        self._requested = requested
        self._servers = servers
        self._bucket_credentials = bucket_credentials
        self._key_file = credentials.key_file(settings)

    def applies_without_servers(self, present: BackupRecord | None) -> bool:
        """Return whether a command without `--servers` sets backups up.

        By default it makes the first ones, unless only `--servers` can make them complete.
        """
        if self._requested is not None:
            return True
        return present is None and not server_context.installed_host(self._settings)

    def plan(self, present: BackupRecord | None, listed: Sequence[str]) -> list[tuple[str, str]]:
        """Return each change with the name of its host; `listed` are the hosts of the cluster.

        Raises:
            Refused: the request cannot be fulfilled.
        """
        place = self._choose(present, listed)
        before = automatic_backups.location_in(present)
        if place is None or place == before:
            return []
        if place.bucket and self._requested and not self._bucket_credentials:
            raise Refused(
                f"{place.host} would write {place.bucket} with its cloud role, "
                "so its tasks could read the backups",
                remedy=_bucket_remedy(),
            )

        changes = list(automatic_backups.describe(place, before))
        if place.host and self._servers is None:
            changes.append((HERE, f"keep a copy of {self._settings.secret_keys} elsewhere"))
        elif place.host and not (present and present.key_id):
            changes.append((HERE, f"create a recovery key; {self._advice()}"))
        elif place == OFF and present and present.key_id:
            changes.append((HERE, "give up the recovery key: later backups get a new one"))
        return changes

    def warnings(
        self, present: BackupRecord | None, listed: Sequence[str]
    ) -> Iterator[tuple[str, str]]:
        """Yield each warning with the name of its host; the arguments are those of `plan`."""
        place = self._choose(present, listed)
        if place == OFF:
            return

        yield from self._readable_by_tasks(place, present)
        if place is None:
            yield HERE, "warning: the cluster gets no backups, as none of the hosts has services"
            yield HERE, "try: run `flowctl backup FILE` every night, on a machine without tasks"
        elif self._is_beside_servers(place) and self._servers and self._servers.is_replicated:
            yield place.host, "warning: if it and another member are lost, no backup is left"
            yield place.host, "try: add a fourth host, or --backups s3://BUCKET"
        elif self._is_beside_servers(place):
            yield place.host, "warning: it has the servers and their only backups"
            yield place.host, "try: add a second host, or --backups s3://BUCKET"
        elif self._servers is None:
            yield place.host, "warning: the backups contain no passwords"
            if servers := server_context.installed_host(self._settings):
                yield place.host, f"try: add --servers {servers}"

    def run(self, control: Control, former: BackupRecord | None = None) -> None:
        """Set the backups up, and make one if anything has changed.

        `former` is the record in a recovered backup. A failure becomes the outcome of its host.
        """
        present = automatic_of(control.store.backups.records()) or former
        hosts = {host.name: host for host in addresses.known_addresses(control) if not host.failure}
        place = self._choose(present, list(self._installation.surveyed if former else hosts))
        if place is None or (place.host and place.host not in hosts):
            return  # its installation has failed, which the outcome shows

        if place == OFF:
            control.store.backups.put(_first_record(control))
        else:
            try:
                has_earlier = present is not None and present.host in hosts
                self._set_up(control, hosts[place.host], place, present, has_earlier=has_earlier)
            except FlowError as error:
                error.message = f"backups: {error.message}"
                self._installation.fail(hosts[place.host], error)

        now = automatic_of(control.store.backups.records())
        if present and now and present.host != now.host and present.host in hosts:
            self._remove_timer(hosts[present.host])

    def _readable_by_tasks(
        self, place: BackupLocation | None, present: BackupRecord | None
    ) -> Iterator[tuple[str, str]]:
        """Yield a warning if the backups leave the only host with the bucket's credentials."""
        # A host keeps the credentials of its bucket only while the place stays.
        is_new = place != automatic_backups.location_in(present)
        if place and place.bucket and is_new and not self._bucket_credentials:
            yield place.host, "warning: its role writes the bucket, so tasks can read the backups"
            yield place.host, f"try: {_bucket_remedy()}"

    def _choose(self, present: BackupRecord | None, listed: Sequence[str]) -> BackupLocation | None:
        if self._servers is None and present and present.key_id and self._requested != OFF:
            raise Refused(
                "the backups contain the keys of the servers",
                remedy=f"add --servers {present.servers}",
            )

        failed = {outcome.host for outcome in self._installation.outcomes if outcome.error}
        surveyed = self._installation.surveyed
        candidates = [name for name in surveyed if surveyed[name].has_services]
        if self._requested and self._requested.host not in ("", *candidates):
            raise Refused(f"--backups {self._requested.host}: the host must run systemd services")

        return automatic_backups.choose_location(
            self._requested,
            present,
            candidates=[name for name in candidates if name not in failed],
            listed=listed,
            beside_servers=self._hosts_with_servers(),
        )

    def _hosts_with_servers(self) -> set[str]:
        surveyed = self._installation.surveyed
        if self._servers is None:
            databases = {urlsplit(url).hostname for url in nodes_of(self._settings.state)}
            return {
                name
                for name, host in surveyed.items()
                if databases & {host.host.bare.lower(), host.hostname.lower()}
            }
        aliases = [name for name in surveyed if self._servers.is_named(surveyed[name].hostname)]
        hosts = self._servers.hosts
        hostnames = [name for host in hosts for name in host.facts.hostnames]
        return {*(host.name for host in hosts), *hostnames, *aliases}

    def _is_beside_servers(self, place: BackupLocation) -> bool:
        return place.host in self._hosts_with_servers() and not place.bucket

    def _set_up(
        self,
        control: Control,
        host: HostAddress,
        place: BackupLocation,
        present: BackupRecord | None,
        *,
        has_earlier: bool,
    ) -> None:
        """With `has_earlier`, backups stay in the `present` place if the first new one fails."""
        with host_access.connect(host, partial(self._report, host.name)) as shell:
            facts = host_install.require_installed(shell, host)
            output = shell.run(["sh", "-c", backup_timer.STATE])
            before = plans.answer(output, BackupJob)
            is_enabled = output.strip().splitlines()[-2] == "enabled"

            job = self._job(before, place, present.key_id if present else "")
            recorded = automatic_of(control.store.backups.records())
            record = self._record(recorded or _first_record(control), place, job)
            is_current = is_enabled and job == before and record == recorded
            if is_current and record.good_at and not record.failure:
                return

            files = (str(backup_timer.JOB), *backup_timer.UNITS)
            shell.run(["sh", "-c", backup_timer.KEEP_OTHER_UNITS, "sh", *files])
            program = f"{facts.path}/{plans.CURRENT}/bin/flowctl"
            install_timer = partial(shell.run_with_secrets, [program, "resident", "timer"])
            install_timer(msgspec.json.encode(job))

            control.store.backups.put(replace(record, failure=""))
            try:
                _make_backup(control, shell)
            except FlowError as error:
                if present and has_earlier and automatic_backups.location_in(present) != place:
                    control.store.backups.put(present)
                    if present.host == place.host:
                        install_timer(msgspec.json.encode(before))
                    else:
                        shell.run(["sh", "-c", backup_timer.REMOVE], timeout=LONG)
                    error.message += f"; the backups stay {present.place}"
                raise

    def _job(self, before: BackupJob, place: BackupLocation, key_id: str) -> BackupJob:
        """Return the settings for a host; it keeps the credentials of its bucket."""
        kept = before.bucket_credentials if before.bucket == place.bucket else ""
        bucket_credentials = (self._bucket_credentials or kept) if place.bucket else ""
        job = BackupJob(bucket=place.bucket, bucket_credentials=bucket_credentials)
        if self._servers is None:
            return job
        identity = self._servers.prepare_backups()
        public_key = self._find_key(self._servers, before, key_id) if key_id else self._create_key()
        for host in self._servers.hosts:
            with host.connect() as shell:
                cluster_key.store(shell, public_key)
        digest = sha256(msgspec.json.encode([public_key, identity])).hexdigest()
        is_same = digest == before.servers_digest
        servers = before.servers if is_same else credentials.encrypt(identity, public_key)
        return replace(job, public_key=public_key, servers=servers, servers_digest=digest)

    def _find_key(self, servers: ServersHosts, before: BackupJob, key_id: str) -> str:
        """Return the public part of the recovery key that the backups have had.

        Raises:
            Refused: it is not at hand; with another one, the saved key would open no backup.
        """
        for host in servers.hosts:
            with host.connect() as shell:
                if public_key := cluster_key.find(shell, key_id, [before.public_key]):
                    return public_key
        if public_key := credentials.find_public_key(self._key_file, key_id):
            return public_key
        raise Refused(
            f"neither the hosts nor {self._key_file} have the recovery key {key_id}",
            remedy="add it to that file; for a new key, first install with --backups none",
        )

    def _create_key(self) -> str:
        public_key = credentials.create_key(self._key_file)
        self._report(HERE, f"a new recovery key was created; {self._advice()}")
        return public_key

    def _advice(self) -> str:
        return f"keep a copy of {self._key_file} away from the hosts"

    def _record(self, before: BackupRecord, place: BackupLocation, job: BackupJob) -> BackupRecord:
        is_moved = automatic_backups.location_in(before) != place
        return replace(
            before,
            host=place.host,
            bucket=place.bucket,
            servers=self._servers.name if self._servers else "",
            is_beside_servers=self._is_beside_servers(place),
            key_id=encryption.id_of(job.public_key) if job.public_key else "",
            good_at=None if is_moved else before.good_at,
            file="" if is_moved else before.file,
        )

    def _remove_timer(self, host: HostAddress) -> None:
        report = partial(self._report, host.name)
        try:
            with host_access.connect(host, report) as shell:
                shell.run(["sh", "-c", backup_timer.REMOVE], timeout=LONG)
        except FlowError as error:
            report(f"warning: it may still make backups: {error.message}")
            report(f"try: systemctl disable --now {backup_timer.TIMER}")


def read_automatic(control: Control) -> BackupRecord | None:
    """Return the record of the automatic backups, if there is one; also before a migration."""
    present, _ = control.store.schema()
    return automatic_of(control.store.backups.records()) if present >= _BACKUPS_SCHEMA else None


def missing_warnings(settings: Settings) -> list[tuple[str, str]]:
    """Return the warning for a cluster that a command leaves without automatic backups."""
    servers = server_context.installed_host(settings)
    option = f" --servers {servers}" if servers else ""
    return [
        (HERE, "warning: the cluster has no automatic backups"),
        (HERE, f"try: flowctl host install @all{option}"),
    ]


def _first_record(control: Control) -> BackupRecord:
    return BackupRecord(kind=AUTOMATIC, since=control.clock.now())


def _make_backup(control: Control, shell: Shell) -> None:
    shell.report("making a backup")
    quiet = f"systemctl start {backup_timer.SERVICE} 2>/dev/null"
    with suppress(Refused):  # the record has the cause
        shell.run(["sh", "-c", quiet], timeout=4 * LONG)
        return
    record = automatic_of(control.store.backups.records())
    cause = record.failure if record and record.failure else "the service failed"
    raise Unavailable(cause, remedy=f"journalctl -u {backup_timer.SERVICE} on the host")


def _bucket_remedy() -> str:
    return f"set lasting {' and '.join(bucket_clients.VARIABLES)}, and use --backups s3://BUCKET"
