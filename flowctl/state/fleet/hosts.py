"""The hosts that `flowctl host` manages."""

from collections.abc import Sequence

from flowctl.model.cluster.hosts import Host, HostAgent
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.rows import delete, load
from flowctl.state.db.tables import AgentRow, HostRow


class Hosts(Repository):
    """The hosts, by their address without the user."""

    @reading
    def hosts(self) -> list[Host]:
        """Return all hosts."""
        return load(self.database, Host, HostRow)

    @reading
    def agents(self) -> dict[str, HostAgent]:
        """Return the agents by name, also before a migration."""
        return {agent.name: agent for agent in load(self.database, HostAgent, AgentRow)}

    @writing
    def put(self, hosts: Sequence[Host]) -> None:
        """Add hosts, or replace those of the same names."""
        for host in hosts:
            values = {name: getattr(host, name) for name in Host.__struct_fields__}
            statement = HostRow.insert(name=host.name, **values).on_conflict(
                conflict_target=[HostRow.name],
                preserve=[getattr(HostRow, name) for name in values],
            )
            self.database.change(statement)

    @writing
    def remove(self, name: str) -> None:
        """Delete a host, if there is one of this name."""
        delete(self.database, HostRow, HostRow.name == name)
