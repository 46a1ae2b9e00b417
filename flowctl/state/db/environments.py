"""The environment of each network, which is decided when the network is made.

A copy is called `shop--eu`, but a network of production may have such a name too. That network has
a mark: the row `production/shop--eu` in the table `counter`. Copies have none, since 0.8.0 writes
none.

A mark outlasts a deletion and a renaming, as records and the history do. RabbitMQ knows only names,
so no pattern of an account or token may cover a marked name.
"""

from collections.abc import Callable, Iterable, Sequence

from flowctl.base.text.environments import environment_in_name
from flowctl.errors import Refused
from flowctl.state.db.database import Repository, reading, writing

FIRST_SCHEMA = 53
"""Earlier schemas have no copies."""
MARK = "production/"
"""The rules of accounts contain it, too."""
MARKED_NAMES = (
    f"SELECT substr(name, {len(MARK) + 1}) FROM counter"
    f" WHERE substr(name, 1, {len(MARK)}) = '{MARK}'"
)


class Environments(Repository):
    """Which networks are copies. A name without `--` needs no query."""

    _last_marked: frozenset[str] | None = None

    @reading
    def marked(self) -> frozenset[str]:
        """Return the present and former names of production that look like those of copies."""
        rows = self.database.unlimited.execute(MARKED_NAMES).fetchall()
        self._last_marked = frozenset(name for (name,) in rows)
        return self._last_marked

    def last_marked(self) -> frozenset[str]:
        """Return the last result of `marked`, for code that runs for each message."""
        return self.marked() if self._last_marked is None else self._last_marked

    def of(self, network: str) -> str:
        """Return the environment of a network, also of a deleted one; empty for production."""
        environment = environment_in_name(network)
        return environment if environment and network not in self.marked() else ""

    def copies_among(self, networks: Iterable[str]) -> frozenset[str]:
        """Return those of these networks that are copies."""
        names = frozenset(filter(environment_in_name, networks))
        return names - self.marked() if names else names

    def originals_first[T](self, objects: Sequence[T], network_of: Callable[[T], str]) -> list[T]:
        """Return the objects of production among those with one short name, or else all.

        A name that is unique in production must not become ambiguous when a copy is applied.
        """
        networks = set(map(network_of, objects))
        copies = self.copies_among(networks) if len(networks) > 1 else ()
        return [one for one in objects if network_of(one) not in copies] or list(objects)

    @reading
    def check_free(self, name: str) -> None:
        """Raise `Refused` if an existing network of production has or had the name of a copy."""
        if name not in self.marked():
            return

        # A renamed network has records under its former name, which a copy's deletion would erase.
        mark = self.database.driver.parameter
        query = (
            f"SELECT name FROM network WHERE name = {mark}"
            f" OR name IN (SELECT network FROM name_change WHERE old = {mark} AND new <> '')"
        )
        for (owner,) in self.database.unlimited.execute(query, [name, f"{name}."]).fetchall():
            what = "an app" if owner == name else f"a former name of {owner}"
            raise Refused(
                f"{name} is {what} in production, "
                f"and cannot be a copy in environment {environment_in_name(name)}",
                remedy="choose another name for the environment",
            )

    @writing
    def unmark(self, name: str) -> None:
        """Free the name of a deleted network for a copy; raises as `check_free` does."""
        self.check_free(name)
        mark = self.database.driver.parameter
        self.database.execute(f"DELETE FROM counter WHERE name = {mark}", [MARK + name])

    @writing
    def mark(self, name: str) -> None:
        """Store that a name belongs to production."""
        insert = f"INSERT INTO counter (name, value) VALUES ({self.database.driver.parameter}, 1)"
        self.database.execute(insert, [MARK + name])
