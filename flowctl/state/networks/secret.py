"""Secrets of networks, and the keys with which they are encrypted."""

from collections.abc import Callable

from msgspec import structs

from flowctl.errors import NotFound
from flowctl.model.cluster.alerts import StoredChannel
from flowctl.model.networks.file_variables import last_version_of, variables_of
from flowctl.model.networks.flow import Network, Processor
from flowctl.model.networks.naming import nearest
from flowctl.model.networks.secret import Secret, SecretKey
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.rows import (
    bump_revision,
    delete,
    exactly,
    find,
    insert,
    load,
    select,
    update,
    within,
)
from flowctl.state.db.tables import NetworkRow, ProcessorRow, SecretKeyRow, SecretRow
from flowctl.state.db.traffic_tables import AlertChannelRow
from flowctl.state.db.value_tables import ValueStoreRow


class Secrets(Repository):
    """Encrypted values, and public keys."""

    @reading
    def encryption_keys(self) -> list[SecretKey]:
        """Return all keys, the newest first, which encrypts."""
        newest = (SecretKeyRow.created_at.desc(), SecretKeyRow.id)
        return load(self.database, SecretKey, SecretKeyRow, order=newest)

    @writing
    def add_key(self, key: SecretKey, *, only_first: bool = False) -> SecretKey:
        """Add a key and return the newest one; with `only_first`, add none if there is one."""
        bump_revision(self.database)  # before the read, so that only one user adds the first
        known = self.encryption_keys()
        if not (known and only_first) and key.id not in {other.id for other in known}:
            insert(self.database, SecretKeyRow, [structs.asdict(key)])
        return self.encryption_keys()[0]

    @reading
    def list_secrets(self, network: str = "") -> list[Secret]:
        """Return the secrets of a network, or of all."""
        return [secret for secret in self.list_with_former(network) if not secret.is_former]

    @reading
    def list_with_former(self, network: str = "") -> list[Secret]:
        """Return the same with the former values of env files."""
        where = within(SecretRow, network=network)
        return load(
            self.database, Secret, SecretRow, *where, order=(SecretRow.network, SecretRow.name)
        )

    @reading
    def fingerprints(self, network: str) -> dict[str, str]:
        """Return the fingerprints of a network's secrets, also outside the selected environment."""
        query = "SELECT name, fingerprint FROM secret WHERE network = {0}"
        query = query.format(self.database.driver.parameter)
        return dict(self.database.execute(query, (network,)).fetchall())

    @reading
    def of_stable_sides(self, network: str = "") -> dict[tuple[str, str], frozenset[str]]:
        """Return the secrets that the previous code in a rollout uses, by network and processor."""
        fields = ProcessorRow.network, ProcessorRow.name, ProcessorRow.stable
        where = ProcessorRow.stable.is_null(False), *within(ProcessorRow, network=network)
        rows = select(self.database, fields, *where)
        return {(owner, name): stable.secrets() for owner, name, stable in rows}

    @writing
    def save(self, secret: Secret) -> list[str]:
        """Store a secret; return the processors that use it, which get new executors.

        Raises:
            NotFound: the network does not exist.
        """
        bump_revision(self.database)
        find(self.database, Network, NetworkRow, "network", secret.network)
        where = exactly(SecretRow, network=secret.network, name=secret.name)
        versions = [old.version for old in load(self.database, Secret, SecretRow, *where)]
        delete(self.database, SecretRow, *where)
        row = structs.asdict(secret) | {"version": max(versions, default=0) + 1}
        insert(self.database, SecretRow, [row])
        return self._replace_executors(secret.network, secret.name)

    @writing
    def keep_former(self, former: Secret, oldest_version: int) -> None:
        """Store the former values of a file, and delete those that no version has any more."""
        restored = variables_of(former.fingerprint).restored.values()
        needed = {name for name, _ in restored}
        for old in self._former(former.network, former.own_name):
            if old.name == former.name:  # the first values of that version are the right ones
                return
            if last_version_of(old) < oldest_version and old.name not in needed:
                self._delete_row(old.network, old.name)
        insert(self.database, SecretRow, [structs.asdict(former)])

    def _former(self, network: str, name: str) -> list[Secret]:
        stored = self.list_with_former(network)
        return [secret for secret in stored if secret.is_former and secret.own_name == name]

    def _delete_row(self, network: str, name: str) -> bool:
        return bool(
            delete(self.database, SecretRow, *exactly(SecretRow, network=network, name=name))
        )

    @writing
    def reencrypt(self, encrypt_again: Callable[[Secret], Secret]) -> list[Secret]:
        """Encrypt all values with another key, and return the secrets that had an older one.

        `encrypt_again` returns a secret with the same value. Executors are not replaced.
        """
        bump_revision(self.database)  # before the read, so that nobody sets a value in between
        known = self.list_with_former()
        changed = [new for old in known if (new := encrypt_again(old)).key_id != old.key_id]

        for secret in changed:
            where = exactly(SecretRow, network=secret.network, name=secret.name)
            values = {"key_id": secret.key_id, "encrypted": secret.encrypted}
            update(self.database, SecretRow, where, **values)

        fields = (ValueStoreRow.url, ValueStoreRow.credentials)
        for url, old in select(self.database, fields, ValueStoreRow.credentials.is_null(False)):
            where = exactly(ValueStoreRow, url=url)
            update(self.database, ValueStoreRow, where, credentials=encrypt_again(old))

        for channel in load(self.database, StoredChannel, AlertChannelRow):
            if (secret := encrypt_again(channel.secret)).key_id != channel.key_id:
                where = exactly(AlertChannelRow, name=channel.name)
                values = {"key_id": secret.key_id, "encrypted": secret.encrypted}
                update(self.database, AlertChannelRow, where, **values)
                changed.append(secret)

        return changed

    @writing
    def delete(self, network: str, name: str) -> list[str]:
        """Delete a secret; return the processors that use it, which cannot start executors now.

        Raises:
            NotFound: it does not exist.
        """
        bump_revision(self.database)
        for former in self._former(network, name):
            self._delete_row(network, former.name)
        if not self._delete_row(network, name):
            near = nearest(name, [secret.name for secret in self.list_secrets(network)])
            raise NotFound("secret", name, near=near, remedy="flowctl secret ls")
        return self._replace_executors(network, name)

    def _replace_executors(self, network: str, name: str) -> list[str]:
        inside = ProcessorRow.network == network
        stable = self.of_stable_sides(network)
        users = [
            processor.name
            for processor in load(self.database, Processor, ProcessorRow, inside)
            if name in processor.spec.secrets().union(stable.get((network, processor.name), ()))
        ]
        for user in users:
            where = exactly(ProcessorRow, network=network, name=user)
            update(self.database, ProcessorRow, where, generation=ProcessorRow.generation + 1)
        return users
