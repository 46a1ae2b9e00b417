"""Tokens of the HTTP API."""

from msgspec import structs

from flowctl.errors import Conflict, NotFound
from flowctl.model.addresses import address_prefix
from flowctl.model.cluster.access import Token
from flowctl.state.db.database import Repository, reading, snapshot, writing
from flowctl.state.db.rows import delete, insert, load, select, update
from flowctl.state.db.tables import TokenRow


class Tokens(Repository):
    """Tokens, found by the hash of their secret."""

    @reading
    def list_tokens(self) -> list[Token]:
        """Return all tokens."""
        return load(self.database, Token, TokenRow)

    @reading
    def find(self, digest: str) -> Token | None:
        """Return the token whose secret has this hash, expired or not."""
        return next(iter(load(self.database, Token, TokenRow, TokenRow.digest == digest)), None)

    @snapshot
    def by_digest(self) -> dict[str, Token]:
        """Return all tokens by the hashes of their secrets."""
        digests = dict(select(self.database, [TokenRow.name, TokenRow.digest]))
        return {digests[token.name]: token for token in self.list_tokens()}

    @writing
    def add(self, token: Token, digest: str) -> None:
        """Add a token.

        Raises:
            Conflict: there is one of this name.
        """
        if load(self.database, Token, TokenRow, TokenRow.name == token.name):
            raise Conflict(f"token {token.name} already exists", remedy="choose another name")
        insert(self.database, TokenRow, [structs.asdict(token) | {"digest": digest}])

    @writing
    def follow_network(self, old: str, new: str) -> None:
        """Limit the tokens of a renamed network to its new name."""
        for token in load(self.database.unlimited, Token, TokenRow):
            if old in token.networks:
                names = dict.fromkeys(new if name == old else name for name in token.networks)
                update(
                    self.database, TokenRow, [TokenRow.name == token.name], networks=tuple(names)
                )
        self.follow_sockets(address_prefix(old), address_prefix(new))

    @writing
    def follow_sockets(self, old: str, new: str) -> None:
        """Rename in tokens one socket, or all of a network (`shop/`) or processor (`shop/x.`)."""
        for token in load(self.database.unlimited, Token, TokenRow):
            names = tuple(_renamed(name, old, new) for name in token.sockets)
            if names != token.sockets:
                update(self.database, TokenRow, [TokenRow.name == token.name], sockets=names)

    @writing
    def limit(self, token: Token) -> None:
        """Replace the networks and sockets of a token."""
        where = [TokenRow.name == token.name]
        update(self.database, TokenRow, where, networks=token.networks, sockets=token.sockets)

    @writing
    def delete(self, name: str) -> None:
        """Delete a token.

        Raises:
            NotFound: there is none of this name.
        """
        if not load(self.database, Token, TokenRow, TokenRow.name == name):
            raise NotFound("token", name, remedy="flowctl token ls")
        delete(self.database, TokenRow, TokenRow.name == name)


def _renamed(socket: str, old: str, new: str) -> str:
    is_affected = socket.startswith(old) if old.endswith(("/", ".")) else socket == old
    return new + socket.removeprefix(old) if is_affected else socket
