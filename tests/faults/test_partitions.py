"""Packets between a host and the servers are silently dropped; work continues before that ends."""

from pathlib import Path

from tests.faults.hosts import drop_packets
from tests.faults.scenario import open_site
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer

Place = tuple[Path, str, str]


def test_agent_partitioned_from_everything(place: Place) -> None:
    with open_site(*place) as site:
        site.start()
        with drop_packets(host=site.host("a1")):
            site.begin("a1 reaches nothing")
            site.reports("^! agent a1 is (suspect|lost)")
            site.catches_up()
            site.reports("^! agent a1 is lost")
        site.begin("repaired")
        site.nothing_is_lost()


def test_agent_partitioned_from_the_database(place: Place, database: PostgresServer) -> None:
    with open_site(*place) as site:
        site.start()
        with drop_packets(host=site.host("a1"), ports=(database.port,)):
            site.begin("a1 does not reach the database")
            site.reports("^! agent a1 is (suspect|lost)")
            site.catches_up()  # also the messages that the workers of a1 had received
        site.begin("repaired")
        site.nothing_is_lost()


def test_agent_partitioned_from_the_broker(place: Place, broker: RabbitServer) -> None:
    with open_site(*place) as site:
        site.start()
        with drop_packets(host=site.host("a1"), ports=(broker.port,)):
            site.begin("a1 does not reach the broker")
            site.reports("^! .* on agent a1 cannot work: .*no data from the broker")
            site.catches_up()
        site.begin("repaired")
        site.nothing_is_lost()


def test_sole_agent_partitioned_from_everything(place: Place) -> None:
    with open_site(*place) as site:
        site.start(spare=False)
        with drop_packets(host=site.host("a1")):
            site.begin("the only agent reaches nothing")
            site.reports("^! agent a1 is lost")
            site.reports("^! no running agent")
        site.begin("repaired")
        site.nothing_is_lost()


def test_scheduler_partitioned_from_the_database(place: Place, database: PostgresServer) -> None:
    with open_site(*place) as site:
        site.start()
        with drop_packets(host=site.host("s1"), ports=(database.port,)):
            site.begin("the leader does not reach the database")
            site.catches_up()
            site.reports("^scheduler +s2#.* is leader", code=0)
            assert site.flowctl("scale", "one=2", "--wait").returncode == 0
            site.log("the new leader has placed an executor")
            with drop_packets(host=site.host("s2"), ports=(database.port,)):
                site.begin("no scheduler reaches the database")
                site.reports("^! no active scheduler")
                site.catches_up()
        site.begin("repaired")
        site.nothing_is_lost()
